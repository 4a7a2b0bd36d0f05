/* Converts a transaction from Python objects to a request (model/transaction.h). */
#define PY_SSIZE_T_CLEAN /* for the lengths of `y#` */
#include "base/err.h"
#include "model/transaction.h"
#include "py/net_module.h"
#include "value/keyspace.h"

static dkv_slice slice_of(const char *bytes, Py_ssize_t len) {
    return (dkv_slice){(const uint8_t *)bytes, (size_t)len};
}

/* `from` is a tuple (dkv_expect, key, bytes, watch). */
static int add_condition(PyObject *from, uint8_t database, dkv_buf *list) {
    const char *key, *bytes;
    Py_ssize_t key_len, len;
    int kind, was_present;
    unsigned long long hlc, origin, since;
    if (!PyArg_Parse(from, "(iy#y#(KKKp))", &kind, &key, &key_len, &bytes, &len, &hlc, &origin,
                     &since, &was_present)) {
        return -1;
    }
    dkv_expectation condition = {(dkv_expect)kind,
                                 database,
                                 slice_of(key, key_len),
                                 slice_of(bytes, len),
                                 {{hlc, origin}, since, was_present != 0}};
    if (dkv_conditions_add(list, &condition) == DKV_OK) return 0;
    PyErr_NoMemory();
    return -1;
}

/* Returns the bytes of the conditions, then those of the id, then the commands. */
static PyObject *packed_new(const dkv_net_state *state, PyObject *commands, PyObject *conditions,
                            dkv_request *to) {
    dkv_buf list = {0};
    int failed = 0;
    for (Py_ssize_t i = 0; !failed && i < PyTuple_Size(conditions); i++) {
        failed = add_condition(PyTuple_GetItem(conditions, i), to->database, &list);
    }
    to->conditions.len = list.len;
    PyObject *packed = NULL;
    if (!failed && dkv_buf_append(&list, to->transaction_id)) {
        PyErr_NoMemory();
    } else if (!failed) {
        packed = PyBytes_FromStringAndSize((const char *)list.data, (Py_ssize_t)list.len);
    }
    dkv_buf_free(&list);
    if (packed) PyBytes_ConcatAndDel(&packed, dkv_net_commands_new(state, commands));
    return packed;
}

PyObject *dkv_net_transaction_get(const dkv_net_state *state, PyObject *args, uint8_t database,
                                  dkv_request *to) {
    PyObject *commands, *conditions;
    const char *id;
    Py_ssize_t id_len;
    unsigned level, timeout_ms, conflicts;
    unsigned long long ttl_ms;
    int awaits_all, is_strict;
    if (!PyArg_ParseTuple(args, "(OO!y#KIp)IIp:transaction", &commands, &PyTuple_Type, &conditions,
                          &id, &id_len, &ttl_ms, &conflicts, &is_strict, &level, &timeout_ms,
                          &awaits_all)) {
        return NULL;
    }
    *to = (dkv_request){.op = DKV_OP_TRANSACTION,
                        .level = (dkv_level)level,
                        .timeout_ms = timeout_ms,
                        .ttl_ms = ttl_ms,
                        .wants_previous = true,
                        .awaits_all = awaits_all != 0,
                        .database = database,
                        .transaction_id = slice_of(id, id_len),
                        .conflicts = conflicts,
                        .is_strict = is_strict != 0};
    PyObject *packed = packed_new(state, commands, conditions, to);
    if (!packed) return NULL;
    const char *bytes = PyBytes_AsString(packed);
    Py_ssize_t id_at = (Py_ssize_t)to->conditions.len, commands_at = id_at + id_len;
    to->conditions = slice_of(bytes, id_at);
    to->transaction_id = slice_of(bytes + id_at, id_len);
    to->commands = slice_of(bytes + commands_at, PyBytes_Size(packed) - commands_at);
    return packed;
}

typedef struct found_keys {
    PyObject *list;
    bool writes;
} found_keys;

static int add_key(void *user, const dkv_named_key *key) {
    found_keys *found = user;
    found->writes |= key->writes;
    PyObject *pair = Py_BuildValue("(iy#)", key->database, key->key.data, (Py_ssize_t)key->key.len);
    int failed = pair ? PyList_Append(found->list, pair) : -1;
    Py_XDECREF(pair);
    return failed ? DKV_ERR_NO_MEMORY : DKV_OK;
}

PyObject *dkv_net_command_keys(PyObject *module, PyObject *args) {
    PyObject *commands;
    unsigned char database;
    if (!PyArg_ParseTuple(args, "Ob:command_keys", &commands, &database)) return NULL;
    PyObject *packed = dkv_net_commands_new(PyModule_GetState(module), commands), *result = NULL;
    found_keys found = {packed ? PyList_New(0) : NULL, false};
    if (found.list) {
        dkv_slice list = slice_of(PyBytes_AsString(packed), PyBytes_Size(packed));
        int err = dkv_commands_check(list) < 0 ? DKV_OK
                                               : dkv_commands_keys(database, list, add_key, &found);
        result = err ? PyErr_NoMemory()
                     : Py_BuildValue("(ON)", found.list, PyBool_FromLong(found.writes));
    }
    Py_XDECREF(found.list);
    Py_XDECREF(packed);
    return result;
}
