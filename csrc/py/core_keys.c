/* dkv._core.hash_keys prepares many keys for dkv/_analysis. */
#include "py/core_module.h"

#include <string.h>

#include "base/hash.h"
#include "py/args.h"

/* The same rule as _prefix_of in dkv/usage.py. */
static dkv_slice prefix_of(dkv_slice key, dkv_slice separator, Py_ssize_t depth) {
    size_t end = 0;
    for (size_t at = 0; depth > 0 && separator.len && at + separator.len <= key.len;) {
        if (key.data[at] == separator.data[0] &&
            memcmp(key.data + at, separator.data, separator.len) == 0) {
            at += separator.len;
            end = at;
            depth--;
        } else {
            at++;
        }
    }
    return (dkv_slice){key.data, end};
}

static PyObject *module_hash_keys(PyObject *module, PyObject *args) {
    const dkv_core_state *state = PyModule_GetState(module);
    PyObject *keys, *text;
    Py_ssize_t depth;
    if (!PyArg_ParseTuple(args, "O!Sn:hash_keys", &PyList_Type, &keys, &text, &depth)) return NULL;
    dkv_slice separator = {(const uint8_t *)PyBytes_AsString(text), (size_t)PyBytes_Size(text)};
    uint64_t row[3];
    Py_ssize_t n = PyList_Size(keys), row_bytes = sizeof row;
    PyObject *rows = PyBytes_FromStringAndSize(NULL, n * row_bytes);
    for (Py_ssize_t i = 0; rows && i < n; i++) {
        PyObject *object = PySequence_GetItem(keys, i);
        dkv_py_bytes key;
        if (!object || dkv_py_key_get(&state->errors, object, &key)) {
            Py_CLEAR(rows);
        } else {
            row[0] = dkv_hash_key(0, key.slice).token;
            row[1] = key.slice.len;
            row[2] = dkv_checksum(prefix_of(key.slice, separator, depth), 0);
            memcpy(PyBytes_AsString(rows) + i * row_bytes, row, sizeof row);
            dkv_py_bytes_release(&key);
        }
        Py_XDECREF(object);
    }
    return rows;
}

static PyMethodDef functions[] = {
    {"hash_keys", module_hash_keys, METH_VARARGS,
     "hash_keys(keys, separator, depth, /)\n--\n\nReturns three uint64 for each key: its position "
     "in database 0, its length, and a hash of its prefix."},
    {0},
};

int dkv_core_keys_exec(PyObject *module) {
    return PyModule_AddFunctions(module, functions);
}
