"""`concur._internal.spans` without intermediate copies."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.string cimport memcmp, memcpy


cdef inline const char* checked(bytes data, Py_ssize_t begin, Py_ssize_t end) except NULL:
    if not 0 <= begin <= end <= len(data):
        raise IndexError("the data is truncated")
    return PyBytes_AS_STRING(data)


cpdef bytes part(bytes data, Py_ssize_t begin, Py_ssize_t end):
    cdef const char* source = checked(data, begin, end)
    return PyBytes_FromStringAndSize(source + begin, end - begin)


cpdef int compare(bytes data, Py_ssize_t begin, Py_ssize_t end, bytes other) except -2:
    cdef const char* source = checked(data, begin, end)
    cdef Py_ssize_t own = end - begin, theirs = len(other)
    cdef int order = memcmp(source + begin, PyBytes_AS_STRING(other), min(own, theirs))
    if order:
        return -1 if order < 0 else 1
    return -1 if own < theirs else own > theirs


cpdef bytes replaced(bytes data, Py_ssize_t begin, Py_ssize_t end, bytes new):
    cdef const char* source = checked(data, begin, end)
    cdef Py_ssize_t added = len(new), after = len(data) - end
    cdef bytes result = PyBytes_FromStringAndSize(NULL, begin + added + after)
    cdef char* target = PyBytes_AS_STRING(result)
    memcpy(target, source, begin)
    memcpy(target + begin, PyBytes_AS_STRING(new), added)
    memcpy(target + begin + added, source + end, after)
    return result
