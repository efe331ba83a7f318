cimport cython

from concur.serve.batch_pacer cimport Lane
from concur.serve.redis.gateway cimport Gateway
from concur.serve.redis.resp cimport Parser

cdef class RespConnection:
    cdef Gateway _gateway
    cdef readonly Parser _parser
    cdef readonly object _transport
    cdef public object id, name, transaction
    cdef public list bodies, keys, replies
    cdef public Py_ssize_t bytes, held, protocol, known, known_taken
    cdef public bint authenticated, backlog, busy, closing, resuming, paused, blocked, timed, waiting
    cdef public bint writes

    @cython.locals(lane=Lane, name=bytes)
    cdef bint _handle_simple(self, list args) except -1
    @cython.locals(count=Py_ssize_t)
    cdef tuple take_segment(self, Py_ssize_t keys_max, Py_ssize_t bytes_max)
    cdef deliver(self, data)
