cimport cython

@cython.final
cdef class Execution:
    cdef object command, state, sessions, outcome
    cdef long wanted

@cython.final
cdef class Executions:
    cdef object _first, _others
    cdef readonly dict _known

    @cython.locals(known=Execution)
    cpdef execute(self, sessions, machine, state, command)
