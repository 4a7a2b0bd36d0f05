/* dkv._net.Waits runs the waiting reads (model/wait.h) of some keys for a thread that blocks. See
 * dkv/watches.py. */
#include <stdlib.h>

#include "base/err.h"
#include "py/args.h"
#include "py/net_module.h"

typedef struct waits {
    PyObject_HEAD PyObject *client; /* dkv._net.Client */
    PyObject *keys;                 /* a tuple of bytes */
    size_t n;
    dkv_client_op *ops;
    dkv_op_phase *phases;
    bool is_busy; /* a thread is in `start` or `take` */
} waits;

static dkv_client *enter(waits *self) {
    if (self->is_busy) {
        PyErr_SetString(PyExc_RuntimeError, "another thread is using this watch");
        return NULL;
    }
    dkv_client *native = dkv_net_client_enter(self->client);
    self->is_busy = native != NULL;
    return native;
}

static void leave(waits *self) {
    self->is_busy = false;
    dkv_net_client_leave(self->client);
}

static PyObject *waits_start(PyObject *object, PyObject *args) {
    waits *self = (waits *)object;
    Py_ssize_t i;
    PyObject *options;
    dkv_request request = {.database = ((dkv_net_client *)self->client)->database};
    if (!PyArg_ParseTuple(args, "nO!:start", &i, &PyTuple_Type, &options) ||
        dkv_net_wait_get(options, &request)) {
        return NULL;
    }
    PyObject *key = PyTuple_GetItem(self->keys, i);
    const char *bytes = key ? PyBytes_AsString(key) : NULL;
    dkv_client *native = bytes ? enter(self) : NULL;
    if (!native) return NULL;
    int err = DKV_OK;
    if (self->phases[i] == DKV_OP_RESTS) {
        request.key = (dkv_slice){(const uint8_t *)bytes, (size_t)PyBytes_Size(key)};
        self->ops[i].request = request;
        Py_BEGIN_ALLOW_THREADS;
        err = dkv_client_start(native, &self->ops[i], 1);
        Py_END_ALLOW_THREADS;
        if (!err) self->phases[i] = DKV_OP_RUNS;
    }
    if (err) {
        dkv_py_raise(&dkv_net_state_of(object)->errors, err,
                     err == DKV_ERR_PRECONDITION ? "this client is closed" : NULL);
    }
    leave(self);
    return err ? NULL : Py_NewRef(Py_None);
}

static PyObject *waits_take(PyObject *object, PyObject *args) {
    waits *self = (waits *)object;
    unsigned wait_ms;
    if (!PyArg_ParseTuple(args, "I:take", &wait_ms)) return NULL;
    dkv_client *native = enter(self);
    if (!native) return NULL;
    Py_BEGIN_ALLOW_THREADS;
    dkv_client_wait_any(native, self->ops, self->phases, self->n, wait_ms);
    Py_END_ALLOW_THREADS;
    PyObject *list = PyList_New(0);
    for (size_t i = 0; list && i < self->n; i++) {
        dkv_client_op *op = &self->ops[i];
        if (self->phases[i] != DKV_OP_HAS_ENDED) continue;
        PyObject *pair =
            Py_BuildValue("(nN)", (Py_ssize_t)i, dkv_net_outcome_new(dkv_net_state_of(object), op));
        if (!pair || PyList_Append(list, pair)) Py_CLEAR(list);
        Py_XDECREF(pair);
        free(op->value);
        op->value = NULL;
        self->phases[i] = DKV_OP_RESTS;
    }
    leave(self);
    return list;
}

/* Also while another thread closes the client: it may not have reached these operations yet. */
static void abandon(waits *self) {
    dkv_net_client *owner = (dkv_net_client *)self->client;
    PyObject *type, *error, *trace;
    PyErr_Fetch(&type, &error, &trace);
    if (owner->client && dkv_net_client_follow_fork(self->client)) {
        owner->users++;
        Py_BEGIN_ALLOW_THREADS;
        dkv_client_abandon(owner->client, self->ops, self->n);
        Py_END_ALLOW_THREADS;
        dkv_net_client_leave(self->client);
    }
    PyErr_Restore(type, error, trace);
}

static PyObject *waits_close(PyObject *object, PyObject *unused) {
    (void)unused;
    if (!((waits *)object)->is_busy) abandon((waits *)object);
    Py_RETURN_NONE;
}

static void waits_dealloc(PyObject *object) {
    waits *self = (waits *)object;
    PyTypeObject *type = Py_TYPE(object);
    if (self->n) abandon(self);
    for (size_t i = 0; i < self->n; i++) free(self->ops[i].value);
    free(self->ops);
    free(self->phases);
    Py_DECREF(self->keys);
    Py_DECREF(self->client);
    PyObject_Free(self);
    Py_DECREF(type);
}

static PyObject *waits_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"client", "keys", NULL};
    const dkv_net_state *state = PyType_GetModuleState(type);
    PyObject *client, *keys;
    if (!PyArg_ParseTupleAndKeywords(args, keywords, "O!O!:Waits", names, state->client_type,
                                     &client, &PyTuple_Type, &keys)) {
        return NULL;
    }
    waits *self = PyObject_New(waits, type);
    if (!self) return NULL;
    size_t n = (size_t)PyTuple_Size(keys);
    self->client = Py_NewRef(client);
    self->keys = Py_NewRef(keys);
    self->ops = calloc(n + 1, sizeof *self->ops);
    self->phases = calloc(n + 1, sizeof *self->phases);
    self->is_busy = false;
    self->n = self->ops && self->phases ? n : 0;
    if (self->ops && self->phases) return (PyObject *)self;
    Py_DECREF(self);
    return PyErr_NoMemory();
}

static PyMethodDef waits_methods[] = {
    {"start", waits_start, METH_VARARGS,
     "start($self, index, options, /)\n--\n\nBegins a wait for the key with this index, unless it "
     "has one. The options are (seen, omits_value, timeout_ms)."},
    {"take", waits_take, METH_VARARGS,
     "take($self, wait_ms, /)\n--\n\nReturns a list of the waits that have ended: pairs of the "
     "index and (value, type, seen), None for no change, or an Error."},
    {"close", waits_close, METH_NOARGS,
     "close($self, /)\n--\n\nCancels all waits, unless another thread is in a call."},
    {0},
};

static PyType_Slot waits_slots[] = {
    {Py_tp_doc, "Waits(client, keys)\n--\n\nSee dkv.watches."},
    {Py_tp_new, waits_new},
    {Py_tp_dealloc, waits_dealloc},
    {Py_tp_methods, waits_methods},
    {0, NULL},
};

static PyType_Spec waits_spec = {
    .name = "dkv._net.Waits",
    .basicsize = sizeof(waits),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = waits_slots,
};

int dkv_net_waits_exec(PyObject *module) {
    PyObject *type = PyType_FromModuleAndSpec(module, &waits_spec, NULL);
    if (!type) return -1;
    int failed = PyModule_AddType(module, (PyTypeObject *)type);
    Py_DECREF(type);
    return failed;
}
