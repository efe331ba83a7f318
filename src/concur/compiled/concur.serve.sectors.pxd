cimport cython

@cython.locals(content=bytes)
cpdef seal(parts, seed)
