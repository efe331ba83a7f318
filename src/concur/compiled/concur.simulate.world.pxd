cimport cython

from concur.simulate.event_queue cimport EventQueue
from concur.simulate.hosts cimport Host, Place
from concur.simulate.links cimport Link

cdef int SOON_NS_LOG2

@cython.final
cdef class World:
    cdef dict __dict__
    cdef public long long now, steps, other_steps, bytes_sent, messages_sent, check_every
    cdef public object costs, count, recorder, completions, on_transmit, on_observe
    cdef public list violations
    cdef public dict places
    cdef long long _ticket, _stale, _stale_max
    cdef EventQueue _agenda
    cdef list _folds
    cdef dict _later, _watching
    cdef bint _halted
    cdef public bint crashes

    cpdef at(self, long long time, action, argument=*)
    cdef set_timer(self, long long time, ring, timer)
    cpdef forget_timer(self)
    @cython.locals(place=Place)
    cpdef invoke(self, client, op, body)
    @cython.locals(target=Place, link=Link, draw=cython.longlong, delay=cython.longlong)
    cdef _transmit(self, Place place, to, effect, long long size, long long at)
    cpdef transmit(self, Place place, to, effect, long long size, long long at)
    @cython.locals(i=Py_ssize_t)
    cpdef observe(self, Place place, effect, long long at)

@cython.locals(place=Place)
cdef bint stale(tuple argument) except -1
