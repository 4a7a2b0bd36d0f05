/* dkv._net.Node runs a node inside a Python process. The node has its own thread, which never calls
 * Python. Its latest notices are kept in a bounded buffer until Python reads them. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/err.h"
#include "py/args.h"
#include "py/net_module.h"
#include "rpc/thread.h"
#include "server/server.h"

#define SIGNAL_CHECK_MS 200 /* between two checks for signals */
#define LOG_LINES 256u
#define LOG_TEXT 240u /* longest text that is kept, with the NUL */

typedef struct log_line {
    dkv_log_level level;
    char text[LOG_TEXT];
} log_line;

typedef enum phase { OPENING, SERVES, ENDED } phase;

/* The node. Both its thread and the Python object have a reference, so that a caller that stops
 * waiting can leave the node to the thread. `mutex` guards the fields below it. */
typedef struct embedded {
    const dkv_grpc_library *grpc;
    pthread_t thread;
    dkv_host_options options; /* `map` and the texts are copies */
    pthread_mutex_t mutex;
    pthread_cond_t changed; /* signals a new `phase`; uses the monotonic clock */
    unsigned refs;
    phase phase;
    bool stop_requested;
    dkv_host *host;           /* not NULL: dkv_host_stop can be called */
    uint16_t port;            /* set in phase SERVES and later */
    int err;                  /* why the node could not start, or why it has ended */
    char why[DKV_DETAIL_MAX]; /* the same as a sentence */
    size_t logged;            /* number of notices so far; the last LOG_LINES of them are kept */
    log_line log_lines[LOG_LINES]; /* notice i is at index i % LOG_LINES */
} embedded;

typedef struct node_object {
    PyObject_HEAD embedded *node;
    bool joined; /* there is no thread to join; guarded by the GIL */
    pid_t pid;
} node_object;

/* ---- the log -------------------------------------------------------------------------------- */

static void on_log(void *user, const dkv_notice *notice) {
    embedded *e = user;
    pthread_mutex_lock(&e->mutex);
    log_line *line = &e->log_lines[e->logged++ % LOG_LINES];
    line->level = notice->level;
    snprintf(line->text, sizeof line->text, "%s", notice->text);
    pthread_mutex_unlock(&e->mutex);
}

static const char *level_name(dkv_log_level level) {
    switch (level) {
    case DKV_LOG_ERROR: return "error";
    case DKV_LOG_WARN: return "warning";
    case DKV_LOG_INFO: return "info";
    case DKV_LOG_DEBUG: return "debug";
    }
    return "?";
}

/* Copies the stored notices, oldest first, and returns their number. Python objects are created
 * later, without the lock, because creating them can run arbitrary code. */
static size_t copy_log(embedded *e, log_line lines[LOG_LINES]) {
    pthread_mutex_lock(&e->mutex);
    size_t n = e->logged < LOG_LINES ? e->logged : LOG_LINES;
    for (size_t i = 0; i < n; i++) {
        lines[i] = e->log_lines[(e->logged - n + i) % LOG_LINES];
    }
    pthread_mutex_unlock(&e->mutex);
    return n;
}

static PyObject *node_logs(PyObject *object, PyObject *unused) {
    (void)unused;
    log_line *lines = PyMem_Malloc(LOG_LINES * sizeof *lines);
    if (!lines) return PyErr_NoMemory();
    size_t n = copy_log(((node_object *)object)->node, lines);
    PyObject *list = PyList_New(0);
    for (size_t i = 0; list && i < n; i++) {
        const log_line *line = &lines[i];
        PyObject *text =
            PyUnicode_DecodeUTF8(line->text, (Py_ssize_t)strlen(line->text), "replace");
        PyObject *pair = text ? Py_BuildValue("(sN)", level_name(line->level), text) : NULL;
        if (!pair || PyList_Append(list, pair)) Py_CLEAR(list);
        Py_XDECREF(pair);
    }
    PyMem_Free(lines);
    return list;
}

/* ---- the node ------------------------------------------------------------------------------- */

static void embedded_free(embedded *e) {
    dkv_cluster_map_del((dkv_cluster_map *)e->options.map);
    free((char *)e->options.id);
    free((char *)e->options.data_dir);
    free((char *)e->options.listen);
    pthread_cond_destroy(&e->changed);
    pthread_mutex_destroy(&e->mutex);
    free(e);
}

/* Copies `options` and everything that they point to. Takes `map` in any case. NULL: no memory. */
static embedded *embedded_new(const dkv_host_options *options, dkv_cluster_map *map) {
    embedded *e = calloc(1, sizeof *e);
    if (!e) {
        dkv_cluster_map_del(map);
        return NULL;
    }
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_mutex_init(&e->mutex, NULL);
    pthread_cond_init(&e->changed, &monotonic);
    pthread_condattr_destroy(&monotonic);
    e->refs = 1;
    e->options = *options;
    e->options.map = map;
    e->options.id = strdup(options->id);
    e->options.data_dir = strdup(options->data_dir);
    e->options.listen = options->listen ? strdup(options->listen) : NULL;
    e->options.log = on_log;
    e->options.log_user = e;
    if (e->options.id && e->options.data_dir && (e->options.listen || !options->listen)) return e;
    embedded_free(e);
    return NULL;
}

