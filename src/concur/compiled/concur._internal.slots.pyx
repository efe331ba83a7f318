# cython: auto_pickle=False
"""`concur._internal.slots` as a C type.

Cython's public attributes are not slot descriptors, so this module creates the descriptors itself.
"""

from cpython.object cimport PyTypeObject
from cpython.type cimport PyType_Modified

cdef extern from "structmember.h":
    ctypedef struct PyMemberDef:
        const char* name
        int type
        Py_ssize_t offset
    int T_OBJECT_EX
    object PyDescr_NewMember(type, PyMemberDef*)


cdef class Slotted:
    pass


cdef enum:
    COUNT = 80

cdef PyMemberDef[COUNT] members
cdef list names = [b"_%d" % number for number in range(COUNT)]


cdef slot(int number):
    members[number].name = <bytes>names[number]
    members[number].type = T_OBJECT_EX
    members[number].offset = sizeof(Slotted) - (COUNT - number) * sizeof(void*)
    return PyDescr_NewMember(Slotted, &members[number])


SLOTS = tuple([slot(number) for number in range(COUNT)])
# Pickles refer to them by name.
(<dict>(<PyTypeObject*>Slotted).tp_dict).update({each.__name__: each for each in SLOTS})
PyType_Modified(Slotted)
