cimport cython

@cython.final
cdef class Samples:
    cdef dict __dict__
    cdef public object from_ns, to_ns, outage_ns, due, latencies, ends, clients, reads
    cdef public object _stalled_from_ns, _idle_from_ns
    cdef public long long writes_answered, _waiting

    cdef _add_latency(self, latency_ns, client, read)
