cpdef bytes part(bytes data, Py_ssize_t begin, Py_ssize_t end)
cpdef int compare(bytes data, Py_ssize_t begin, Py_ssize_t end, bytes other) except -2
cpdef bytes replaced(bytes data, Py_ssize_t begin, Py_ssize_t end, bytes new)
