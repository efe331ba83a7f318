cimport cython

@cython.final
cdef class Pace:
    cdef readonly Py_ssize_t awaited
    cdef dict _out
    cdef object _go, _soon, _later
    cdef Py_ssize_t _most, _number
    cdef bint _going, _gathering

    cpdef enough(self)
    cdef bint _has_room(self) except -1

@cython.final
cdef class Lane:
    cdef readonly object waiting
    cdef readonly Pace pace
    cdef object _asking

    cpdef join(self, who)
    cpdef expect(self, Py_ssize_t count)
