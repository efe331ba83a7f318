# cython: overflowcheck=False
"""`concur.simulate.event_queue` as a binary heap, which in C needs no object per event.

Actions and arguments are kept in two lists, so that the garbage collector sees them. Each heap
entry holds its slot in those lists, and the entries beyond the end of the heap hold the free slots.
"""

from cpython.mem cimport PyMem_Free, PyMem_Realloc


cdef inline bint before(Entry a, Entry b) noexcept:
    return a.time < b.time or (a.time == b.time and a.order < b.order)


cdef class EventQueue:
    def __cinit__(self):
        self._actions, self._arguments = [], []

    def __dealloc__(self):
        PyMem_Free(self._heap)

    cpdef add(self, long long time, long long order, action, argument):
        at = self._length
        if at == len(self._actions):
            if at & (at + 1) == 0:  # full at 0, 1, 3, 7, ...
                larger = <Entry*>PyMem_Realloc(self._heap, (2 * at + 1) * sizeof(Entry))
                if not larger:
                    raise MemoryError
                self._heap = larger
            self._heap[at].slot = at
            self._arguments.append(None)
            self._actions.append(None)
        heap = self._heap
        cdef Entry new = Entry(time, order, heap[at].slot)
        self._actions[new.slot], self._arguments[new.slot] = action, argument
        self._length += 1
        while at and before(new, heap[(at - 1) >> 1]):
            heap[at] = heap[(at - 1) >> 1]
            at = (at - 1) >> 1
        heap[at] = new

    cpdef take(self):
        if not self._length:
            raise IndexError("the event queue is empty")
        self._length -= 1
        heap, end = self._heap, self._length
        cdef Entry first = heap[0], last = heap[end]
        cdef Py_ssize_t at = 0, child = 1
        while child < end:
            child += before(heap[child + 1], heap[child])  # heap[end] still holds `last`
            if not before(heap[child], last):
                break
            heap[at] = heap[child]
            at, child = child, 2 * child + 1
        heap[at] = last
        heap[end] = first
        action = self._actions[first.slot]
        self.time, self.argument = first.time, self._arguments[first.slot]
        self._actions[first.slot] = self._arguments[first.slot] = None
        return action
