/* The extension module dkv._core: ring, collections and simulator, linked without gRPC. Each file
 * core_<part>.c has one function that adds its types and functions to the module. */
#ifndef DKV_PY_CORE_MODULE_H
#define DKV_PY_CORE_MODULE_H

#include <Python.h>

#include "base/bytes.h"
#include "py/errors.h"

typedef struct dkv_core_state {
    dkv_py_errors errors;
    PyObject *ledger_type;
} dkv_core_state;

/* The module state that belongs to `self`. The types of this module cannot be subclassed (Python
 * classes wrap them), so the type of an instance leads to its module. */
static inline dkv_core_state *dkv_core_state_of(PyObject *self) {
    return PyType_GetModuleState(Py_TYPE(self));
}

/* A converter for "O&": fills a dkv_slice that borrows from an object of the type bytes. */
static inline int dkv_core_to_slice(PyObject *object, void *out) {
    char *data;
    Py_ssize_t len;
    if (PyBytes_AsStringAndSize(object, &data, &len)) return 0;
    *(dkv_slice *)out = (dkv_slice){(const uint8_t *)data, (size_t)len};
    return 1;
}

static inline PyObject *dkv_core_bytes_new(dkv_slice bytes) {
    return PyBytes_FromStringAndSize((const char *)bytes.data, (Py_ssize_t)bytes.len);
}

/* core_ring.c: the type Ring and the function position. 0, or -1 with an exception set. */
int dkv_core_ring_exec(PyObject *module);

/* core_keys.c: the function hash_keys. */
int dkv_core_keys_exec(PyObject *module);

/* core_balance.c: the function balance. */
int dkv_core_balance_exec(PyObject *module);

/* core_items.c: the functions for the bytes of collections. */
int dkv_core_items_exec(PyObject *module);

/* core_backup.c: the types Ledger and BackupRound. */
int dkv_core_backup_exec(PyObject *module);

/* core_saved.c: the functions for saved roots. */
int dkv_core_saved_exec(PyObject *module);

/* core_sim.c: the type World and the functions fault_names and plant. 0, or -1 with an exception
 * set. */
int dkv_core_sim_exec(PyObject *module);

#endif
