/* dkv._net.Client wraps a dkv_client. */
#define PY_SSIZE_T_CLEAN /* for the length of `y#` */
#include <stdlib.h>
#include <string.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "dkv.pb-c.h"
#include "py/args.h"
#include "py/net_module.h"
#include "wire/wire.h"

#define SIGNAL_CHECK_MS 200u /* between two checks for signals */

typedef dkv_net_client client_object;

static PyObject *client_close(PyObject *object, PyObject *unused) {
    (void)unused;
    client_object *self = (client_object *)object;
    if (self->closed) Py_RETURN_NONE;
    if (!dkv_net_client_follow_fork(object)) { /* there is nothing that could be closed */
        PyErr_Clear();
        Py_RETURN_NONE;
    }
    if (self->users > 0 && dkv_net_is_finalizing()) Py_RETURN_NONE;
    self->closed = true;
    self->users++;
    Py_BEGIN_ALLOW_THREADS;
    dkv_client_close(self->client);
    Py_END_ALLOW_THREADS;
    dkv_net_client_leave(object);
    Py_RETURN_NONE;
}

/* ---- lifecycle ------------------------------------------------------------------------------ */

static int connect_client(client_object *self, const char *seeds, uint32_t timeout_ms,
                          uint32_t hedge_ms, const dkv_tls_files *tls, const char *login[2]) {
    const dkv_net_state *state = dkv_net_state_of((PyObject *)self);
    dkv_client_options options = {
        .seeds = seeds,
        .tls = *tls,
        .user = login[0],
        .password = login[1],
        .timeout_ms = timeout_ms,
        .hedge_ms = hedge_ms,
        .interrupted = dkv_net_is_interrupted,
        .interrupted_user = &self->closed,
    };
    char why[DKV_DETAIL_MAX] = "";
    dkv_net_release_gil();
    int err = dkv_client_new(&options, &self->client, why);
    dkv_net_take_gil();
    if (!err) return 0;
    if (!PyErr_Occurred()) dkv_py_raise(&state->errors, err, why);
    dkv_net_end_quietly(state);
    return -1;
}

static PyObject *client_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"seeds", "timeout_ms", "hedge_ms", "tls", "login", "database", NULL};
    const char *seeds;
    unsigned timeout_ms, hedge_ms;
    const char *login[2];
    dkv_tls_files tls = {0};
    PyObject *number = NULL;
    uint8_t database = 0;
    if (!PyArg_ParseTupleAndKeywords(args, keywords, "sII(zzz)(zz)|O:Client", names, &seeds,
                                     &timeout_ms, &hedge_ms, &tls.certificate, &tls.key,
                                     &tls.authority, &login[0], &login[1], &number) ||
        dkv_py_database_get(&((dkv_net_state *)PyType_GetModuleState(type))->errors, number,
                            &database)) {
        return NULL;
    }
    client_object *self = PyObject_New(client_object, type);
    if (!self) return NULL;
    self->client = NULL;
    self->users = 0;
    self->forks = dkv_client_forks();
    self->closed = false;
    self->database = database;
    if (connect_client(self, seeds, timeout_ms, hedge_ms, &tls, login)) {
        self->closed = true;
        Py_CLEAR(self);
    }
    return (PyObject *)self;
}

static void client_dealloc(PyObject *object) {
    client_object *self = (client_object *)object;
    PyTypeObject *type = Py_TYPE(object);
    if (self->client) dkv_net_client_free(self);
    PyObject_Free(self);
    Py_DECREF(type);
}

/* ---- single operations ---------------------------------------------------------------------- */

/* Runs the operation. Returns 0 with op->err set, or -1 with an exception set. */
static int run_op(client_object *self, dkv_client_op *op) {
    bool done = false;
    int err;
    Py_BEGIN_ALLOW_THREADS;
    err = dkv_client_run(self->client, op, SIGNAL_CHECK_MS, &done);
    Py_END_ALLOW_THREADS;
    if (err) {
        const char *why = self->closed ? "this client is closed" : DKV_GRPC_FORKED;
        if (err != DKV_ERR_PRECONDITION) why = NULL;
        dkv_py_raise(&dkv_net_state_of((PyObject *)self)->errors, err, why);
        return -1;
    }
    while (!done) {
        bool interrupted = PyErr_CheckSignals() != 0;
        Py_BEGIN_ALLOW_THREADS;
        if (interrupted) {
            dkv_client_abandon(self->client, op, 1);
            done = true;
        } else {
            done = dkv_client_wait(self->client, op, 1, SIGNAL_CHECK_MS);
        }
        Py_END_ALLOW_THREADS;
        if (interrupted) return -1;
    }
    return 0;
}

static PyObject *result_of(client_object *self, dkv_client_op *op, dkv_net_form form) {
    const dkv_net_state *state = dkv_net_state_of((PyObject *)self);
    if (!dkv_net_client_enter((PyObject *)self)) return NULL;
    PyObject *result = NULL;
    if (op->request.database != DKV_DATABASE_RESERVED) op->request.database = self->database;
    if (run_op(self, op) == 0) {
        if (!op->err) {
            result = dkv_net_result_new(state, op, form);
        } else {
            PyObject *error = dkv_net_error_new(state, op);
            if (error) PyErr_SetObject((PyObject *)Py_TYPE(error), error);
            Py_XDECREF(error);
        }
    }
    free(op->value);
    dkv_net_client_leave((PyObject *)self);
    return result;
}

