/* Converts finished operations to Python objects. */
#include <string.h>

#include "base/err.h"
#include "py/named.h"
#include "py/net_module.h"

PyObject *dkv_net_version_new(const dkv_net_state *state, dkv_version version) {
    return dkv_py_named_new(state->version, Py_BuildValue("(KK)", (unsigned long long)version.hlc,
                                                          (unsigned long long)version.origin));
}

static PyObject *names_new(uint8_t n, const char names[][DKV_NAME_MAX + 1]) {
    PyObject *tuple = PyTuple_New(n);
    for (uint8_t i = 0; tuple && i < n; i++) {
        PyObject *name = PyUnicode_DecodeUTF8(names[i], (Py_ssize_t)strlen(names[i]), "replace");
        if (!name || PyTuple_SetItem(tuple, i, name)) Py_CLEAR(tuple);
    }
    return tuple;
}

static PyObject *value_new(const dkv_client_op *op) {
    return PyBytes_FromStringAndSize((const char *)op->value, (Py_ssize_t)op->value_len);
}

/* The result of a WAIT: (value or None, type, seen), or None without a change. */
static PyObject *news_new(const dkv_client_op *op) {
    const dkv_seen *seen = &op->seen;
    if (!op->has_changed) return Py_NewRef(Py_None);
    PyObject *value = dkv_seen_is_present(seen) ? value_new(op) : Py_NewRef(Py_None);
    return Py_BuildValue("(Ni(KKKO))", value, op->type, (unsigned long long)seen->version.hlc,
                         (unsigned long long)seen->version.origin, (unsigned long long)seen->digest,
                         Py_True);
}

PyObject *dkv_net_result_new(const dkv_net_state *state, const dkv_client_op *op,
                             dkv_net_form form) {
    bool is_read = !dkv_op_writes(op->request.op);
    if (op->request.op == DKV_OP_TRANSACTION) {
        PyObject *answers = dkv_net_answers_new(state, (dkv_slice){op->value, op->value_len});
        return Py_BuildValue("(NN)", answers, PyBool_FromLong(op->is_repeated));
    }
    if (op->request.op == DKV_OP_WAIT) return news_new(op);
    if (dkv_op_has_commands(op->request.op)) {
        PyObject *answers = dkv_net_answers_new(state, (dkv_slice){op->value, op->value_len});
        if (form != DKV_NET_WATCHED) return answers;
        const dkv_watch *watch = &op->watch;
        return Py_BuildValue("(N(KKKN))", answers, (unsigned long long)watch->version.hlc,
                             (unsigned long long)watch->version.origin,
                             (unsigned long long)watch->since, PyBool_FromLong(watch->was_present));
    }
    if (is_read && form == DKV_NET_RECORD) {
        return Py_BuildValue("(NNKi)", value_new(op), dkv_net_version_new(state, op->version),
                             (unsigned long long)op->expires_ms, op->type);
    }
    if (is_read && form == DKV_NET_VALUE) return value_new(op);
    if (op->request.op == DKV_OP_INCREMENT) return PyLong_FromLongLong(op->number);
    if (is_read && form == DKV_NET_TTL) {
        return op->expires_ms ? PyFloat_FromDouble((double)op->ttl_ms / 1000) : Py_NewRef(Py_None);
    }
    PyObject *version = dkv_net_version_new(state, op->version);
    PyObject *replicas = version ? names_new(op->n_holding, op->holding) : NULL;
    PyObject *value = replicas && is_read ? value_new(op) : NULL;
    PyObject *result = NULL;
    if (value) {
        result = dkv_py_named_new(state->get_result, PyTuple_Pack(3, value, version, replicas));
    } else if (replicas && !is_read) {
        result = dkv_py_named_new(state->put_result, PyTuple_Pack(2, version, replicas));
    }
    Py_XDECREF(value);
    Py_XDECREF(replicas);
    Py_XDECREF(version);
    return result;
}

/* Sets an attribute to `value` (stolen; may be NULL after an error). */
static int set(PyObject *object, const char *name, PyObject *value) {
    int failed = value ? PyObject_SetAttrString(object, name, value) : -1;
    Py_XDECREF(value);
    return failed;
}

