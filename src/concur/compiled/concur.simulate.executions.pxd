cimport cython

@cython.final
cdef class Execution:
    cdef object command, state, sessions, outcome
    cdef long uses_left

@cython.final
cdef class Executions:
    cdef object _first, _others
    cdef readonly dict _cache

    @cython.locals(cached=Execution)
    cpdef execute(self, sessions, machine, state, command)
