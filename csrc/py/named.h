/* Named tuples, for both extensions. */
#ifndef DKV_PY_NAMED_H
#define DKV_PY_NAMED_H

#include <Python.h>

/* Creates an instance of the NamedTuple `class` from `fields` (stolen; may be NULL after an error).
 * The same as class._make(fields), but without running Python code. */
static inline PyObject *dkv_py_named_new(PyObject *class, PyObject *fields) {
    PyObject *args = fields ? PyTuple_Pack(1, fields) : NULL;
    Py_XDECREF(fields);
    if (!args) return NULL;
    newfunc tuple_new = (newfunc)PyType_GetSlot(&PyTuple_Type, Py_tp_new);
    PyObject *made = tuple_new((PyTypeObject *)class, args, NULL);
    Py_DECREF(args);
    return made;
}

#endif