static PyObject *outcome_new(dkv_outcome outcome) {
    switch (outcome) {
    case DKV_OUTCOME_APPLIED: return PyUnicode_FromString("applied");
    case DKV_OUTCOME_NOT_APPLIED: return PyUnicode_FromString("not applied");
    case DKV_OUTCOME_UNKNOWN: return PyUnicode_FromString("unknown");
    case DKV_OUTCOME_NONE: break;
    }
    return Py_NewRef(Py_None);
}

static PyObject *error_new(const dkv_net_state *state, int err, dkv_reason reason,
                           const char *detail) {
    PyObject *error = dkv_py_error_new(&state->errors, err, detail);
    if (error && reason && set(error, "reason", PyUnicode_FromString(dkv_reason_name(reason)))) {
        Py_CLEAR(error);
    }
    return error;
}

void dkv_net_raise_for(const dkv_net_state *state, const dkv_member_call *call) {
    PyObject *error = error_new(state, call->err, call->reason, call->why);
    if (error) PyErr_SetObject((PyObject *)Py_TYPE(error), error);
    Py_XDECREF(error);
}

PyObject *dkv_net_error_new(const dkv_net_state *state, const dkv_client_op *op) {
    PyObject *error = error_new(state, op->err, op->reason, op->detail);
    if (!error) return NULL;
    bool has_version = !dkv_version_is_none(op->version);
    dkv_slice previous = {op->value, op->request.op == DKV_OP_TRANSACTION ? op->value_len : 0};
    if (set(error, "outcome", outcome_new(op->outcome)) ||
        set(error, "nodes", names_new(op->n_missing, op->missing)) ||
        set(error, "holding", names_new(op->n_holding, op->holding)) ||
        (previous.len && set(error, "_values", dkv_net_previous_new(state, previous))) ||
        (has_version && set(error, "version", dkv_net_version_new(state, op->version)))) {
        Py_CLEAR(error);
    }
    return error;
}

PyObject *dkv_net_outcome_new(const dkv_net_state *state, const dkv_client_op *op) {
    if (!op->err && op->request.copies) return PyBool_FromLong(!op->has_newer);
    if (!op->err) return dkv_net_result_new(state, op, DKV_NET_VALUE);
    bool is_absent = op->err == DKV_ERR_NOT_FOUND && !dkv_op_writes(op->request.op);
    return is_absent ? Py_NewRef(Py_None) : dkv_net_error_new(state, op);
}

int dkv_net_condition_get(PyObject *from, dkv_request *to) {
    unsigned condition;
    unsigned long long hlc, origin, ttl_ms;
    long long by;
    int keeps_value, keeps_end;
    if (!PyArg_ParseTuple(from, "IKKLKpp", &condition, &hlc, &origin, &by, &ttl_ms, &keeps_value,
                          &keeps_end)) {
        return -1;
    }
    to->condition = (dkv_condition)condition;
    to->if_version = (dkv_version){hlc, origin};
    to->by = by;
    to->ttl_ms = ttl_ms;
    to->keeps_value = keeps_value != 0;
    to->keeps_end = keeps_end != 0;
    return 0;
}

int dkv_net_ttl_get(PyObject *ttls, Py_ssize_t index, dkv_request *to) {
    if (!ttls || ttls == Py_None) return 0;
    PyObject *ttl_ms = PyList_GetItem(ttls, index);
    if (ttl_ms) to->ttl_ms = PyLong_AsUnsignedLongLong(ttl_ms);
    return PyErr_Occurred() ? -1 : 0;
}

int dkv_net_wait_get(PyObject *from, dkv_request *to) {
    unsigned long long hlc, origin, digest;
    unsigned timeout_ms;
    int is_known, omits_value;
    if (!PyArg_ParseTuple(from, "(KKKp)pI", &hlc, &origin, &digest, &is_known, &omits_value,
                          &timeout_ms)) {
        return -1;
    }
    to->op = DKV_OP_WAIT;
    to->seen = (dkv_seen){{hlc, origin}, digest, is_known != 0};
    to->omits_value = omits_value != 0;
    to->any_size = true;
    to->timeout_ms = timeout_ms;
    return 0;
}
