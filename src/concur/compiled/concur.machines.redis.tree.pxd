cimport cython

from concur._internal.spans cimport compare, part, replaced

cdef unsigned char _BIN_8
cdef Py_ssize_t _STRIDE
cdef object _encode
cdef list _NOTHING

@cython.final
@cython.no_gc
cdef class Tree:
    cdef readonly list children, firsts
    cdef readonly tuple large
    cdef readonly bytes data, first
    cdef readonly Py_ssize_t size, volume

    cdef list _flat(self)
    @cython.locals(child=Tree, base=Py_ssize_t)
    cdef list _within(self, Py_ssize_t start, Py_ssize_t stop)
    cpdef list slice(self, start=*, stop=*)
    @cython.locals(child=Tree, base=Py_ssize_t, at=Py_ssize_t)
    cdef _collect(self, Py_ssize_t start, Py_ssize_t stop, list flat)
    @cython.locals(child=Tree, base=Py_ssize_t, total=Py_ssize_t)
    cpdef Py_ssize_t weight(self, Py_ssize_t start, Py_ssize_t stop) except -1
    cpdef Tree splice(self, Py_ssize_t start, Py_ssize_t stop, flat=*)
    @cython.locals(child=Tree, at=Py_ssize_t, base=Py_ssize_t, size=Py_ssize_t, data=bytes)
    cdef list _splice(self, Py_ssize_t start, Py_ssize_t stop, flat)
    @cython.locals(old=Tree, new=Tree, node=Tree)
    cdef list _replaced(self, Py_ssize_t at, list nodes)
    @cython.locals(low=Py_ssize_t, high=Py_ssize_t, middle=Py_ssize_t, first=bytes)
    cdef Py_ssize_t _child_for(self, bytes key) except -1
    @cython.locals(node=Tree, child=Tree, rank=Py_ssize_t, at=Py_ssize_t)
    cpdef rank(self, bytes key)
    @cython.locals(node=Tree, at=Py_ssize_t)
    cpdef get(self, bytes key)
    cpdef Tree put(self, bytes key, value)
    @cython.locals(child=Tree, data=bytes, at=Py_ssize_t, end=Py_ssize_t, size=Py_ssize_t)
    cdef list _put(self, bytes key, value)
    @cython.locals(tree=Tree)
    cpdef Tree update(self, changes)
    @cython.locals(child=Tree, children=list, at=Py_ssize_t, start=Py_ssize_t, stop=Py_ssize_t)
    cdef list _update(self, list keys, changes)
    @cython.locals(data=bytes, at=Py_ssize_t, done=Py_ssize_t, size=Py_ssize_t)
    cdef list _update_data(self, list keys, changes)

@cython.locals(array=bytes, count=Py_ssize_t)
cdef bytes _packed(flat)
cdef list _unpacked(bytes data, Py_ssize_t size)
cdef Py_ssize_t _end(bytes data, Py_ssize_t at) except -1
cdef bytes _string(bytes data, Py_ssize_t at)
cdef int _compare(bytes data, Py_ssize_t at, bytes key) except -2
cdef Py_ssize_t _skip(bytes data, Py_ssize_t at, Py_ssize_t count) except -1
@cython.locals(total=Py_ssize_t)
cdef Py_ssize_t _length(flat) except -1
@cython.locals(ahead=Py_ssize_t)
cdef Py_ssize_t _seek(bytes data, Py_ssize_t at, bytes key) except -1
cdef list _leaves_of(bytes data, Py_ssize_t size)
@cython.locals(leaf=Tree, size=Py_ssize_t)
cdef list _leaves(list flat)
@cython.locals(leaf=Tree)
cdef Tree _leaf(bytes data, Py_ssize_t size)
@cython.locals(parent=Tree, child=Tree)
cdef list _parents(list nodes)
@cython.locals(root=Tree)
cdef Tree _root(list nodes)
