cimport cython

from concur.serve.redis.connection cimport RespConnection

@cython.final
cdef class Taken:
    cdef readonly list bodies, segments
    cdef public bint ticked, writes

cdef class Gateway:
    cdef dict __dict__
    cdef public object reads, writes

    @cython.locals(connection=RespConnection, keys_left=Py_ssize_t, bytes_left=Py_ssize_t)
    cdef Taken _gathered(self, lane)
    cdef _launch(self, lane, Taken taken)
    @cython.locals(connection=RespConnection, results=list, replies=list, at=Py_ssize_t)
    cdef _answer(self, Taken taken, result)
    @cython.locals(connection=RespConnection)
    cdef _fail(self, Taken taken, words)
    @cython.locals(connection=RespConnection)
    cdef _put_back(self, Taken taken, missing)
