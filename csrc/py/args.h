/* Converts and checks arguments from Python: text, bytes, keys and cluster maps. Functions return
 * 0, or -1 with a Python exception set. */
#ifndef DKV_PY_ARGS_H
#define DKV_PY_ARGS_H

#include <Python.h>

#include "base/bytes.h"
#include "py/errors.h"
#include "ring/cluster_map.h"

/* The bytes of a Python object. They stay valid until they are released, also without the GIL. */
typedef struct dkv_py_bytes {
    dkv_slice slice;
    Py_buffer view;
} dkv_py_bytes;

/* Accepts a str (as UTF-8) or any object with a contiguous buffer. `what` names the argument in
 * errors ("a value"). If it is "a key", a NumPy number gives a warning. On success the caller must
 * release `out`. */
int dkv_py_bytes_get(const dkv_py_errors *errors, PyObject *object, const char *what,
                     dkv_py_bytes *out);

/* Checks the types of all items of a list, before the first operation is sent. */
int dkv_py_check_all(const dkv_py_errors *errors, PyObject *list, const char *what);

/* As dkv_py_bytes_get, but refuses an invalid key. */
int dkv_py_key_get(const dkv_py_errors *errors, PyObject *object, dkv_py_bytes *out);

/* Sets the exception for a key whose length `len` is not allowed. */
void dkv_py_raise_key_length(const dkv_py_errors *errors, size_t len);

void dkv_py_bytes_release(dkv_py_bytes *bytes);

/* Builds and checks a cluster map. `members` is a sequence of tuples (id, address, host, zone,
 * token_name, weight, token_indices or None, plain). *out is owned by the caller. */
int dkv_py_map_new(const dkv_py_errors *errors, const char *cluster, PyObject *replication,
                   PyObject *members, dkv_cluster_map **out);

/* A member as such a tuple, and its token_indices alone. NULL with an exception set. */
PyObject *dkv_py_member_new(const dkv_member *member);
PyObject *dkv_py_token_indices_new(const dkv_member *member);

/* Reads the number of a database. NULL and None leave *out as it is. Returns 0, or -1 with an
 * exception set. */
int dkv_py_database_get(const dkv_py_errors *errors, PyObject *object, uint8_t *out);

#endif
