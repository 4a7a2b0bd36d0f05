/* The bytes of collections (value/items.h), for dkv/_client/encoding.py. */
#include "base/err.h"
#include "py/core_module.h"
#include "value/items.h"
#include "value/paths.h"

static const dkv_py_errors *errors_of(PyObject *module) {
    const dkv_core_state *state = PyModule_GetState(module);
    return &state->errors;
}

static bool is_collection(int type) {
    return type > DKV_TYPE_STRING && type <= DKV_TYPE_LIST;
}

static bool has_pairs(dkv_type type) {
    return type == DKV_TYPE_HASH || type == DKV_TYPE_SORTED_SET;
}

/* Borrows from an object of the type bytes. */
static int slice_get(PyObject *object, dkv_slice *out) {
    return dkv_core_to_slice(object, out) ? 0 : -1;
}

/* Reads a name, or a tuple of a name and its value or score. */
static int item_get(dkv_type type, PyObject *object, dkv_item *out) {
    if (!has_pairs(type)) return slice_get(object, &out->name);
    if (!PyTuple_Check(object)) {
        PyErr_SetString(PyExc_TypeError, "an item of a hash or sorted set must be a pair");
        return -1;
    }
    PyObject *name, *rest;
    if (!PyArg_UnpackTuple(object, "an item", 2, 2, &name, &rest)) return -1;
    if (slice_get(name, &out->name)) return -1;
    if (type == DKV_TYPE_HASH) return slice_get(rest, &out->value);
    out->score = PyFloat_AsDouble(rest);
    return PyErr_Occurred() ? -1 : 0;
}

static PyObject *encode_items(PyObject *module, PyObject *args) {
    int type;
    PyObject *given, *result = NULL;
    if (!PyArg_ParseTuple(args, "iO!:encode_items", &type, &PyTuple_Type, &given)) return NULL;
    if (!is_collection(type))
        return dkv_py_raise_invalid(errors_of(module), "no collection has the type %d", type);
    Py_ssize_t n = PyTuple_Size(given), i = 0;
    dkv_item *items = PyMem_Calloc((size_t)n, sizeof *items);
    if (!items) return PyErr_NoMemory();
    while (i < n && !item_get((dkv_type)type, PyTuple_GetItem(given, i), &items[i])) i++;
    if (i == n) {
        dkv_buf bytes = {0};
        int err = dkv_items_encode((dkv_type)type, items, (size_t)n, &bytes);
        const char *why = err == DKV_ERR_INVALID ? "a collection has 4 GiB or more" : NULL;
        result = err ? dkv_py_raise(errors_of(module), err, why)
                     : dkv_core_bytes_new(dkv_buf_slice(&bytes));
        dkv_buf_free(&bytes);
    }
    PyMem_Free(items);
    return result;
}

/* Adds the item to a dict or a list. */
static int item_add(dkv_type type, dkv_item item, PyObject *content) {
    PyObject *name = dkv_core_bytes_new(item.name), *rest = NULL;
    if (!name) return -1;
    int result;
    if (has_pairs(type)) {
        rest =
            type == DKV_TYPE_HASH ? dkv_core_bytes_new(item.value) : PyFloat_FromDouble(item.score);
        result = rest ? PyDict_SetItem(content, name, rest) : -1;
    } else {
        result = PyList_Append(content, name);
    }
    Py_DECREF(name);
    Py_XDECREF(rest);
    return result;
}

static PyObject *decode_items(PyObject *module, PyObject *args) {
    int type;
    PyObject *given;
    dkv_slice bytes;
    if (!PyArg_ParseTuple(args, "iO:decode_items", &type, &given) || slice_get(given, &bytes))
        return NULL;
    if (!is_collection(type) || !dkv_items_are_readable((dkv_type)type, bytes))
        return dkv_py_raise_invalid(errors_of(module), "not a collection of the type %d", type);
    dkv_items items = dkv_items_of((dkv_type)type, bytes);
    PyObject *content = has_pairs(items.type) ? PyDict_New() : PyList_New(0);
    for (size_t i = 0; content && i < items.n; i++) {
        if (item_add(items.type, dkv_items_at(&items, i), content)) Py_CLEAR(content);
    }
    return content;
}

static PyObject *items_are_valid(PyObject *module, PyObject *args) {
    (void)module;
    int type;
    PyObject *given;
    dkv_slice bytes;
    if (!PyArg_ParseTuple(args, "iO:items_are_valid", &type, &given) || slice_get(given, &bytes))
        return NULL;
    return PyBool_FromLong(is_collection(type) && dkv_items_are_valid((dkv_type)type, bytes));
}

static PyObject *name_hash(PyObject *module, PyObject *name) {
    (void)module;
    dkv_item item = {0};
    if (slice_get(name, &item.name)) return NULL;
    return PyLong_FromUnsignedLongLong(dkv_sort_key_of(DKV_ORDER_HASH, &item).number);
}

static PyMethodDef functions[] = {
    {"encode_items", encode_items, METH_VARARGS,
     "encode_items(type, items, /)\n--\n\nReturns the bytes of a collection."},
    {"decode_items", decode_items, METH_VARARGS,
     "decode_items(type, data, /)\n--\n\nReturns the items of a collection as a dict or a list."},
    {"items_are_valid", items_are_valid, METH_VARARGS,
     "items_are_valid(type, data, /)\n--\n\nWhether a node accepts the bytes as a collection."},
    {"name_hash", name_hash, METH_O,
     "name_hash(name, /)\n--\n\nThe number that orders the items of a large hash or set."},
    {0},
};

int dkv_core_items_exec(PyObject *module) {
    return PyModule_AddFunctions(module, functions);
}
