/* Attributes of Python objects, for translated code (setup.py).

   The interpreter remembers where it found a slot, Cython looks for it anew each time, and all
   fields of messages, effects and nodes are slots. So remember, as the interpreter does: by the
   version of the type, which is never given twice and ends when the type or a base is changed.
   Whatever is no plain slot that holds something goes the usual way. */

#include <Python.h>
#include <structmember.h>

typedef struct {
    PyObject *name;
    unsigned int version;
    int offset; /* 0: no slot */
} Found;

static Found found[256];

static void find_slot(Found *entry, PyTypeObject *type, PyObject *name) {
    PyObject *descriptor = _PyType_Lookup(type, name); /* this gives the type a version */
    Py_XSETREF(entry->name, Py_NewRef(name));
    entry->version = type->tp_version_tag;
    entry->offset = 0;
    if (entry->version && descriptor && Py_IS_TYPE(descriptor, &PyMemberDescr_Type) &&
        PyType_IsSubtype(type, PyDescr_TYPE(descriptor))) {
        PyMemberDef *member = ((PyMemberDescrObject *)descriptor)->d_member;
        if (member->type == T_OBJECT_EX && !member->flags)
            entry->offset = (int)member->offset;
    }
}

static inline PyObject **slot_of(PyObject *object, PyObject *name) {
    PyTypeObject *type = Py_TYPE(object);
    Found *entry = &found[(type->tp_version_tag ^ (uintptr_t)name >> 4) & 255];
    if (entry->version != type->tp_version_tag || entry->name != name)
        find_slot(entry, type, name);
    return entry->offset ? (PyObject **)((char *)object + entry->offset) : NULL;
}

static PyObject *get_attribute(PyObject *object, PyObject *name) {
    getattrofunc usual = Py_TYPE(object)->tp_getattro;
    PyObject **slot = usual == PyObject_GenericGetAttr ? slot_of(object, name) : NULL;
    return slot && *slot ? Py_NewRef(*slot) : usual(object, name);
}

static int set_attribute(PyObject *object, PyObject *name, PyObject *value) {
    setattrofunc usual = Py_TYPE(object)->tp_setattro;
    PyObject **slot = value && usual == PyObject_GenericSetAttr ? slot_of(object, name) : NULL;
    if (!slot)
        return usual(object, name, value);
    Py_XSETREF(*slot, Py_NewRef(value));
    return 0;
}
