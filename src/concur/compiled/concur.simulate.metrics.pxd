cimport cython

@cython.final
cdef class Samples:
    cdef dict __dict__
    cdef public object from_ns, to_ns, latencies, ends
