cimport cython

@cython.final
cdef class Link:
    cdef dict __dict__
    cdef public long long byte_ps, free_at, loss, duplicate, reorder, sent_bytes, sent_messages
    cdef public bint plain, stream, blocked
    cdef public tuple table
    cdef public object draws, faults, shared
