/* dkv._net.Turns lets an event loop of asyncio use a dkv._net.Client, without a thread.
 *
 * The event loop watches two descriptors: one tells that nodes have sent something, the other that
 * an operation has ended while another thread called the client. For each of them, and when a timer
 * is due, the event loop calls `turn`, which completes the futures of all operations that have
 * ended. So many answers need only one wake-up.
 *
 * A call is one or many operations with one future. It is in `running` until its future is
 * complete. When its last operation has ended, the client's lock guards it, until `collect`. */
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/err.h"
#include "base/map.h"
#include "py/args.h"
#include "py/net_module.h"
#include "rpc/clock.h"

enum { ANSWER, NOTICE, TIMER }; /* reasons for a turn */

typedef struct turns turns;

typedef struct call {
    struct call *next; /* in turns->running */
    struct call *prev;
    struct call *next_ended;
    turns *owner;
    PyObject *future;
    PyObject *fallback; /* the result if the key does not exist; NULL: an exception */
    dkv_net_form form;
    bool is_list; /* the future gets a list of results and exceptions */
    bool ended;   /* all operations have ended: `collect` returns it soon */
    size_t left;  /* operations in flight */
    size_t n;
    dkv_py_bytes *pins; /* two for each operation: key and value */
    dkv_client_op ops[];
} call;

struct turns {
    PyObject_HEAD PyObject *client; /* dkv._net.Client; NULL: closed */
    dkv_client *native;
    uint8_t database; /* of the client */
    PyObject *create_future;
    PyObject *set_result; /* the names of these methods */
    PyObject *set_exception;
    PyObject *schedule; /* schedule(seconds): calls `turn` later, and forgets an earlier timer */
    PyObject *explain;  /* explain(key): the message if the key does not exist */
    int64_t due_ns;     /* when the timer is due; INT64_MAX: there is none */
    int notices;        /* an eventfd */
    call *running;      /* guarded by the GIL */
    dkv_map by_future;  /* the same calls, by the addresses of their futures */
    call *ended;        /* guarded by the client's lock */
    call *collected;    /* guarded by the GIL */
};

static _Thread_local const turns *in_turn; /* this thread completes the futures itself */

/* ---- the client's callbacks, without the GIL ------------------------------------------------ */

static bool on_ended(void *user, dkv_client_op *op) {
    call *c = user;
    (void)op;
    if (--c->left > 0) return false;
    turns *self = c->owner;
    uint64_t one = 1;
    c->ended = true;
    c->next_ended = self->ended;
    self->ended = c;
    if (in_turn == self) return false;
    ssize_t written = write(self->notices, &one, sizeof one);
    (void)written;
    return false;
}

static void collect(void *user) {
    turns *self = user;
    while (self->ended) { /* reverses the order, so the first to end is the first */
        call *c = self->ended;
        self->ended = c->next_ended;
        c->next_ended = self->collected;
        self->collected = c;
    }
}

/* ---- calls ---------------------------------------------------------------------------------- */

static void call_free(call *c) {
    turns *self = c->owner;
    if (c->next) c->next->prev = c->prev;
    if (c->prev) {
        c->prev->next = c->next;
    } else if (self->running == c) {
        self->running = c->next;
    }
    if (c->future) dkv_map_remove(&self->by_future, (uintptr_t)c->future);
    for (size_t i = 0; i < c->n; i++) {
        free(c->ops[i].value);
        dkv_py_bytes_release(&c->pins[2 * i]);
        dkv_py_bytes_release(&c->pins[2 * i + 1]);
    }
    Py_XDECREF(c->future);
    Py_XDECREF(c->fallback);
    PyMem_Free(c->pins);
    PyMem_Free(c);
}

static PyObject *list_of(const dkv_net_state *state, const call *c) {
    PyObject *list = PyList_New((Py_ssize_t)c->n);
    for (size_t i = 0; list && i < c->n; i++) {
        PyObject *item = dkv_net_outcome_new(state, &c->ops[i]);
        if (!item || PyList_SetItem(list, (Py_ssize_t)i, item)) Py_CLEAR(list);
    }
    return list;
}

static PyObject *error_of(const dkv_net_state *state, const call *c) {
    const dkv_client_op *op = &c->ops[0];
    PyObject *error = dkv_net_error_new(state, op);
    if (!error || op->err != DKV_ERR_NOT_FOUND || c->form == DKV_NET_DETAILED) return error;
    PyObject *key = PyBytes_FromStringAndSize((const char *)op->request.key.data,
                                              (Py_ssize_t)op->request.key.len);
    PyObject *message = key ? PyObject_CallFunctionObjArgs(c->owner->explain, key, NULL) : NULL;
    Py_XDECREF(key);
    if (!message || PyObject_SetAttrString(error, "message", message)) Py_CLEAR(error);
    Py_XDECREF(message);
    return error;
}

