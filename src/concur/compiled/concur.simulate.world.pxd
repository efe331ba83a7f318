cimport cython

from concur.simulate.event_queue cimport EventQueue
from concur.simulate.hosts cimport Host, NodeSlot
from concur.simulate.links cimport Link

cdef int SOON_NS_LOG2

@cython.final
cdef class World:
    cdef dict __dict__
    cdef public long long now, steps, other_steps, bytes_sent, messages_sent, check_every
    cdef public object costs, count, completions
    cdef public tuple step_hooks
    cdef tuple _transmit_hooks, _effect_hooks
    cdef public list violations
    cdef public dict places, twins
    cdef public set probe_clients
    cdef long long _sequence, _stale, _stale_max
    cdef EventQueue _queue
    cdef list _folds
    cdef dict _buckets, _watchers
    cdef bint _halted
    cdef public bint crashes

    cpdef at(self, long long time, action, argument=*)
    cdef set_timer(self, long long time, fire, timer)
    cpdef forget_timer(self)
    @cython.locals(slot=NodeSlot)
    cpdef invoke(self, client, op, body)
    @cython.locals(target=NodeSlot, link=Link, draw=cython.longlong, delay=cython.longlong)
    cdef int _transmit(self, NodeSlot slot, to, effect, long long size, long long at) except -1
    cpdef transmit(self, NodeSlot slot, to, effect, long long size, long long at)
    @cython.locals(i=Py_ssize_t)
    cpdef observe(self, NodeSlot slot, effect, long long at)

@cython.locals(slot=NodeSlot)
cdef bint is_stale(tuple argument) except -1
