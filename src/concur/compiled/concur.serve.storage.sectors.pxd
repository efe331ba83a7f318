cimport cython

@cython.locals(content=bytes, sectors=list, at=Py_ssize_t)
cpdef seal(parts, seed)
