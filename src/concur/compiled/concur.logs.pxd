cimport cython

@cython.final
cdef class _Buffer:
    cdef readonly object base
    cdef readonly list entries, chains
    cdef public bint has_evicted

@cython.final
cdef class Log:
    cdef readonly _Buffer _buffer
    cdef readonly object _length

    @cython.locals(fork=_Buffer)
    cdef _Buffer _fork(self, length)

@cython.locals(result=Log)
cdef _log(_Buffer buffer, length)
