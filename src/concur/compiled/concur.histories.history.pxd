cdef class History:
    cdef public list _processes, _fs, _keys, _values, _types, _results
    cdef public dict _errors, _open
    cdef public object model, _calls, _returns, _order
