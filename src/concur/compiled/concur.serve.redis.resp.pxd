cimport cython

cdef dict _LENGTHS
cdef int _CR, _DOLLAR, _LF, _STAR, _ZERO

@cython.final
cdef class Parser:
    cdef public object limits, reject, held
    cdef object _partial, _bytes, _chunks, _dropping, _left, _missing, _needed
    cdef Py_ssize_t _at

    cpdef list parse_single(self, bytes data)
    @cython.locals(count=Py_ssize_t, length=Py_ssize_t, stop=Py_ssize_t, size=Py_ssize_t)
    @cython.locals(chars=cython.p_const_char)
    cdef list _read_request(self, bytes data, Py_ssize_t start)
    @cython.locals(at=Py_ssize_t, end=Py_ssize_t, first=Py_ssize_t, number=Py_ssize_t)
    cdef Py_ssize_t _read_number(self, bytes data, int mark) except -2
