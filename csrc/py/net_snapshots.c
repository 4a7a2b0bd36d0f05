/* The method dkv._net.Client.snapshot: calls KV.Snapshot at some nodes. */
#include "base/err.h"
#include "dkv.pb-c.h"
#include "py/net_module.h"

static PyObject *bytes_new(ProtobufCBinaryData from) {
    return PyBytes_FromStringAndSize((const char *)from.data, (Py_ssize_t)from.len);
}

/* (key, value, version, expires_ms, type, dump) */
static PyObject *listed_new(const dkv_net_state *state, const Dkv__V1__ListedKey *from) {
    if (!from->version) {
        return dkv_py_raise(&state->errors, DKV_ERR_PROTOCOL,
                            "the node sent a record without a version");
    }
    PyObject *version =
        dkv_net_version_new(state, (dkv_version){from->version->hlc, from->version->origin});
    if (!version) return NULL;
    return Py_BuildValue("(NNNKiN)", bytes_new(from->key), bytes_new(from->value), version,
                         (unsigned long long)from->expires_ms, (int)from->type,
                         bytes_new(from->dump));
}

/* (keys, token, tag, last, snapshot) */
static PyObject *page_new(const dkv_net_state *state, dkv_slice bytes) {
    Dkv__V1__ListKeysReply *reply = dkv__v1__list_keys_reply__unpack(NULL, bytes.len, bytes.data);
    if (!reply) {
        return dkv_py_raise(&state->errors, DKV_ERR_PROTOCOL, "the node sent a malformed reply");
    }
    PyObject *page = NULL, *keys = PyList_New((Py_ssize_t)reply->n_keys);
    for (size_t i = 0; keys && i < reply->n_keys; i++) {
        PyObject *key = listed_new(state, reply->keys[i]);
        if (!key || PyList_SetItem(keys, (Py_ssize_t)i, key)) Py_CLEAR(keys);
    }
    if (keys) {
        page = Py_BuildValue("(NKKNN)", keys, (unsigned long long)reply->token,
                             (unsigned long long)reply->tag, PyBool_FromLong(reply->last),
                             bytes_new(reply->snapshot));
    }
    dkv__v1__list_keys_reply__free_unpacked(reply, NULL);
    return page;
}

static PyObject *error_new(const dkv_net_state *state, const dkv_member_call *call) {
    PyObject *type, *error, *traceback;
    dkv_net_raise_for(state, call);
    PyErr_Fetch(&type, &error, &traceback);
    PyErr_NormalizeException(&type, &error, &traceback);
    Py_XDECREF(type);
    Py_XDECREF(traceback);
    return error;
}

static PyObject *call_all(PyObject *object, dkv_member_call *calls, Py_ssize_t n,
                          unsigned timeout_ms) {
    const dkv_net_state *state = dkv_net_state_of(object);
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    dkv_net_release_gil();
    dkv_client_call(client, "/dkv.v1.KV/Snapshot", timeout_ms, calls, (size_t)n);
    dkv_net_take_gil();
    dkv_net_client_leave(object);
    PyObject *list = PyErr_Occurred() ? NULL : PyList_New(n);
    for (Py_ssize_t i = 0; i < n; i++) {
        PyObject *one = !list          ? NULL
                        : calls[i].err ? error_new(state, &calls[i])
                                       : page_new(state, dkv_buf_slice(&calls[i].reply));
        if (!one || PyList_SetItem(list, i, one)) Py_CLEAR(list);
        dkv_buf_free(&calls[i].reply);
    }
    return list;
}

static ProtobufCBinaryData data_of(PyObject *bytes) {
    return (ProtobufCBinaryData){(size_t)PyBytes_Size(bytes), (uint8_t *)PyBytes_AsString(bytes)};
}

PyObject *dkv_net_client_snapshot(PyObject *object, PyObject *args) {
    Dkv__V1__SnapshotRequest request;
    PyObject *nodes, *handle, *key, *answers = NULL;
    unsigned long long token, tag;
    unsigned action, timeout_ms;
    dkv__v1__snapshot_request__init(&request);
    if (!PyArg_ParseTuple(args, "O!ISISKKpI:snapshot", &PyTuple_Type, &nodes, &action, &handle,
                          &request.database, &key, &token, &tag, &request.with_values,
                          &timeout_ms)) {
        return NULL;
    }
    request.action = (Dkv__V1__SnapshotAction)action;
    request.snapshot = data_of(handle);
    request.key = data_of(key);
    request.token = token;
    request.tag = tag;
    Py_ssize_t n = PyTuple_Size(nodes);
    dkv_member_call *calls = PyMem_Calloc((size_t)n + 1, sizeof *calls);
    uint8_t *bytes = PyMem_Malloc(dkv__v1__snapshot_request__get_packed_size(&request) + 1);
    if (calls && bytes) {
        dkv_slice packed = {bytes, dkv__v1__snapshot_request__pack(&request, bytes)};
        for (Py_ssize_t i = 0; i < n && !PyErr_Occurred(); i++) {
            calls[i].node = PyUnicode_AsUTF8AndSize(PyTuple_GetItem(nodes, i), NULL);
            calls[i].request = packed;
        }
        if (!PyErr_Occurred()) answers = call_all(object, calls, n, timeout_ms);
    } else {
        PyErr_NoMemory();
    }
    PyMem_Free(bytes);
    PyMem_Free(calls);
    return answers;
}