static void embedded_release(embedded *e) {
    pthread_mutex_lock(&e->mutex);
    bool last = --e->refs == 0;
    pthread_mutex_unlock(&e->mutex);
    if (last) embedded_free(e);
}

/* Sets the phase. `host` can be stopped from now on; NULL: nothing to stop. */
static void enter_phase(embedded *e, phase next, dkv_host *host) {
    pthread_mutex_lock(&e->mutex);
    e->phase = next;
    e->host = host;
    if (host && e->stop_requested) e->grpc->host_stop(host);
    pthread_cond_broadcast(&e->changed);
    pthread_mutex_unlock(&e->mutex);
}

static void run_host(embedded *e, dkv_host *host) {
    e->port = e->grpc->host_port(host);
    enter_phase(e, SERVES, host);
    e->err = e->grpc->host_run(host);
    enter_phase(e, SERVES, NULL);
    if (e->err && e->logged) {
        snprintf(e->why, sizeof e->why, "%s", e->log_lines[(e->logged - 1) % LOG_LINES].text);
    }
    e->grpc->host_del(host);
}

static void *run(void *user) {
    embedded *e = user;
    dkv_host *host;
    e->err = e->grpc->host_new(&e->options, &host, e->why);
    if (!e->err) run_host(e, host);
    enter_phase(e, ENDED, NULL);
    embedded_release(e);
    return NULL;
}

static void ask_to_stop(embedded *e) {
    pthread_mutex_lock(&e->mutex);
    e->stop_requested = true;
    if (e->host) e->grpc->host_stop(e->host);
    pthread_mutex_unlock(&e->mutex);
}

/* ---- waiting for it ------------------------------------------------------------------------- */

/* Waits for less than a second. Returns true if the phase `awaited` is reached. */
static bool wait_ms(embedded *e, phase awaited, long ms) {
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_nsec += ms * 1000000;
    until.tv_sec += until.tv_nsec / 1000000000;
    until.tv_nsec %= 1000000000;
    pthread_mutex_lock(&e->mutex);
    while (e->phase < awaited && !pthread_cond_timedwait(&e->changed, &e->mutex, &until)) {
        /* Woken for another phase. */
    }
    bool reached = e->phase >= awaited;
    pthread_mutex_unlock(&e->mutex);
    return reached;
}

/* Returns 0, or -1 with an exception set by a signal. */
static int await_phase(embedded *e, phase awaited) {
    bool reached = false;
    while (!reached) {
        Py_BEGIN_ALLOW_THREADS;
        reached = wait_ms(e, awaited, SIGNAL_CHECK_MS);
        Py_END_ALLOW_THREADS;
        if (!reached && PyErr_CheckSignals()) return -1;
    }
    return 0;
}

static void join(node_object *self) {
    if (self->joined) return;
    self->joined = true;
    Py_BEGIN_ALLOW_THREADS;
    pthread_join(self->node->thread, NULL);
    Py_END_ALLOW_THREADS;
}

/* If the node has failed, raises the reason. Otherwise returns None. */
static PyObject *raise_failure(node_object *self) {
    embedded *e = self->node;
    if (!e->err) Py_RETURN_NONE;
    return dkv_py_raise(&dkv_net_state_of((PyObject *)self)->errors, e->err, e->why);
}

static PyObject *node_stop(PyObject *object, PyObject *unused) {
    (void)unused;
    node_object *self = (node_object *)object;
    if (self->joined || self->pid != getpid()) Py_RETURN_NONE;
    ask_to_stop(self->node);
    if (await_phase(self->node, ENDED)) return NULL; /* the node continues to stop */
    if (self->joined) Py_RETURN_NONE;                /* another thread has joined it */
    join(self);
    return raise_failure(self);
}

/* Starts the thread and waits until the node serves requests. Returns 0, or -1 with an exception
 * set. */
static int start(node_object *self) {
    embedded *e = self->node;
    e->refs++;
    if (!dkv_thread_start(&e->thread, run, e)) {
        e->refs--;
        dkv_py_raise(&dkv_net_state_of((PyObject *)self)->errors, DKV_ERR_NO_MEMORY, NULL);
        return -1;
    }
    self->joined = false;
    if (await_phase(e, SERVES)) {
        ask_to_stop(e);
        self->joined = true; /* no thread joins it: it ends as soon as it has opened its data */
        pthread_detach(e->thread);
        return -1;
    }
    if (!wait_ms(e, ENDED, 0)) return 0;
    join(self);
    Py_XDECREF(raise_failure(self));
    return PyErr_Occurred() ? -1 : 0;
}

/* ---- the type ------------------------------------------------------------------------------- */