/* Completes the future. If the caller has cancelled it, nothing happens. */
static void complete(const dkv_net_state *state, const call *c) {
    PyObject *method = c->owner->set_result;
    PyObject *result;
    if (c->is_list) {
        result = list_of(state, c);
    } else if (c->ops[0].err == DKV_ERR_NOT_FOUND && c->fallback) {
        result = Py_NewRef(c->fallback);
    } else if (c->ops[0].err) {
        method = c->owner->set_exception;
        result = error_of(state, c);
    } else {
        result = dkv_net_result_new(state, &c->ops[0], c->form);
    }
    if (!result) { /* there is no memory */
        PyObject *type, *trace;
        PyErr_Fetch(&type, &result, &trace);
        PyErr_NormalizeException(&type, &result, &trace);
        Py_XDECREF(type);
        Py_XDECREF(trace);
        method = c->owner->set_exception;
    }
    PyObject *none = PyObject_CallMethodObjArgs(c->future, method, result, NULL);
    if (!none) PyErr_Clear();
    Py_XDECREF(none);
    Py_XDECREF(result);
}

/* Completes what has ended, and has the event loop call again in time. */
static int finish_turn(turns *self, int64_t due_ns) {
    const dkv_net_state *state = dkv_net_state_of((PyObject *)self);
    while (self->collected) {
        call *c = self->collected;
        self->collected = c->next_ended;
        complete(state, c);
        call_free(c);
    }
    if (due_ns >= self->due_ns) return 0;
    self->due_ns = due_ns;
    int64_t left_ns = due_ns - dkv_monotonic_ns();
    PyObject *none =
        PyObject_CallFunction(self->schedule, "d", left_ns > 0 ? (double)left_ns / 1e9 : 0.0);
    Py_XDECREF(none);
    return none ? 0 : -1;
}

static int take_turn(turns *self, bool receives) {
    in_turn = self;
    int64_t due_ns = dkv_client_turn(self->native, receives, collect, self);
    in_turn = NULL;
    return finish_turn(self, due_ns);
}

/* ---- starting ------------------------------------------------------------------------------- */

static call *call_new(turns *self, size_t n) {
    call *c = PyMem_Calloc(1, sizeof *c + n * sizeof *c->ops);
    if (c) c->pins = PyMem_Calloc(2 * n + 1, sizeof *c->pins);
    if (c && c->pins) {
        c->owner = self;
        c->next = self->running;
        if (c->next) c->next->prev = c;
        self->running = c;
        c->future = PyObject_CallNoArgs(self->create_future);
        if (c->future && !dkv_map_set(&self->by_future, (uintptr_t)c->future, c)) return c;
        if (c->future) PyErr_NoMemory();
        call_free(c);
        return NULL;
    }
    PyMem_Free(c);
    PyErr_NoMemory();
    return NULL;
}

static int add_op(PyObject *object, call *c, const dkv_request *request, PyObject *key,
                  PyObject *value) {
    const dkv_net_state *state = dkv_net_state_of(object);
    dkv_py_bytes *pins = &c->pins[2 * c->n];
    dkv_client_op *op = &c->ops[c->n];
    if (dkv_py_bytes_get(&state->errors, key, "a key", &pins[0])) return -1;
    if (value && dkv_py_bytes_get(&state->errors, value, "a value", &pins[1])) {
        dkv_py_bytes_release(&pins[0]);
        return -1;
    }
    op->request = *request;
    op->request.database = ((turns *)object)->database;
    op->request.key = pins[0].slice;
    op->request.value = pins[1].slice;
    c->n++;
    return 0;
}

/* Returns the future, or NULL with an exception set. */
static PyObject *call_start(turns *self, call *c) {
    PyObject *future = Py_NewRef(c->future);
    size_t started = 0;
    int err = DKV_OK;
    c->left = c->n;
    in_turn = self;
    while (!err && started < c->n) {
        err = dkv_client_start_series(self->native, &c->ops[started], on_ended, c);
        started += !err;
    }
    in_turn = NULL;
    if (err) {
        dkv_client_abandon(self->native, c->ops, started);
        dkv_py_raise(&dkv_net_state_of((PyObject *)self)->errors, err,
                     err == DKV_ERR_PRECONDITION ? "this client is closed" : NULL);
        call_free(c);
        Py_DECREF(future);
        return NULL;
    }
    if (take_turn(self, false) == 0) return future;
    Py_DECREF(future);
    return NULL;
}