/* Runs an operation without a value. The arguments are (key, level, timeout_ms). */
static PyObject *run_key(PyObject *object, PyObject *args, dkv_op kind, dkv_net_form form) {
    PyObject *key;
    unsigned level, timeout_ms;
    if (!PyArg_ParseTuple(args, "OII", &key, &level, &timeout_ms)) return NULL;
    dkv_py_bytes pin;
    if (dkv_py_bytes_get(&dkv_net_state_of(object)->errors, key, "a key", &pin)) return NULL;
    dkv_client_op op = {.request = {.op = kind}};
    dkv_net_set_level(&op.request, level);
    op.request.timeout_ms = timeout_ms;
    op.request.any_type = op.request.any_size = dkv_net_takes_any_type(form);
    op.request.key = pin.slice;
    PyObject *result = result_of((client_object *)object, &op, form);
    dkv_py_bytes_release(&pin);
    return result;
}

static PyObject *client_get(PyObject *object, PyObject *args) {
    return run_key(object, args, DKV_OP_GET, DKV_NET_VALUE);
}

static PyObject *client_get_versioned(PyObject *object, PyObject *args) {
    return run_key(object, args, DKV_OP_GET, DKV_NET_DETAILED);
}

static PyObject *client_get_record(PyObject *object, PyObject *args) {
    return run_key(object, args, DKV_OP_GET, DKV_NET_RECORD);
}

static PyObject *client_ttl(PyObject *object, PyObject *args) {
    return run_key(object, args, DKV_OP_GET, DKV_NET_TTL);
}

static PyObject *client_delete(PyObject *object, PyObject *args) {
    return run_key(object, args, DKV_OP_DELETE, DKV_NET_DETAILED);
}

static PyObject *client_put(PyObject *object, PyObject *args) {
    const dkv_py_errors *errors = &dkv_net_state_of(object)->errors;
    PyObject *key, *value;
    unsigned level, timeout_ms;
    unsigned long long ttl_ms;
    if (!PyArg_ParseTuple(args, "OOIIK:put", &key, &value, &level, &timeout_ms, &ttl_ms)) {
        return NULL;
    }
    dkv_py_bytes key_pin, value_pin;
    if (dkv_py_bytes_get(errors, key, "a key", &key_pin)) return NULL;
    PyObject *result = NULL;
    if (dkv_py_bytes_get(errors, value, "a value", &value_pin)) goto out;
    dkv_client_op op = {.request = {.op = DKV_OP_PUT, .level = (dkv_level)level}};
    op.request.timeout_ms = timeout_ms;
    op.request.ttl_ms = ttl_ms;
    op.request.key = key_pin.slice;
    op.request.value = value_pin.slice;
    result = result_of((client_object *)object, &op, DKV_NET_DETAILED);
    dkv_py_bytes_release(&value_pin);
out:
    dkv_py_bytes_release(&key_pin);
    return result;
}

/* The arguments are (op, key, value or None, condition, level, timeout_ms). */
static PyObject *client_write(PyObject *object, PyObject *args) {
    const dkv_py_errors *errors = &dkv_net_state_of(object)->errors;
    PyObject *key, *value, *condition;
    unsigned kind, level, timeout_ms;
    if (!PyArg_ParseTuple(args, "IOOO!II:write", &kind, &key, &value, &PyTuple_Type, &condition,
                          &level, &timeout_ms)) {
        return NULL;
    }
    dkv_client_op op = {.request = {.op = (dkv_op)kind, .level = (dkv_level)level}};
    op.request.timeout_ms = timeout_ms;
    if (dkv_net_condition_get(condition, &op.request)) return NULL;
    dkv_py_bytes key_pin, value_pin = {0};
    if (dkv_py_bytes_get(errors, key, "a key", &key_pin)) return NULL;
    PyObject *result = NULL;
    if (value == Py_None || !dkv_py_bytes_get(errors, value, "a value", &value_pin)) {
        op.request.key = key_pin.slice;
        op.request.value = value_pin.slice;
        result = result_of((client_object *)object, &op, DKV_NET_DETAILED);
        if (value != Py_None) dkv_py_bytes_release(&value_pin);
    }
    dkv_py_bytes_release(&key_pin);
    return result;
}

static PyObject *run_commands(PyObject *object, PyObject *args, uint8_t database) {
    const dkv_net_state *state = dkv_net_state_of(object);
    PyObject *key, *commands, *options = NULL;
    unsigned level, timeout_ms;
    dkv_py_bytes pin;
    dkv_client_op op = {.request = {.op = DKV_OP_COMMAND, .database = database}};
    if (!PyArg_ParseTuple(args, "OOII|O:command", &key, &commands, &level, &timeout_ms, &options) ||
        dkv_net_command_options_get(options, &op.request) ||
        dkv_py_bytes_get(&state->errors, key, "a key", &pin)) {
        return NULL;
    }
    PyObject *packed = dkv_net_commands_new(state, commands), *result = NULL;
    if (packed) {
        op.request.level = (dkv_level)level;
        op.request.timeout_ms = timeout_ms;
        op.request.key = pin.slice;
        op.request.commands =
            (dkv_slice){(const uint8_t *)PyBytes_AsString(packed), (size_t)PyBytes_Size(packed)};
        dkv_net_form form = options ? DKV_NET_WATCHED : DKV_NET_DETAILED;
        result = result_of((client_object *)object, &op, form);
        Py_DECREF(packed);
    }
    dkv_py_bytes_release(&pin);
    return result;
}

