cimport cython

@cython.final
cdef class Parser:
    cdef public object limits, refuse, held
    cdef object _begun, _bytes, _chunks, _dropping, _left, _missing, _needed

    @cython.locals(words=list)
    cpdef alone(self, data)
