cimport cython

cdef object _MISSING

@cython.final
cdef class Set:
    cdef readonly frozenset _items

@cython.final
cdef class Map:
    cdef readonly object _items
    cdef readonly list _recent
    cdef object _hash

    @cython.locals(result=Map, length=long)
    cpdef put(self, key, value)
    cpdef get(self, key, default=*)
    @cython.locals(link=list)
    cpdef delta(self, Map new)

@cython.locals(result=Set)
cdef _set(frozenset items)
@cython.locals(result=Map)
cdef _map(items, list recent)
cdef list _link(list before, tuple keys)
