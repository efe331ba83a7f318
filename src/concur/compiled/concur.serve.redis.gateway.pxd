cimport cython

from concur.serve.batch_pacer cimport Lane
from concur.serve.redis.connection cimport RespConnection

@cython.final
cdef class Taken:
    cdef readonly list bodies, segments
    cdef public bint ticked, writes

cdef class Gateway:
    cdef dict __dict__
    cdef readonly Lane reads, writes

    @cython.locals(connection=RespConnection, bodies=list, keys=list)
    @cython.locals(keys_left=Py_ssize_t, bytes_left=Py_ssize_t, named=Py_ssize_t)
    cdef Taken _gathered(self, Lane lane)
    cdef _launch(self, Lane lane, Taken taken)
    @cython.locals(connection=RespConnection, results=list, replies=list, at=Py_ssize_t)
    cdef _answer(self, Taken taken, result)
    @cython.locals(connection=RespConnection)
    cdef _fail(self, Taken taken, words)
    @cython.locals(connection=RespConnection)
    cdef _put_back(self, Taken taken, missing)
