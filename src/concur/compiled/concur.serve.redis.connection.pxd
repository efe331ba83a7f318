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
    cdef public Py_ssize_t bytes, held, protocol, ready, taken
    cdef public bint authenticated, behind, busy, closing, going_on, paused, stuck, timed, waiting
    cdef public bint writes

    @cython.locals(lane=Lane, name=bytes)
    cdef bint _take_plain(self, list a) except -1
    @cython.locals(count=Py_ssize_t)
    cdef tuple segment(self, Py_ssize_t keys_max, Py_ssize_t bytes_max)
    cdef answer(self, data)
