/* dkv._net.Load wraps a dkv_bench. It uses a dkv._net.Client as long as it exists. One thread at a
 * time may use it. Each call is short, so that Python can check signals and the time between
 * calls. */
#include "base/err.h"
#include "client/bench.h"
#include "py/net_module.h"

typedef struct load_object {
    PyObject_HEAD PyObject *client;
    dkv_bench *bench;
    bool busy;      /* a call is running; guarded by the GIL */
    unsigned forks; /* dkv_client_forks of its process */
} load_object;

/* ---- lifecycle ------------------------------------------------------------------------------ */

static PyObject *load_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"client",     "keys",    "size",      "outstanding", "blocking",
                            "read_share", "zipfian", "if_absent", "missing",     "transfer",
                            "seed",       "write",   "read",      NULL};
    const dkv_net_state *state = PyType_GetModuleState(type);
    PyObject *client;
    unsigned long long keys, size, seed;
    unsigned outstanding;
    unsigned char write = 0, read = 0;
    int blocking, zipfian, if_absent, missing, transfer;
    dkv_bench_options options = {0};
    if (!PyArg_ParseTupleAndKeywords(args, keywords, "O!KKIpdppppK|bb:Load", names,
                                     state->client_type, &client, &keys, &size, &outstanding,
                                     &blocking, &options.read_share, &zipfian, &if_absent, &missing,
                                     &transfer, &seed, &write, &read)) {
        return NULL;
    }
    options.keys = keys;
    options.value_len = size;
    options.outstanding = outstanding;
    options.blocking = blocking != 0;
    options.zipfian = zipfian != 0;
    options.if_absent = if_absent != 0;
    options.missing = missing != 0;
    options.transfer = transfer != 0;
    options.write_level = (dkv_level)write;
    options.read_level = (dkv_level)read;
    options.seed = seed;
    options.database = ((dkv_net_client *)client)->database;
    dkv_client *entered = dkv_net_client_enter(client);
    if (!entered) return NULL;
    char why[DKV_DETAIL_MAX] = "";
    dkv_bench *bench;
    int err = dkv_bench_new(&options, entered, &bench, why);
    load_object *self = err ? NULL : PyObject_New(load_object, type);
    if (!self) {
        if (err) dkv_py_raise(&state->errors, err, why);
        if (!err) dkv_bench_del(bench);
        dkv_net_client_leave(client);
        return NULL;
    }
    self->client = Py_NewRef(client);
    self->bench = bench;
    self->busy = false;
    self->forks = dkv_client_forks();
    return (PyObject *)self;
}

static void load_dealloc(PyObject *object) {
    load_object *self = (load_object *)object;
    PyTypeObject *type = Py_TYPE(object);
    Py_BEGIN_ALLOW_THREADS;
    dkv_bench_del(self->bench);
    Py_END_ALLOW_THREADS;
    dkv_net_client_leave(self->client);
    Py_DECREF(self->client);
    PyObject_Free(self);
    Py_DECREF(type);
}

/* Marks the load as busy. Returns 0, or -1 with an exception set. */
static int enter(load_object *self) {
    const dkv_net_state *state = dkv_net_state_of((PyObject *)self);
    if (self->forks != dkv_client_forks()) {
        dkv_py_raise(&state->errors, DKV_ERR_PRECONDITION, "this load runs in the parent process");
        return -1;
    }
    if (self->busy) {
        dkv_py_raise(&state->errors, DKV_ERR_PRECONDITION, "another thread is using this load");
        return -1;
    }
    self->busy = true;
    return 0;
}

/* ---- methods -------------------------------------------------------------------------------- */

static PyObject *load_fill(PyObject *object, PyObject *args) {
    load_object *self = (load_object *)object;
    unsigned wait_ms;
    if (!PyArg_ParseTuple(args, "I:fill", &wait_ms) || enter(self)) return NULL;
    char why[DKV_DETAIL_MAX] = "";
    bool done = false;
    int err;
    Py_BEGIN_ALLOW_THREADS;
    err = dkv_bench_fill(self->bench, wait_ms, &done, why);
    Py_END_ALLOW_THREADS;
    self->busy = false;
    if (err) return dkv_py_raise(&dkv_net_state_of(object)->errors, err, why);
    return PyBool_FromLong(done);
}

static PyObject *load_run(PyObject *object, PyObject *args) {
    load_object *self = (load_object *)object;
    unsigned wait_ms;
    if (!PyArg_ParseTuple(args, "I:run", &wait_ms) || enter(self)) return NULL;
    Py_BEGIN_ALLOW_THREADS;
    dkv_bench_run(self->bench, wait_ms);
    Py_END_ALLOW_THREADS;
    self->busy = false;
    Py_RETURN_NONE;
}

static PyObject *load_drain(PyObject *object, PyObject *args) {
    load_object *self = (load_object *)object;
    unsigned wait_ms;
    if (!PyArg_ParseTuple(args, "I:drain", &wait_ms) || enter(self)) return NULL;
    bool done;
    Py_BEGIN_ALLOW_THREADS;
    done = dkv_bench_drain(self->bench, wait_ms);
    Py_END_ALLOW_THREADS;
    self->busy = false;
    return PyBool_FromLong(done);
}

