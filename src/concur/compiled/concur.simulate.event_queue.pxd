cimport cython

cdef struct Entry:
    long long time, order
    Py_ssize_t slot

@cython.final
cdef class EventQueue:
    cdef readonly long long time
    cdef readonly object argument
    cdef Entry* _heap
    cdef Py_ssize_t _length
    cdef list _actions, _arguments

    cpdef add(self, long long time, long long order, action, argument)
    cpdef take(self)