static bool is_closed(turns *self) {
    if (self->client) return false;
    dkv_py_raise(&dkv_net_state_of((PyObject *)self)->errors, DKV_ERR_PRECONDITION,
                 "this client is closed");
    return true;
}

/* start(op, key, value, level, timeout_ms, form[, default or ttl_ms]) */
static PyObject *turns_start(PyObject *object, PyObject *const *args, Py_ssize_t n_args) {
    turns *self = (turns *)object;
    if (n_args != 6 && n_args != 7) {
        PyErr_SetString(PyExc_TypeError, "start takes 6 or 7 arguments");
        return NULL;
    }
    PyObject *value = args[2] == Py_None ? NULL : args[2];
    dkv_request request = {.op = (dkv_op)PyLong_AsUnsignedLong(args[0]),
                           .timeout_ms = (uint32_t)PyLong_AsUnsignedLong(args[4])};
    dkv_net_set_level(&request, PyLong_AsUnsignedLong(args[3]));
    dkv_net_form form = (dkv_net_form)PyLong_AsUnsignedLong(args[5]);
    bool is_put = request.op == DKV_OP_PUT;
    request.any_type = request.any_size = dkv_net_takes_any_type(form);
    if (n_args == 7 && is_put) request.ttl_ms = PyLong_AsUnsignedLongLong(args[6]);
    if (PyErr_Occurred() || is_closed(self)) return NULL;
    call *c = call_new(self, 1);
    if (!c) return NULL;
    c->form = form;
    if (n_args == 7 && !is_put) c->fallback = Py_NewRef(args[6]);
    if (add_op(object, c, &request, args[1], value)) {
        call_free(c);
        return NULL;
    }
    return call_start(self, c);
}

/* As dkv._net.Client.write. */
static PyObject *turns_write(PyObject *object, PyObject *args) {
    turns *self = (turns *)object;
    PyObject *key, *value, *condition;
    unsigned kind, level, timeout_ms;
    if (!PyArg_ParseTuple(args, "IOOO!II:write", &kind, &key, &value, &PyTuple_Type, &condition,
                          &level, &timeout_ms)) {
        return NULL;
    }
    dkv_request request = {.op = (dkv_op)kind, .level = (dkv_level)level, .timeout_ms = timeout_ms};
    if (dkv_net_condition_get(condition, &request) || is_closed(self)) return NULL;
    call *c = call_new(self, 1);
    if (!c) return NULL;
    c->form = DKV_NET_DETAILED;
    if (add_op(object, c, &request, key, value == Py_None ? NULL : value)) {
        call_free(c);
        return NULL;
    }
    return call_start(self, c);
}

/* As dkv._net.Client.command. */
static PyObject *turns_command(PyObject *object, PyObject *args) {
    turns *self = (turns *)object;
    PyObject *key, *commands, *options = NULL;
    unsigned level, timeout_ms;
    if (!PyArg_ParseTuple(args, "OOII|O:command", &key, &commands, &level, &timeout_ms, &options) ||
        is_closed(self)) {
        return NULL;
    }
    dkv_request request = {
        .op = DKV_OP_COMMAND, .level = (dkv_level)level, .timeout_ms = timeout_ms};
    if (dkv_net_command_options_get(options, &request)) return NULL;
    PyObject *packed = dkv_net_commands_new(dkv_net_state_of(object), commands);
    call *c = packed ? call_new(self, 1) : NULL;
    if (c && options) c->form = DKV_NET_WATCHED;
    if (c && add_op(object, c, &request, key, packed)) {
        call_free(c);
        c = NULL;
    }
    Py_XDECREF(packed);
    return c ? call_start(self, c) : NULL;
}

/* As dkv._net.Client.transaction. */
static PyObject *turns_transaction(PyObject *object, PyObject *args) {
    turns *self = (turns *)object;
    dkv_request request;
    if (is_closed(self)) return NULL;
    PyObject *packed =
        dkv_net_transaction_get(dkv_net_state_of(object), args, self->database, &request);
    call *c = packed ? call_new(self, 1) : NULL;
    if (c && add_op(object, c, &request, packed, NULL)) { /* only to keep `packed` alive */
        call_free(c);
        c = NULL;
    }
    Py_XDECREF(packed);
    if (!c) return NULL;
    c->ops[0].request = request;
    return call_start(self, c);
}