static PyObject *client_command(PyObject *object, PyObject *args) {
    return run_commands(object, args, ((client_object *)object)->database);
}

static PyObject *client_cluster_command(PyObject *object, PyObject *args) {
    return run_commands(object, args, DKV_DATABASE_RESERVED);
}

static PyObject *client_transaction(PyObject *object, PyObject *args) {
    client_object *self = (client_object *)object;
    dkv_client_op op = {0};
    PyObject *packed =
        dkv_net_transaction_get(dkv_net_state_of(object), args, self->database, &op.request);
    PyObject *result = packed ? result_of(self, &op, DKV_NET_DETAILED) : NULL;
    Py_XDECREF(packed);
    return result;
}

/* ---- many operations ------------------------------------------------------------------------ */

static bool has_error(PyObject *results) {
    bool found = false;
    for (Py_ssize_t i = 0; !found && i < PyList_Size(results); i++) {
        found = PyExceptionInstance_Check(PyList_GetItem(results, i));
    }
    return found;
}

/* `database`: NULL or None for that of the client; Ellipsis for that of receipts. */
static PyObject *run_many(PyObject *object, dkv_op kind, dkv_net_lists lists, unsigned level,
                          unsigned timeout_ms, PyObject *database) {
    client_object *self = (client_object *)object;
    dkv_request request = {.op = kind, .timeout_ms = timeout_ms, .database = self->database};
    dkv_net_set_level(&request, level);
    if (database == Py_Ellipsis) {
        request.database = DKV_DATABASE_RESERVED;
    } else if (dkv_py_database_get(&dkv_net_state_of(object)->errors, database,
                                   &request.database)) {
        return NULL;
    }
    if (!dkv_net_client_enter(object)) return NULL;
    PyObject *results = dkv_net_run_many(dkv_net_state_of(object), self->client, &request, lists);
    if (results && has_error(results)) {
        dkv_net_end_quietly(dkv_net_state_of(object));
        if (PyErr_Occurred()) Py_CLEAR(results);
    }
    dkv_net_client_leave(object);
    return results;
}

static PyObject *client_put_many(PyObject *object, PyObject *args) {
    PyObject *keys, *values, *ttls;
    unsigned level, timeout_ms;
    if (!PyArg_ParseTuple(args, "O!O!IIO:put_many", &PyList_Type, &keys, &PyList_Type, &values,
                          &level, &timeout_ms, &ttls)) {
        return NULL;
    }
    if (PyList_Size(keys) != PyList_Size(values)) {
        PyErr_SetString(PyExc_ValueError, "keys and values must have the same length");
        return NULL;
    }
    return run_many(object, DKV_OP_PUT, (dkv_net_lists){keys, values, NULL, ttls}, level,
                    timeout_ms, NULL);
}

static PyObject *client_copy_many(PyObject *object, PyObject *args) {
    dkv_net_lists lists = {0};
    PyObject *database = NULL;
    unsigned level, timeout_ms;
    if (!PyArg_ParseTuple(args, "O!O!O!II|O:copy_many", &PyList_Type, &lists.keys, &PyList_Type,
                          &lists.values, &PyList_Type, &lists.versions, &level, &timeout_ms,
                          &database)) {
        return NULL;
    }
    Py_ssize_t n = PyList_Size(lists.keys);
    if (PyList_Size(lists.values) != n || PyList_Size(lists.versions) != n) {
        PyErr_SetString(PyExc_ValueError, "keys, values and versions must have the same length");
        return NULL;
    }
    return run_many(object, DKV_OP_PUT, lists, level, timeout_ms, database);
}

static PyObject *run_many_keys(PyObject *object, PyObject *args, dkv_op kind) {
    PyObject *keys;
    unsigned level, timeout_ms;
    if (!PyArg_ParseTuple(args, "O!II", &PyList_Type, &keys, &level, &timeout_ms)) return NULL;
    return run_many(object, kind, (dkv_net_lists){.keys = keys}, level, timeout_ms, NULL);
}

static PyObject *client_get_many(PyObject *object, PyObject *args) {
    return run_many_keys(object, args, DKV_OP_GET);
}

static PyObject *client_delete_many(PyObject *object, PyObject *args) {
    return run_many_keys(object, args, DKV_OP_DELETE);
}

/* ---- map and statistics --------------------------------------------------------------------- */

static PyObject *client_epoch(PyObject *object, PyObject *unused) {
    (void)unused;
    client_object *self = (client_object *)object;
    if (!dkv_net_client_enter(object)) return NULL;
    uint64_t epoch = dkv_client_epoch(self->client);
    dkv_net_client_leave(object);
    return PyLong_FromUnsignedLongLong(epoch);
}

static PyObject *client_has_users(PyObject *object, PyObject *unused) {
    (void)unused;
    if (!dkv_net_client_enter(object)) return NULL;
    bool has_users = dkv_client_users_sum(((client_object *)object)->client);
    dkv_net_client_leave(object);
    return PyBool_FromLong(has_users);
}

static PyObject *client_last_seen(PyObject *object, PyObject *unused) {
    (void)unused;
    client_object *self = (client_object *)object;
    if (!dkv_net_client_enter(object)) return NULL;
    dkv_version seen;
    Py_BEGIN_ALLOW_THREADS;
    seen = dkv_client_last_seen(self->client);
    Py_END_ALLOW_THREADS;
    dkv_net_client_leave(object);
    return dkv_net_version_new(dkv_net_state_of(object), seen);
}