static PyObject *load_reset(PyObject *object, PyObject *unused) {
    (void)unused;
    load_object *self = (load_object *)object;
    if (enter(self)) return NULL;
    dkv_bench_reset(self->bench);
    self->busy = false;
    Py_RETURN_NONE;
}

/* Sets dict[key] = value. Steals both references, which may be NULL after an error. */
static int enter_item(PyObject *dict, PyObject *key, PyObject *value) {
    int failed = key && value ? PyDict_SetItem(dict, key, value) : -1;
    Py_XDECREF(key);
    Py_XDECREF(value);
    return failed;
}

static PyObject *histogram_new(const dkv_histogram *histogram) {
    PyObject *dict = PyDict_New();
    for (size_t i = 0; dict && i < DKV_HISTOGRAM_BUCKETS; i++) {
        if (histogram->counts[i] == 0) continue;
        PyObject *value = PyLong_FromUnsignedLongLong(dkv_histogram_value(i));
        PyObject *count = PyLong_FromUnsignedLongLong(histogram->counts[i]);
        if (enter_item(dict, value, count)) Py_CLEAR(dict);
    }
    return dict;
}

static PyObject *errors_new(const uint64_t *errors) {
    PyObject *dict = PyDict_New();
    for (int i = 0; dict && i < (int)DKV_BENCH_ERRORS_MAX; i++) {
        if (errors[i] == 0) continue;
        PyObject *name = PyUnicode_FromString(dkv_err_name(-i));
        PyObject *count = PyLong_FromUnsignedLongLong(errors[i]);
        if (enter_item(dict, name, count)) Py_CLEAR(dict);
    }
    return dict;
}

static PyObject *load_result(PyObject *object, PyObject *unused) {
    (void)unused;
    load_object *self = (load_object *)object;
    if (enter(self)) return NULL;
    const dkv_bench_stats *stats = dkv_bench_result(self->bench);
    PyObject *result =
        Py_BuildValue("(KKNNNN)", (unsigned long long)stats->done, (unsigned long long)stats->wrong,
                      errors_new(stats->errors), histogram_new(&stats->reads_ns),
                      histogram_new(&stats->writes_ns), errors_new(stats->read_errors));
    self->busy = false;
    return result;
}

static PyObject *load_failures(PyObject *object, PyObject *unused) {
    (void)unused;
    load_object *self = (load_object *)object;
    if (enter(self)) return NULL;
    const dkv_bench_stats *stats = dkv_bench_result(self->bench);
    PyObject *result = Py_BuildValue("(NN)", histogram_new(&stats->failed_reads_ns),
                                     histogram_new(&stats->failed_writes_ns));
    self->busy = false;
    return result;
}

static PyObject *load_done(PyObject *object, PyObject *unused) {
    (void)unused;
    load_object *self = (load_object *)object;
    if (enter(self)) return NULL;
    uint64_t done = dkv_bench_result(self->bench)->done;
    self->busy = false;
    return PyLong_FromUnsignedLongLong(done);
}

/* ---- the type ------------------------------------------------------------------------------- */

static PyMethodDef load_methods[] = {
    {"fill", load_fill, METH_VARARGS,
     "fill($self, wait_ms, /)\n--\n\nContinues to write all keys; returns True when all are "
     "written."},
    {"run", load_run, METH_VARARGS, "run($self, wait_ms, /)\n--\n\nRuns the load for `wait_ms`."},
    {"drain", load_drain, METH_VARARGS,
     "drain($self, wait_ms, /)\n--\n\nStarts no more operations; returns True when all have "
     "ended."},
    {"reset", load_reset, METH_NOARGS, "reset($self, /)\n--\n\nResets the results."},
    {"done", load_done, METH_NOARGS,
     "done($self, /)\n--\n\nReturns the number of operations that have ended."},
    {"result", load_result, METH_NOARGS,
     "result($self, /)\n--\n\nReturns (done, wrong, errors by name, reads by nanoseconds, writes "
     "by nanoseconds, errors of reads by name)."},
    {"failures", load_failures, METH_NOARGS,
     "failures($self, /)\n--\n\nReturns the failed reads and writes, each by nanoseconds."},
    {0},
};

static PyType_Slot load_slots[] = {
    {Py_tp_doc,
     "Load(client, keys, size, outstanding, blocking, read_share, zipfian, if_absent, "
     "missing, transfer, seed, write=0, read=0)\n--\n"
     "\nSee dkv.bench."},
    {Py_tp_new, load_new},
    {Py_tp_dealloc, load_dealloc},
    {Py_tp_methods, load_methods},
    {0, NULL},
};

static PyType_Spec load_spec = {
    .name = "dkv._net.Load",
    .basicsize = sizeof(load_object),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = load_slots,
};

int dkv_net_bench_exec(PyObject *module) {
    PyObject *type = PyType_FromModuleAndSpec(module, &load_spec, NULL);
    if (!type) return -1;
    int failed = PyModule_AddType(module, (PyTypeObject *)type);
    Py_DECREF(type);
    return failed;
}
