cimport cython

from concur.machines.redis.keyspace cimport Draft

cdef object _encode, _NONE, _Get, _Set, _InDatabase

@cython.locals(draft=Draft, at=Py_ssize_t, count=Py_ssize_t, elements=Py_ssize_t, size=Py_ssize_t)
cpdef tuple apply_run(
    machine, dict handlers, state, tuple commands, Py_ssize_t start, Py_ssize_t bytes_max
)
cdef Py_ssize_t _count_elements(command) except -1
cdef bytes _apply(machine, handler, Draft draft, command)