static PyObject *client_stats(PyObject *object, PyObject *unused) {
    (void)unused;
    client_object *self = (client_object *)object;
    if (!dkv_net_client_enter(object)) return NULL;
    dkv_client_stats stats;
    Py_BEGIN_ALLOW_THREADS;
    stats = dkv_client_stats_get(self->client);
    Py_END_ALLOW_THREADS;
    dkv_net_client_leave(object);
    return Py_BuildValue("(KKK)", (unsigned long long)stats.reads, (unsigned long long)stats.hedged,
                         (unsigned long long)stats.passed_over);
}

/* ---- calls to nodes ------------------------------------------------------------------------- */

static PyObject *client_keep_connections(PyObject *object, PyObject *unused) {
    (void)unused;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    Py_BEGIN_ALLOW_THREADS;
    dkv_client_keep_connections(client);
    Py_END_ALLOW_THREADS;
    dkv_net_client_leave(object);
    Py_RETURN_NONE;
}

static PyObject *client_cut(PyObject *object, PyObject *args) {
    const char *requests, *answers;
    if (!PyArg_ParseTuple(args, "ss:cut", &requests, &answers)) return NULL;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    int err;
    Py_BEGIN_ALLOW_THREADS;
    err = dkv_client_cut(client, requests, answers);
    Py_END_ALLOW_THREADS;
    dkv_net_client_leave(object);
    return err ? PyErr_NoMemory() : Py_NewRef(Py_None);
}

#define SHARES_REQUEST_MAX 16u /* two tags, a fixed64 and a bool take 11 */

/* Creates one call for each id in the tuple `nodes`; free them with questions_free. Returns NULL
 * with an exception set on failure. */
static dkv_member_call *questions_new(PyObject *nodes) {
    Py_ssize_t n = PyTuple_Size(nodes);
    dkv_member_call *questions = PyMem_Calloc((size_t)n + 1, sizeof *questions);
    if (!questions) PyErr_NoMemory();
    for (Py_ssize_t i = 0; questions && i < n; i++) {
        questions[i].node = PyUnicode_AsUTF8AndSize(PyTuple_GetItem(nodes, i), NULL);
        if (questions[i].node) continue;
        PyMem_Free(questions);
        questions = NULL;
    }
    return questions;
}

static void questions_free(dkv_member_call *questions, Py_ssize_t n) {
    for (Py_ssize_t i = 0; i < n; i++) dkv_buf_free(&questions[i].reply);
    PyMem_Free(questions);
}

/* Converts replies to a list of dicts, with an Error for each call that failed. `descriptor`
 * describes the type of the replies. */
static PyObject *answers_new(const dkv_net_state *state, const dkv_member_call *questions,
                             Py_ssize_t n, const ProtobufCMessageDescriptor *descriptor) {
    PyObject *list = PyList_New(n);
    for (Py_ssize_t i = 0; list && i < n; i++) {
        const dkv_member_call *q = &questions[i];
        PyObject *answer = q->err
                               ? dkv_py_error_new(&state->errors, q->err, q->why)
                               : dkv_net_message_new(state, descriptor, dkv_buf_slice(&q->reply));
        if (!answer || PyList_SetItem(list, i, answer)) Py_CLEAR(list);
    }
    return list;
}

/* Calls `method` on several nodes at the same time. Returns a list of dict or Error. */
static PyObject *call_nodes(PyObject *object, const char *method, dkv_member_call *questions,
                            Py_ssize_t n, unsigned timeout_ms,
                            const ProtobufCMessageDescriptor *descriptor) {
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    dkv_net_release_gil();
    dkv_client_call(client, method, timeout_ms, questions, (size_t)n);
    dkv_net_take_gil();
    PyObject *answers = NULL;
    if (!PyErr_Occurred()) {
        answers = answers_new(dkv_net_state_of(object), questions, n, descriptor);
    }
    dkv_net_client_leave(object);
    return answers;
}

/* For methods whose request has no fields. `args` are the nodes and the timeout. */
static PyObject *ask_nodes(PyObject *object, PyObject *args, const char *method,
                           const ProtobufCMessageDescriptor *descriptor) {
    PyObject *nodes;
    unsigned timeout_ms;
    if (!PyArg_ParseTuple(args, "O!I", &PyTuple_Type, &nodes, &timeout_ms)) return NULL;
    dkv_member_call *questions = questions_new(nodes);
    if (!questions) return NULL;
    Py_ssize_t n = PyTuple_Size(nodes);
    PyObject *answers = call_nodes(object, method, questions, n, timeout_ms, descriptor);
    questions_free(questions, n);
    return answers;
}

static PyObject *client_status(PyObject *object, PyObject *args) {
    return ask_nodes(object, args, "/dkv.v1.Admin/Status", &dkv__v1__status_reply__descriptor);
}

static PyObject *client_top(PyObject *object, PyObject *args) {
    return ask_nodes(object, args, "/dkv.v1.Admin/Top", &dkv__v1__top_reply__descriptor);
}

static PyObject *client_compact(PyObject *object, PyObject *args) {
    static const uint8_t begin[] = {0x08, 0x01}; /* CompactRequest{begin: true} */
    PyObject *nodes;
    unsigned timeout_ms;
    int begins;
    if (!PyArg_ParseTuple(args, "O!pI:compact", &PyTuple_Type, &nodes, &begins, &timeout_ms))
        return NULL;
    dkv_member_call *questions = questions_new(nodes);
    if (!questions) return NULL;
    Py_ssize_t n = PyTuple_Size(nodes);
    for (Py_ssize_t i = 0; begins && i < n; i++)
        questions[i].request = (dkv_slice){begin, sizeof begin};
    PyObject *answers = call_nodes(object, "/dkv.v1.Admin/Compact", questions, n, timeout_ms,
                                   &dkv__v1__compact_reply__descriptor);
    questions_free(questions, n);
    return answers;
}

