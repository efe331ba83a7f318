cimport cython

from concur.core.node cimport Node
from concur.simulate.world cimport World

@cython.final
cdef class NodeSlot:
    cdef dict __dict__
    cdef public Host host
    cdef public Node node
    cdef public object id, address, role, arrive, unsafe, newest_fields, thrifty, gateway, connection
    cdef public dict routes, timers
    cdef public list deltas
    cdef public long long receive_ns, send_ns, byte_ps, command_ns, work_ns
    cdef public bint special, memory, turn_end

    @cython.locals(drifted=cython.longlong)
    cpdef uptime(self)
    cdef values(self, persist)
    cpdef write(self, persist, values)
    cpdef tuple envelope(self, event, timer=*)

@cython.final
cdef class Host:
    cdef dict __dict__
    cdef public World world
    cdef public object cores, sync_times
    cdef public list places, inbox, buffer, in_sync
    cdef public long long clock, free_at, cpu_ns, started_at, slow, disk_slow
    cdef public long long epoch, inbox_max, dirty, dirty_bytes, wake_ns, sync_cpu_ns, barriers, sync_at
    cdef public object drift_ppm  # times a time it may need more than 64 bits
    cdef public long long drifted_ns, drifted_at_start, disk_ns, written_bytes
    cdef public bint up, faulty, waking, syncing, tear, always_queues, sync_blocks, write_behind

    cpdef arrive(self, tuple envelope)
    @cython.locals(slot=NodeSlot)
    cpdef arrive_unqueued(self, tuple envelope)
    @cython.locals(events_max=Py_ssize_t)
    cpdef _wake(self, long long epoch)
    @cython.locals(slot=NodeSlot)
    cdef _end_turn(self)
    @cython.locals(slot=NodeSlot, size=cython.longlong, factor=cython.longlong)
    cdef _step(self, tuple envelope)
    cdef long long _cpu_factor(self, address)
    @cython.locals(cost_ns=cython.longlong, factor=cython.longlong)
    cdef _apply_effects(self, NodeSlot slot, list effects)
    cdef _persist(self, NodeSlot slot, persist)
    cdef _release(self, NodeSlot slot, effect, long long size, long long at)
    @cython.locals(sync_ns=cython.longlong, byte_ps=cython.longlong)
    cdef long long _writing_ns(self, long long size)
    @cython.locals(begins=cython.longlong)
    cdef _sync(self)
    @cython.locals(slot=NodeSlot, produced_at=cython.longlong)
    cpdef _synced(self, long long epoch)
    @cython.locals(timer=list, wait=object)
    cdef _set_timer(self, NodeSlot slot, effect)
