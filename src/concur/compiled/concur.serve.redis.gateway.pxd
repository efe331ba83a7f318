cimport cython

from concur.serve.pipeline.batch_pacer cimport Lane
from concur.serve.redis.connection cimport RespConnection

@cython.final
cdef class PendingBatch:
    cdef readonly list bodies, segments
    cdef public bint ticked, writes

cdef class Gateway:
    cdef dict __dict__
    cdef readonly Lane reads, writes

    @cython.locals(connection=RespConnection, bodies=list, keys=list)
    @cython.locals(keys_left=Py_ssize_t, bytes_left=Py_ssize_t, count=Py_ssize_t)
    cdef PendingBatch _fill_batch(self, Lane lane)
    cdef _submit(self, Lane lane, PendingBatch batch)
    @cython.locals(connection=RespConnection, results=list, replies=list, at=Py_ssize_t)
    cdef _deliver(self, PendingBatch batch, result)
    @cython.locals(connection=RespConnection)
    cdef _fail(self, PendingBatch batch, failure)
    @cython.locals(connection=RespConnection)
    cdef _put_back(self, PendingBatch batch, missing)