/* Encodes the request of `question` into `bytes`, which has room for SHARES_REQUEST_MAX. Returns 0,
 * or -1 with an exception set. */
static int ask_shares(dkv_member_call *question, PyObject *first, int differ, uint8_t *bytes) {
    Dkv__V1__SharesRequest request;
    dkv__v1__shares_request__init(&request);
    request.first = PyLong_AsUnsignedLongLong(first);
    request.differ = differ != 0;
    if (PyErr_Occurred()) return -1;
    question->request = (dkv_slice){bytes, dkv__v1__shares_request__pack(&request, bytes)};
    return 0;
}

static PyObject *client_shares(PyObject *object, PyObject *args) {
    PyObject *nodes, *firsts, *answers = NULL;
    unsigned timeout_ms;
    int differ;
    if (!PyArg_ParseTuple(args, "O!O!pI:shares", &PyTuple_Type, &nodes, &PyTuple_Type, &firsts,
                          &differ, &timeout_ms)) {
        return NULL;
    }
    Py_ssize_t n = PyTuple_Size(nodes);
    dkv_member_call *questions = questions_new(nodes);
    if (!questions) return NULL;
    uint8_t *bytes = PyMem_Calloc((size_t)n + 1, SHARES_REQUEST_MAX);
    int failed = !bytes;
    if (failed) PyErr_NoMemory();
    for (Py_ssize_t i = 0; !failed && i < n; i++) {
        PyObject *first = PyTuple_GetItem(firsts, i); /* NULL with an exception set: too few */
        uint8_t *own = bytes + (size_t)i * SHARES_REQUEST_MAX;
        failed = !first || ask_shares(&questions[i], first, differ, own);
    }
    if (!failed) {
        answers = call_nodes(object, "/dkv.v1.Admin/Shares", questions, n, timeout_ms,
                             &dkv__v1__shares_reply__descriptor);
    }
    PyMem_Free(bytes);
    questions_free(questions, n);
    return answers;
}

/* Appends a request for the spans with these bounds: 64-bit integers in this machine's order. */
static int put_bounds(PyObject *bounds, dkv_buf *out) {
    Dkv__V1__SharesRequest request;
    dkv__v1__shares_request__init(&request);
    request.first = UINT64_MAX; /* an earlier release knows no spans, and need not answer much */
    request.n_bounds = (size_t)PyBytes_Size(bounds) / sizeof *request.bounds;
    request.bounds = PyMem_Calloc(request.n_bounds + 1, sizeof *request.bounds);
    if (!request.bounds) return DKV_ERR_NO_MEMORY;
    memcpy(request.bounds, PyBytes_AsString(bounds), request.n_bounds * sizeof *request.bounds);
    int err = dkv_buf_reserve(out, dkv__v1__shares_request__get_packed_size(&request));
    if (!err) out->len += dkv__v1__shares_request__pack(&request, out->data + out->len);
    PyMem_Free(request.bounds);
    return err;
}

static PyObject *client_spans(PyObject *object, PyObject *args) {
    PyObject *nodes, *bounds, *answers = NULL;
    unsigned timeout_ms;
    if (!PyArg_ParseTuple(args, "O!SI:spans", &PyTuple_Type, &nodes, &bounds, &timeout_ms)) {
        return NULL;
    }
    Py_ssize_t n = PyTuple_Size(nodes);
    dkv_member_call *questions = questions_new(nodes);
    if (!questions) return NULL;
    dkv_buf request = {0};
    if (put_bounds(bounds, &request)) {
        PyErr_NoMemory();
    } else {
        for (Py_ssize_t i = 0; i < n; i++) questions[i].request = dkv_buf_slice(&request);
        answers = call_nodes(object, "/dkv.v1.Admin/Shares", questions, n, timeout_ms,
                             &dkv__v1__shares_reply__descriptor);
    }
    dkv_buf_free(&request);
    questions_free(questions, n);
    return answers;
}

#define ACTIVITY_REQUEST_MAX (DKV_KEY_MAX + 16u) /* tags, a length and a uint64 */

/* As ask_shares. */
static int ask_activity(dkv_member_call *question, dkv_slice key, PyObject *last, uint8_t *bytes) {
    Dkv__V1__ActivityRequest request;
    dkv__v1__activity_request__init(&request);
    request.key = (ProtobufCBinaryData){key.len, (uint8_t *)key.data};
    request.last_notice = PyLong_AsUnsignedLongLong(last);
    if (PyErr_Occurred()) return -1;
    question->request = (dkv_slice){bytes, dkv__v1__activity_request__pack(&request, bytes)};
    return 0;
}

