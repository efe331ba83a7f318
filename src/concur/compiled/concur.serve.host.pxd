cimport cython

from concur.node cimport Node
from concur.serve.thrifty cimport Thrift

@cython.final
cdef class Ringing:
    cdef double deadline_s

@cython.final
cdef class Place:
    cdef readonly Host host
    cdef readonly Node node
    cdef readonly Thrift thrift
    cdef readonly object id, role, leader
    cdef readonly dict timers, routes, waiting
    cdef object last_op, _jitter, _choices

@cython.final
cdef class Host:
    cdef readonly object network, disk, group, began, clock_error_ns, counters, lookout, leader
    cdef readonly object loop, failed
    cdef readonly dict places
    cdef readonly Py_ssize_t sent
    cdef object _observe, _thrifty_s, _seed, _inbox, _watching, _alarm, _framed_turn
    cdef list _held, _replicas
    cdef tuple _encoded
    cdef bint _waking, _dirty, _stopped
    cdef double _alarm_s

    @cython.locals(place=Place)
    cpdef invoke(self, id, body, done)
    @cython.locals(place=Place)
    cpdef receive(self, source, target, path, message)
    @cython.locals(place=Place)
    cpdef stop(self)
    cdef _put(self, Place place, source, what, detail)
    cdef _wake(self)
    @cython.locals(place=Place, held=list)
    cpdef _turn(self)
    @cython.locals(place=Place, node=Node, left=Py_ssize_t)
    cdef _steps(self)
    cdef _carry_out(self, Place place, list effects)
    cdef _release(self, Place place, effect)
    cpdef _send(self, Place place, to, effect)
    cdef _follows(self, Place place, leader)
    @cython.locals(timer=Ringing)
    cdef _set_timer(self, Place place, effect)
    cdef _set_alarm(self, double at_s)
    @cython.locals(place=Place, timer=Ringing)
    cpdef _look_at_timers(self)