static PyObject *node_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"id",          "data",    "cluster", "cluster_id",
                            "replication", "members", "listen",  "insecure",
                            "durability",  "limits",  NULL};
    const char *id, *data, *cluster, *listen;
    PyObject *replication, *members;
    int insecure, durability, io_threads; /* the last is −1 for the default */
    unsigned interval_ms, requests, segment;
    unsigned long long cluster_id, request, received, unsynced, cache, index, heavy, pipeline,
        client, subscriber, tracking, scrub, repair;
    if (!PyArg_ParseTupleAndKeywords(
            args, keywords, "sssKOOzp(iI)(IKKKKKKKKKKIKKi):Node", names, &id, &data, &cluster,
            &cluster_id, &replication, &members, &listen, &insecure, &durability, &interval_ms,
            &requests, &request, &received, &unsynced, &cache, &index, &heavy, &pipeline, &client,
            &subscriber, &tracking, &segment, &scrub, &repair, &io_threads)) {
        return NULL;
    }
    const dkv_net_state *state = PyType_GetModuleState(type);
    dkv_cluster_map *map;
    const dkv_grpc_library *grpc;
    char why[DKV_DETAIL_MAX] = "";
    if (dkv_net_is_forked(state)) return NULL;
    if (dkv_net_grpc(&grpc, why)) return dkv_py_raise(&state->errors, DKV_ERR_INTERNAL, why);
    if (dkv_py_map_new(&state->errors, cluster, replication, members, &map)) return NULL;
    map->cluster_id = cluster_id;
    dkv_host_options options = {
        .id = id,
        .listen = listen,
        .data_dir = data,
        .insecure = insecure != 0,
        .limits = {.requests = requests,
                   .segment_bytes = segment,
                   .request_bytes = request,
                   .received_bytes = received,
                   .unsynced_bytes = unsynced,
                   .cache_bytes = cache,
                   .index_bytes = index,
                   .heavy_bytes = heavy,
                   .pipeline_bytes = pipeline,
                   .client_bytes = client,
                   .subscriber_bytes = subscriber,
                   .tracking_bytes = tracking,
                   .scrub_bytes_per_s = scrub,
                   .repair_bytes_per_s = repair,
                   .has_io_threads = io_threads >= 0,
                   .io_threads = io_threads >= 0 ? (uint32_t)io_threads : 0},
        .durability = (dkv_durability)durability,
        .interval_ms = interval_ms,
    };
    embedded *node = embedded_new(&options, map);
    if (!node) return PyErr_NoMemory();
    node->grpc = grpc;
    node_object *self = PyObject_New(node_object, type);
    if (!self) {
        embedded_release(node);
        return NULL;
    }
    self->node = node;
    self->joined = true;
    self->pid = getpid();
    if (start(self)) Py_CLEAR(self);
    return (PyObject *)self;
}

static void node_dealloc(PyObject *object) {
    node_object *self = (node_object *)object;
    PyTypeObject *type = Py_TYPE(object);
    if (self->pid == getpid()) {
        if (!self->joined) ask_to_stop(self->node);
        join(self);
        embedded_release(self->node);
    }
    PyObject_Free(self);
    Py_DECREF(type);
}

static PyObject *node_get_port(PyObject *object, void *closure) {
    (void)closure;
    return PyLong_FromUnsignedLong(((node_object *)object)->node->port);
}

static PyObject *node_get_running(PyObject *object, void *closure) {
    (void)closure;
    embedded *e = ((node_object *)object)->node;
    pthread_mutex_lock(&e->mutex);
    bool running = e->host != NULL;
    pthread_mutex_unlock(&e->mutex);
    return PyBool_FromLong(running);
}

static PyMethodDef node_methods[] = {
    {"stop", node_stop, METH_NOARGS,
     "stop($self, /)\n--\n\nStops the node gracefully. If the node has failed, raises the reason."},
    {"logs", node_logs, METH_NOARGS,
     "logs($self, /)\n--\n\nReturns (level, text) of its latest notices."},
    {0},
};

static PyGetSetDef node_getters[] = {
    {"port", node_get_port, NULL, "The port that the node listens on.", NULL},
    {"running", node_get_running, NULL, "Whether the node is running.", NULL},
    {0},
};

static PyType_Slot node_slots[] = {
    {Py_tp_doc,
     "Node(id, data, cluster, cluster_id, replication, members, listen, insecure, durability, "
     "limits)\n--\n\n"
     "See dkv.Node."},
    {Py_tp_new, node_new},
    {Py_tp_dealloc, node_dealloc},
    {Py_tp_methods, node_methods},
    {Py_tp_getset, node_getters},
    {0, NULL},
};

static PyType_Spec node_spec = {
    .name = "dkv._net.Node",
    .basicsize = sizeof(node_object),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = node_slots,
};

int dkv_net_node_exec(PyObject *module) {
    PyObject *type = PyType_FromModuleAndSpec(module, &node_spec, NULL);
    if (!type) return -1;
    int failed = PyModule_AddType(module, (PyTypeObject *)type);
    Py_DECREF(type);
    return failed;
}