static PyObject *client_activity(PyObject *object, PyObject *args) {
    PyObject *nodes, *lasts, *key_object, *answers = NULL;
    unsigned timeout_ms;
    dkv_py_bytes key = {0};
    if (!PyArg_ParseTuple(args, "O!O!OI:activity", &PyTuple_Type, &nodes, &PyTuple_Type, &lasts,
                          &key_object, &timeout_ms) ||
        (key_object != Py_None &&
         dkv_py_key_get(&dkv_net_state_of(object)->errors, key_object, &key))) {
        return NULL;
    }
    Py_ssize_t n = PyTuple_Size(nodes);
    dkv_member_call *questions = questions_new(nodes);
    uint8_t *bytes = questions ? PyMem_Calloc((size_t)n + 1, ACTIVITY_REQUEST_MAX) : NULL;
    if (questions && !bytes) PyErr_NoMemory();
    for (Py_ssize_t i = 0; bytes && !PyErr_Occurred() && i < n; i++) {
        PyObject *last = PyTuple_GetItem(lasts, i); /* NULL with an exception set: too few */
        if (last)
            ask_activity(&questions[i], key.slice, last, bytes + (size_t)i * ACTIVITY_REQUEST_MAX);
    }
    if (bytes && !PyErr_Occurred()) {
        answers = call_nodes(object, "/dkv.v1.Admin/Activity", questions, n, timeout_ms,
                             &dkv__v1__activity_reply__descriptor);
    }
    PyMem_Free(bytes);
    if (questions) questions_free(questions, n);
    dkv_py_bytes_release(&key);
    return answers;
}

static PyObject *client_declare_lost(PyObject *object, PyObject *args) {
    const dkv_net_state *state = dkv_net_state_of(object);
    PyObject *nodes;
    const char *lost;
    unsigned timeout_ms;
    uint8_t bytes[DKV_NAME_MAX + 4]; /* tag and length take 3 at most */
    if (!PyArg_ParseTuple(args, "O!sI:declare_lost", &PyTuple_Type, &nodes, &lost, &timeout_ms)) {
        return NULL;
    }
    if (strlen(lost) > DKV_NAME_MAX) {
        dkv_py_raise(&state->errors, DKV_ERR_INVALID, "the id of the node is too long");
        return NULL;
    }
    Dkv__V1__DeclareLostRequest request;
    dkv__v1__declare_lost_request__init(&request);
    request.node_id = (char *)lost;
    dkv_slice packed = {bytes, dkv__v1__declare_lost_request__pack(&request, bytes)};
    Py_ssize_t n = PyTuple_Size(nodes);
    dkv_member_call *questions = questions_new(nodes);
    if (!questions) return NULL;
    for (Py_ssize_t i = 0; i < n; i++) questions[i].request = packed;
    PyObject *answers = call_nodes(object, "/dkv.v1.Admin/DeclareLost", questions, n, timeout_ms,
                                   &dkv__v1__declare_lost_reply__descriptor);
    questions_free(questions, n);
    return answers;
}

/* What a list contains. */
typedef enum list_form {
    LIST_KEYS,    /* bytes */
    LIST_PAIRS,   /* (key, value) */
    LIST_RECORDS, /* (key, value, version, expires_ms) */
    LIST_TYPED,   /* (key, value, version, expires_ms, type); only this one allows collections */
    LIST_TYPES,   /* (key, type) */
    LIST_SIZES,   /* (key, type, size, items, ttl_ms) */
    LIST_ONE,     /* (key, value, version, expires_ms, type, items), only for the first token */
} list_form;

static PyObject *bytes_new(ProtobufCBinaryData from) {
    return PyBytes_FromStringAndSize((const char *)from.data, (Py_ssize_t)from.len);
}

static PyObject *listed_new(const dkv_net_state *state, const Dkv__V1__ListedKey *from,
                            list_form form) {
    PyObject *key = bytes_new(from->key), *value = NULL, *version = NULL, *item = NULL;
    if (!key || form == LIST_KEYS) return key;
    if (form == LIST_TYPES) return Py_BuildValue("(Ni)", key, (int)from->type);
    unsigned long long size = from->size, items = from->items, ttl_ms = from->ttl_ms;
    if (form == LIST_SIZES)
        return Py_BuildValue("(NiKKK)", key, (int)from->type, size, items, ttl_ms);
    value = bytes_new(from->value);
    if (value && form == LIST_PAIRS) item = PyTuple_Pack(2, key, value);
    if (value && form != LIST_PAIRS && !from->version) {
        dkv_py_raise(&state->errors, DKV_ERR_PROTOCOL, "the node sent a record without a version");
    } else if (value && form != LIST_PAIRS) {
        version =
            dkv_net_version_new(state, (dkv_version){from->version->hlc, from->version->origin});
        unsigned long long expires_ms = from->expires_ms;
        const char *format = form == LIST_ONE     ? "(OOOKiK)"
                             : form == LIST_TYPED ? "(OOOKi)"
                                                  : "(OOOK)";
        if (version)
            item = Py_BuildValue(format, key, value, version, expires_ms, (int)from->type, items);
    }
    Py_DECREF(key);
    Py_XDECREF(value);
    Py_XDECREF(version);
    return item;
}

/* Converts a ListKeysReply to (keys, token, tag, last, gaps). */
static PyObject *page_new(const dkv_net_state *state, dkv_slice bytes, list_form form) {
    Dkv__V1__ListKeysReply *reply = dkv__v1__list_keys_reply__unpack(NULL, bytes.len, bytes.data);
    if (!reply) {
        return dkv_py_raise(&state->errors, DKV_ERR_PROTOCOL, "the node sent a malformed reply");
    }
    PyObject *page = NULL, *keys = PyList_New((Py_ssize_t)reply->n_keys);
    for (size_t i = 0; keys && i < reply->n_keys; i++) {
        PyObject *key = listed_new(state, reply->keys[i], form);
        if (!key || PyList_SetItem(keys, (Py_ssize_t)i, key)) Py_CLEAR(keys);
    }
    if (keys) {
        page = Py_BuildValue("(NKKNy#)", keys, (unsigned long long)reply->token,
                             (unsigned long long)reply->tag, PyBool_FromLong(reply->last),
                             reply->n_gaps ? (const char *)reply->gaps : "",
                             (Py_ssize_t)(reply->n_gaps / 2 * 2 * sizeof *reply->gaps));
    }
    dkv__v1__list_keys_reply__free_unpacked(reply, NULL);
    return page;
}

