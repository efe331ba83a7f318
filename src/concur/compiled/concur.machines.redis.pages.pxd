cimport cython

cdef Py_ssize_t _HEAD, _EXPIRES, _LOOSE, _LENGTH

cdef Py_ssize_t _key_end(bytes page, Py_ssize_t at) except -1
cdef Py_ssize_t _flags(bytes page, Py_ssize_t at) except -1
cdef Py_ssize_t _end(bytes page, Py_ssize_t at) except -1
cdef _value(bytes page, Py_ssize_t at)
@cython.locals(at=Py_ssize_t)
cdef Py_ssize_t _seek(bytes page, bytes key) except -1
cdef bint _holds(bytes page, Py_ssize_t at, bytes key) except -1
cpdef find(bytes page, bytes key)
@cython.locals(at=Py_ssize_t, end=Py_ssize_t, flags=Py_ssize_t, head=object)
cpdef tuple exchange(bytes page, bytes key, value)
@cython.locals(at=Py_ssize_t)
cpdef list keys_of(bytes page)
@cython.locals(at=Py_ssize_t, count=Py_ssize_t, loose=Py_ssize_t)
cpdef tuple survey(bytes page)
