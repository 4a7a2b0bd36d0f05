/* Reads the records, roots and pages that a backup has saved, for dkv/_backup/saved.py. */
#include "base/err.h"
#include "model/backup.h"
#include "model/tree.h"
#include "py/core_module.h"
#include "py/named.h"
#include "value/items.h"

#define RECORDS_MAX 256u /* in one call */

static PyObject *raise_malformed(PyObject *module, const char *what) {
    const dkv_core_state *state = PyModule_GetState(module);
    return dkv_py_raise_invalid(&state->errors, "%s is malformed", what);
}

/* Such a tuple is part of no cycle, so the garbage collector need not visit millions of them. */
static PyObject *named_new(PyTypeObject *type, PyObject *fields) {
    PyObject *named = dkv_py_named_new((PyObject *)type, fields);
    if (named) PyObject_GC_UnTrack(named);
    return named;
}

static PyObject *record_new(PyTypeObject *type, PyTypeObject *version_type,
                            const dkv_record *from) {
    PyObject *version = Py_BuildValue("(KK)", (unsigned long long)from->version.hlc,
                                      (unsigned long long)from->version.origin);
    PyObject *fields =
        Py_BuildValue("(NNNKiiOO)", dkv_core_bytes_new(from->key), dkv_core_bytes_new(from->value),
                      named_new(version_type, version), (unsigned long long)from->expires_ms,
                      from->type, from->database, Py_None, Py_False);
    return named_new(type, fields);
}

static PyObject *read_records(PyObject *module, PyObject *args) {
    dkv_slice all;
    Py_ssize_t at;
    PyTypeObject *type, *version_type;
    if (!PyArg_ParseTuple(args, "O&nO!O!:read_records", dkv_core_to_slice, &all, &at, &PyType_Type,
                          &type, &PyType_Type, &version_type)) {
        return NULL;
    }
    if (!PyType_IsSubtype(type, &PyTuple_Type) || !PyType_IsSubtype(version_type, &PyTuple_Type) ||
        (size_t)at > all.len) {
        return raise_malformed(module, "an argument");
    }
    dkv_slice rest = {all.data + at, all.len - (size_t)at};
    PyObject *records = PyList_New(0);
    for (unsigned n = 0; records && rest.len && n < RECORDS_MAX; n++) {
        dkv_record record;
        PyObject *one = dkv_backup_next_record(&rest, &record)
                            ? record_new(type, version_type, &record)
                            : raise_malformed(module, "a record");
        if (!one || PyList_Append(records, one)) Py_CLEAR(records);
        Py_XDECREF(one);
    }
    return records ? Py_BuildValue("(Nn)", records, (Py_ssize_t)(all.len - rest.len)) : NULL;
}

static PyObject *read_root(PyObject *module, PyObject *given) {
    dkv_slice bytes;
    dkv_root root;
    if (!dkv_core_to_slice(given, &bytes)) return NULL;
    if (!dkv_root_read(bytes, &root)) return raise_malformed(module, "the root");
    PyObject *parts = PyList_New((Py_ssize_t)root.parts_n);
    for (size_t i = 0; parts && i < root.parts_n; i++) {
        const dkv_root_part *part = &root.parts[i];
        PyObject *one =
            Py_BuildValue("(NNN)", dkv_core_bytes_new(part->front), dkv_core_bytes_new(part->top),
                          dkv_core_bytes_new(part->back));
        if (!one || PyList_SetItem(parts, (Py_ssize_t)i, one)) Py_CLEAR(parts);
    }
    if (!parts) return NULL;
    return Py_BuildValue("(NNN)", PyBool_FromLong(root.flags), dkv_core_bytes_new(root.head),
                         parts);
}

static PyObject *read_children(PyObject *module, PyObject *args) {
    dkv_slice page;
    int height;
    if (!PyArg_ParseTuple(args, "O&i:read_children", dkv_core_to_slice, &page, &height))
        return NULL;
    if (page.len < 2 || page.data[0] != height || page.data[0] > DKV_HEIGHT_MAX) {
        return raise_malformed(module, "an inner page");
    }
    dkv_slice rest = {page.data + 1, page.len - 1};
    PyObject *children = PyList_New(0);
    for (dkv_child child; children && rest.len;) {
        PyObject *one = !dkv_child_next(&rest, &child)
                            ? raise_malformed(module, "an inner page")
                            : Py_BuildValue("(KIK)", (unsigned long long)child.id,
                                            child.pieces ? child.pieces : 1u,
                                            (unsigned long long)child.bytes + 4);
        if (!one || PyList_Append(children, one)) Py_CLEAR(children);
        Py_XDECREF(one);
    }
    return children;
}

/* Appends a dkv_item for each item of the leaf. They borrow from it. */
static int add_items(dkv_type type, dkv_slice leaf, dkv_buf *to) {
    if (!dkv_items_are_leaf(type, leaf)) return DKV_ERR_INVALID;
    dkv_items items = dkv_items_of(type, leaf);
    int err = DKV_OK;
    for (size_t i = 0; i < items.n && !err; i++) {
        dkv_item item = dkv_items_at(&items, i);
        err = dkv_buf_append(to, (dkv_slice){(const uint8_t *)&item, sizeof item});
    }
    return err;
}

static PyObject *join_leaves(PyObject *module, PyObject *args) {
    int type;
    PyObject *leaves, *result = NULL;
    dkv_buf items = {0}, joined = {0};
    if (!PyArg_ParseTuple(args, "iO!:join_leaves", &type, &PyList_Type, &leaves)) return NULL;
    int err = type > DKV_TYPE_STRING && type <= DKV_TYPE_LIST ? DKV_OK : DKV_ERR_INVALID;
    for (Py_ssize_t i = 0; i < PyList_Size(leaves) && !err; i++) {
        dkv_slice leaf;
        if (!dkv_core_to_slice(PyList_GetItem(leaves, i), &leaf)) goto end;
        err = add_items((dkv_type)type, leaf, &items);
    }
    size_t n = items.len / sizeof(dkv_item);
    if (!err) err = dkv_items_encode((dkv_type)type, (dkv_item *)items.data, n, &joined);
    result = err == DKV_ERR_NO_MEMORY ? PyErr_NoMemory()
             : err || !n              ? raise_malformed(module, "a leaf")
                                      : dkv_core_bytes_new(dkv_buf_slice(&joined));
end:
    dkv_buf_free(&joined);
    dkv_buf_free(&items);
    return result;
}

static PyMethodDef functions[] = {
    {"read_records", read_records, METH_VARARGS,
     "read_records(records, at, record_type, version_type, /)\n--\n\nReturns some records from "
     "this place on, and the place of the next one."},
    {"read_root", read_root, METH_O,
     "read_root(root, /)\n--\n\nReturns whether it is unfinished, its head, and (front, top, back) "
     "for each sequence."},
    {"read_children", read_children, METH_VARARGS,
     "read_children(page, height, /)\n--\n\nReturns (first id, number of pieces, length as a leaf) "
     "for each child of an inner page."},
    {"join_leaves", join_leaves, METH_VARARGS,
     "join_leaves(type, leaves, /)\n--\n\nReturns the bytes of a collection with their items."},
    {0},
};

int dkv_core_saved_exec(PyObject *module) {
    return PyModule_AddFunctions(module, functions);
}