static PyObject *client_list_keys(PyObject *object, PyObject *args) {
    const dkv_net_state *state = dkv_net_state_of(object);
    client_object *self = (client_object *)object;
    dkv_member_call question = {0};
    unsigned long long token, tag;
    Py_buffer prefix;
    unsigned form, timeout_ms;
    int with_gaps = 0, if_current = 0;
    PyObject *number = NULL;
    uint8_t database = self->database;
    if (!PyArg_ParseTuple(args, "sKKy*II|Opp:list_keys", &question.node, &token, &tag, &prefix,
                          &form, &timeout_ms, &number, &with_gaps, &if_current)) {
        return NULL;
    }
    if (dkv_py_database_get(&state->errors, number, &database)) {
        PyBuffer_Release(&prefix);
        return NULL;
    }
    Dkv__V1__ListKeysRequest request;
    dkv__v1__list_keys_request__init(&request);
    request.database = database;
    request.token = token;
    request.tag = tag;
    request.prefix = (ProtobufCBinaryData){(size_t)prefix.len, prefix.buf};
    request.with_values = form != LIST_KEYS && form != LIST_TYPES && form != LIST_SIZES;
    request.any_type = request.any_size = form == LIST_TYPED || form == LIST_ONE;
    request.with_sizes = form == LIST_SIZES || form == LIST_ONE;
    request.one_token = form == LIST_ONE;
    request.with_gaps = with_gaps;
    request.if_current = if_current;
    PyObject *page = NULL;
    uint8_t *bytes = PyMem_Malloc(dkv__v1__list_keys_request__get_packed_size(&request) + 1);
    if (!bytes) {
        PyErr_NoMemory();
    } else if (dkv_net_client_enter(object)) {
        question.request = (dkv_slice){bytes, dkv__v1__list_keys_request__pack(&request, bytes)};
        dkv_net_release_gil();
        dkv_client_call(self->client, dkv_wire_list_method(database), timeout_ms, &question, 1);
        dkv_net_take_gil();
        dkv_net_client_leave(object);
        if (PyErr_Occurred()) {
            page = NULL;
        } else if (question.err) {
            dkv_net_raise_for(state, &question);
        } else {
            page = page_new(state, dkv_buf_slice(&question.reply), (list_form)form);
        }
    }
    dkv_buf_free(&question.reply);
    PyMem_Free(bytes);
    PyBuffer_Release(&prefix);
    return page;
}

/* ---- the type ------------------------------------------------------------------------------- */