static PyObject *turns_wait(PyObject *object, PyObject *args) {
    turns *self = (turns *)object;
    PyObject *key, *options;
    dkv_request request = {0};
    if (!PyArg_ParseTuple(args, "OO!:wait", &key, &PyTuple_Type, &options) ||
        dkv_net_wait_get(options, &request) || is_closed(self)) {
        return NULL;
    }
    call *c = call_new(self, 1);
    if (c && add_op(object, c, &request, key, NULL)) {
        call_free(c);
        c = NULL;
    }
    return c ? call_start(self, c) : NULL;
}

static PyObject *turns_check(PyObject *object, PyObject *args) {
    PyObject *items;
    const char *what;
    if (!PyArg_ParseTuple(args, "O!s:check", &PyList_Type, &items, &what)) return NULL;
    if (dkv_py_check_all(&dkv_net_state_of(object)->errors, items, what)) return NULL;
    Py_RETURN_NONE;
}

static PyObject *turns_start_many(PyObject *object, PyObject *args) {
    turns *self = (turns *)object;
    PyObject *keys, *values, *ttls;
    unsigned op, level, timeout_ms;
    long long began_ns;
    if (!PyArg_ParseTuple(args, "IO!OIIOL:start_many", &op, &PyList_Type, &keys, &values, &level,
                          &timeout_ms, &ttls, &began_ns)) {
        return NULL;
    }
    Py_ssize_t n = PyList_Size(keys);
    if (n == 0 || n > DKV_NET_SECTION || (values != Py_None && PyList_Size(values) != n)) {
        if (!PyErr_Occurred()) PyErr_SetString(PyExc_ValueError, "a wrong number of keys");
        return NULL;
    }
    if (is_closed(self)) return NULL;
    dkv_request request = {.op = (dkv_op)op, .timeout_ms = timeout_ms};
    dkv_net_set_level(&request, level);
    call *c = call_new(self, (size_t)n);
    if (!c) return NULL;
    c->is_list = true;
    for (Py_ssize_t i = 0; i < n; i++) {
        PyObject *value = values == Py_None ? NULL : PyList_GetItem(values, i);
        if (dkv_net_ttl_get(ttls, i, &request) ||
            add_op(object, c, &request, PyList_GetItem(keys, i), value)) {
            call_free(c);
            return NULL;
        }
        c->ops[i].is_bulk = true;
        c->ops[i].call_ns = began_ns;
    }
    return call_start(self, c);
}

/* ---- turns ---------------------------------------------------------------------------------- */

static PyObject *turns_turn(PyObject *object, PyObject *args) {
    turns *self = (turns *)object;
    unsigned reason;
    uint64_t notices;
    if (!PyArg_ParseTuple(args, "I:turn", &reason)) return NULL;
    if (!self->client) Py_RETURN_NONE;
    if (reason == TIMER) self->due_ns = INT64_MAX;
    if (reason == NOTICE && read(self->notices, &notices, sizeof notices) < 0) Py_RETURN_NONE;
    if (take_turn(self, true)) return NULL;
    Py_RETURN_NONE;
}

static PyObject *turns_abandon(PyObject *object, PyObject *future) {
    turns *self = (turns *)object;
    call *c = dkv_map_get(&self->by_future, (uintptr_t)future);
    if (!c || !self->client) Py_RETURN_NONE;
    dkv_client_abandon(self->native, c->ops, c->n);
    if (!c->ended) call_free(c);
    Py_RETURN_NONE;
}

static PyObject *turns_descriptors(PyObject *object, PyObject *unused) {
    const turns *self = (const turns *)object;
    (void)unused;
    return Py_BuildValue("(ii)", dkv_client_fd(self->native), self->notices);
}

/* Ends all calls. Their futures get an error. */
static PyObject *turns_close(PyObject *object, PyObject *unused) {
    turns *self = (turns *)object;
    const dkv_net_state *state = dkv_net_state_of(object);
    PyObject *client = self->client;
    (void)unused;
    if (!client) Py_RETURN_NONE;
    self->client = NULL;
    in_turn = self;
    dkv_client_close(self->native);
    in_turn = NULL;
    self->ended = self->collected = NULL;
    while (self->running) {
        complete(state, self->running);
        call_free(self->running);
    }
    dkv_net_client_leave(client);
    Py_DECREF(client);
    Py_CLEAR(self->create_future); /* these refer to this object */
    Py_CLEAR(self->schedule);
    Py_RETURN_NONE;
}

/* ---- the type ------------------------------------------------------------------------------- */

