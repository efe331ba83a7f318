cdef bytes _NONE
cdef list _SHORT_HEADS
