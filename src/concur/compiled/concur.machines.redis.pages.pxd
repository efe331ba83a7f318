cimport cython

from concur._internal.spans cimport compare, part, replaced
from concur.machines.redis.tree cimport Tree

cdef Py_ssize_t _HEAD, _EXPIRES, _LOOSE, _LENGTH

cdef object _pack_head, _pack_number, _pack_time, _unpack_time

@cython.locals(items=Tree, order=Tree)
cpdef Py_ssize_t size_of(value) except -1
cdef bytes _key(bytes page, Py_ssize_t at)
cdef Py_ssize_t _key_end(bytes page, Py_ssize_t at) except -1
cdef Py_ssize_t _flags(bytes page, Py_ssize_t at) except -1
cdef Py_ssize_t _end(bytes page, Py_ssize_t at) except -1
cdef _value(bytes page, Py_ssize_t at)
@cython.locals(at=Py_ssize_t)
cdef Py_ssize_t _seek(bytes page, bytes key) except -1
cdef bint _holds(bytes page, Py_ssize_t at, bytes key) except -1
cpdef find(bytes page, bytes key)
@cython.locals(at=Py_ssize_t, end=Py_ssize_t, flags=Py_ssize_t)
cpdef bytes with_value(bytes page, bytes key, value)
@cython.locals(at=Py_ssize_t)
cpdef list keys_of(bytes page)
@cython.locals(at=Py_ssize_t, count=Py_ssize_t, loose=Py_ssize_t)
cpdef tuple survey(bytes page)
cpdef bytes with_number(bytes data, Py_ssize_t number)
cpdef bytes without_number(bytes data, Py_ssize_t number)
@cython.locals(low=Py_ssize_t, middle=Py_ssize_t, high=Py_ssize_t)
cdef Py_ssize_t _seek_number(bytes data, Py_ssize_t number) except -1