static PyObject *turns_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"client", "create_future", "schedule", "explain", NULL};
    const dkv_net_state *state = PyType_GetModuleState(type);
    PyObject *client, *create_future, *schedule, *explain;
    if (!PyArg_ParseTupleAndKeywords(args, keywords, "O!OOO:Turns", names, state->client_type,
                                     &client, &create_future, &schedule, &explain)) {
        return NULL;
    }
    int notices = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (notices < 0) return PyErr_SetFromErrno(PyExc_OSError);
    dkv_client *native = dkv_net_client_enter(client);
    turns *self = native ? PyObject_New(turns, type) : NULL;
    if (!self) {
        if (native) dkv_net_client_leave(client);
        close(notices);
        return NULL;
    }
    self->client = Py_NewRef(client);
    self->native = native;
    self->database = ((dkv_net_client *)client)->database;
    self->create_future = Py_NewRef(create_future);
    self->schedule = Py_NewRef(schedule);
    self->explain = Py_NewRef(explain);
    self->set_result = PyUnicode_InternFromString("set_result");
    self->set_exception = PyUnicode_InternFromString("set_exception");
    self->due_ns = INT64_MAX;
    self->notices = notices;
    self->running = self->ended = self->collected = NULL;
    self->by_future = (dkv_map){0};
    return (PyObject *)self;
}

static void turns_dealloc(PyObject *object) {
    turns *self = (turns *)object;
    PyTypeObject *type = Py_TYPE(object);
    Py_XDECREF(turns_close(object, NULL));
    close(self->notices);
    dkv_map_free(&self->by_future);
    Py_DECREF(self->explain);
    Py_XDECREF(self->set_result);
    Py_XDECREF(self->set_exception);
    PyObject_Free(self);
    Py_DECREF(type);
}

static PyMethodDef turns_methods[] = {
    {"descriptors", turns_descriptors, METH_NOARGS,
     "descriptors($self, /)\n--\n\nReturns two descriptors. When one of them is readable, a turn "
     "is due."},
    {"turn", turns_turn, METH_VARARGS,
     "turn($self, reason, /)\n--\n\nCompletes futures. The reason is 0 or 1 for the first or "
     "second descriptor, 2 for the timer."},
    {"start", (PyCFunction)(void (*)(void))turns_start, METH_FASTCALL,
     "start($self, op, key, value, level, timeout_ms, form, default=..., /)\n--\n\nReturns a "
     "future. `default` is its result if the key does not exist; for a put, its time to live in "
     "milliseconds."},
    {"write", turns_write, METH_VARARGS,
     "write($self, op, key, value, condition, level, timeout_ms, /)\n--\n\nReturns a future. See "
     "Client.write."},
    {"transaction", turns_transaction, METH_VARARGS, DKV_NET_TRANSACTION_DOC},
    {"command", turns_command, METH_VARARGS,
     "command($self, key, commands, level, timeout_ms, options=..., /)\n--\n\nReturns a future. "
     "See Client.command."},
    {"wait", turns_wait, METH_VARARGS,
     "wait($self, key, options, /)\n--\n\nReturns a future. See Waits."},
    {"check", turns_check, METH_VARARGS,
     "check($self, items, what, /)\n--\n\nRaises an exception unless all items have a type that "
     "`start_many` accepts."},
    {"start_many", turns_start_many, METH_VARARGS,
     "start_many($self, op, keys, values, level, timeout_ms, ttls_ms, began_ns, /)\n--\n\nReturns "
     "the future of a list, for at most 1,024 keys of a call that began at this monotonic time."},
    {"abandon", turns_abandon, METH_O,
     "abandon($self, future, /)\n--\n\nCancels the operations of a cancelled future."},
    {"close", turns_close, METH_NOARGS, "close($self, /)\n--\n\nEnds all operations."},
    {0},
};

static PyType_Slot turns_slots[] = {
    {Py_tp_doc, "Turns(client, create_future, schedule, explain)\n--\n\nSee dkv.aio."},
    {Py_tp_new, turns_new},
    {Py_tp_dealloc, turns_dealloc},
    {Py_tp_methods, turns_methods},
    {0, NULL},
};

static PyType_Spec turns_spec = {
    .name = "dkv._net.Turns",
    .basicsize = sizeof(turns),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = turns_slots,
};

int dkv_net_async_exec(PyObject *module) {
    PyObject *type = PyType_FromModuleAndSpec(module, &turns_spec, NULL);
    if (!type) return -1;
    int failed = PyModule_AddType(module, (PyTypeObject *)type);
    Py_DECREF(type);
    return failed;
}