static PyMethodDef client_methods[] = {
    {"get", client_get, METH_VARARGS,
     "get($self, key, level, timeout_ms, /)\n--\n\nReturns bytes."},
    {"get_versioned", client_get_versioned, METH_VARARGS,
     "get_versioned($self, key, level, timeout_ms, /)\n--\n\nReturns GetResult."},
    {"get_record", client_get_record, METH_VARARGS,
     "get_record($self, key, level, timeout_ms, /)\n--\n\nReturns (value, version, expires_ms, "
     "type). A collection is returned as it is stored."},
    {"transaction", client_transaction, METH_VARARGS, DKV_NET_TRANSACTION_DOC},
    {"command", client_command, METH_VARARGS,
     "command($self, key, commands, level, timeout_ms, options=..., /)\n--\n\nRuns the commands "
     "atomically, and returns a list with their answers. That of a failed command is an Error. "
     "With options, a pair of awaits_all and a watch, it returns the answers and a watch."},
    {"cluster_command", client_cluster_command, METH_VARARGS,
     "cluster_command($self, key, commands, level, timeout_ms, /)\n--\n\nThe same for the "
     "cluster's settings or libraries."},
    {"put", client_put, METH_VARARGS,
     "put($self, key, value, level, timeout_ms, ttl_ms, /)\n--\n\nReturns PutResult."},
    {"ttl", client_ttl, METH_VARARGS,
     "ttl($self, key, level, timeout_ms, /)\n--\n\nReturns a number of seconds, or None."},
    {"delete", client_delete, METH_VARARGS,
     "delete($self, key, level, timeout_ms, /)\n--\n\nReturns PutResult."},
    {"write", client_write, METH_VARARGS,
     "write($self, op, key, value, condition, level, timeout_ms, /)\n--\n\nReturns PutResult, or "
     "the number after an increment. `condition` is a dkv.updates.Condition."},
    {"get_many", client_get_many, METH_VARARGS,
     "get_many($self, keys, level, timeout_ms, /)\n--\n\nReturns a list of bytes, None or Error."},
    {"put_many", client_put_many, METH_VARARGS,
     "put_many($self, keys, values, level, timeout_ms, ttls_ms, /)\n--\n\nReturns a list of "
     "PutResult or "
     "Error."},
    {"copy_many", client_copy_many, METH_VARARGS,
     "copy_many($self, keys, values, versions, level, timeout_ms, database=None, /)\n--\n\nThe "
     "versions are "
     "tuples (hlc, origin, expires_ms[, type]). Returns a list of bool or Error: whether the copy "
     "is now "
     "the newest write of its key. Without a version, the result is a PutResult."},
    {"delete_many", client_delete_many, METH_VARARGS,
     "delete_many($self, keys, level, timeout_ms, /)\n--\n\nReturns a list of PutResult or Error."},
    {"map", dkv_net_client_map, METH_NOARGS,
     "map($self, /)\n--\n\nReturns (cluster, epoch, replication, members, step of the running "
     "change, members that come, members that go, cluster id)."},
    {"update", dkv_net_client_update, METH_VARARGS,
     "update($self, node, timeout_ms, /)\n--\n\nFetches the cluster map from `node`."},
    {"epoch", client_epoch, METH_NOARGS,
     "epoch($self, /)\n--\n\nReturns the latest epoch that an answer has mentioned."},
    {"has_users", client_has_users, METH_NOARGS,
     "has_users($self, /)\n--\n\nReturns whether the node that told the map had users."},
    {"last_seen", client_last_seen, METH_NOARGS,
     "last_seen($self, /)\n--\n\nReturns the newest version that this client has seen."},
    {"stats", client_stats, METH_NOARGS,
     "stats($self, /)\n--\n\nReturns (reads, hedged, passed_over)."},
    {"keep_connections", client_keep_connections, METH_NOARGS,
     "keep_connections($self, /)\n--\n\nLets calls to nodes use their connections again."},
    {"cut", client_cut, METH_VARARGS,
     "cut($self, requests, answers, /)\n--\n\nHolds back the requests to some nodes, and the "
     "answers of some. Both have the form \" n1 n2 \"."},
    {"snapshot", dkv_net_client_snapshot, METH_VARARGS,
     "snapshot($self, nodes, action, handle, database, key, token, tag, with_values, timeout_ms, "
     "/)\n--\n\nReturns a list of (keys, token, tag, last, handle) or Error."},
    {"list_keys", client_list_keys, METH_VARARGS,
     "list_keys($self, node, token, tag, prefix, form, timeout_ms, database=None, "
     "with_gaps=False, if_current=False, /)\n--\n\nReturns (keys, token, tag, last, gaps)."},
    {"status", client_status, METH_VARARGS,
     "status($self, nodes, timeout_ms, /)\n--\n\nReturns a list of dict or Error."},
    {"shares", client_shares, METH_VARARGS,
     "shares($self, nodes, firsts, differ, timeout_ms, /)\n--\n\nReturns a list of dict or Error."},
    {"spans", client_spans, METH_VARARGS,
     "spans($self, nodes, bounds, timeout_ms, /)\n--\n\nReturns a list of dict or Error."},
    {"top", client_top, METH_VARARGS,
     "top($self, nodes, timeout_ms, /)\n--\n\nReturns a list of dict or Error."},
    {"compact", client_compact, METH_VARARGS,
     "compact($self, nodes, begin, timeout_ms, /)\n--\n\nReturns a list of dict or Error."},
    {"activity", client_activity, METH_VARARGS,
     "activity($self, nodes, last_notices, key, timeout_ms, /)\n--\n\nReturns a list of dict or "
     "Error."},
    {"change", dkv_net_client_change, METH_VARARGS,
     "change($self, node, epoch, replication, members, lost, timeout_ms, /)\n--\n\nAsks `node` to "
     "change the cluster."},
    {"lose", dkv_net_client_lose, METH_VARARGS,
     "lose($self, node, lost, timeout_ms, /)\n--\n\nAsks `node` to let the running change go on "
     "without the node `lost`."},
    {"recover", dkv_net_client_recover, METH_VARARGS,
     "recover($self, node, epoch, lost, timeout_ms, /)\n--\n\nAsks `node` to go on without the "
     "nodes in the tuple `lost`."},
    {"cancel_change", dkv_net_client_cancel_change, METH_VARARGS,
     "cancel_change($self, node, timeout_ms, /)\n--\n\nAsks `node` to turn a change around."},
    {"upgrade", dkv_net_client_upgrade, METH_VARARGS,
     "upgrade($self, node, cancels, timeout_ms, /)\n--\n\n"
     "Asks `node` to finish or cancel an upgrade."},
    {"declare_lost", client_declare_lost, METH_VARARGS,
     "declare_lost($self, nodes, lost, timeout_ms, /)\n--\n\nReturns a list of dict or Error."},
    {"close", client_close, METH_NOARGS,
     "close($self, /)\n--\n\nCloses the client and ends its running calls in all threads."},
    {0},
};

static PyType_Slot client_slots[] = {
    {Py_tp_doc,
     "Client(seeds, timeout_ms, hedge_ms, tls, login, database=0)\n--\n\nSee dkv.Client."},
    {Py_tp_new, client_new},
    {Py_tp_dealloc, client_dealloc},
    {Py_tp_methods, client_methods},
    {0, NULL},
};

static PyType_Spec client_spec = {
    .name = "dkv._net.Client",
    .basicsize = sizeof(client_object),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = client_slots,
};

int dkv_net_client_exec(PyObject *module) {
    PyObject *type = PyType_FromModuleAndSpec(module, &client_spec, NULL);
    if (!type) return -1;
    dkv_net_state *state = PyModule_GetState(module);
    state->client_type = type;
    return PyModule_AddType(module, (PyTypeObject *)type);
}
