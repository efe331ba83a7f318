cimport cython

@cython.final
cdef class Thrift:
    cdef readonly dict waiting
    cdef object _send, _flush, _timer
    cdef double _wait_s
    cdef list _line
    cdef dict _due_s

    cpdef hear(self, source)
    cdef _pass_over_if_late(self, peer)
    @cython.locals(ahead=Py_ssize_t, first=Py_ssize_t)
    cpdef list spare(self, list effects)
    cpdef catch_up(self, peer)
