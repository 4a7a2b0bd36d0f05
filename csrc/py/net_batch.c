/* Runs many operations in one call.
 *
 * They pass through a few sections of DKV_NET_SECTION operations each, which are filled in turn.
 * While the results of one section are converted to Python objects, the operations of the others
 * are in flight. So the buffers do not grow with the number of keys. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "py/args.h"
#include "py/net_module.h"
#include "rpc/clock.h"

#define READ_SECTIONS 2
#define WRITE_SECTIONS 9     /* all but one fill the largest window (client/window.h) */
#define SIGNAL_CHECK_MS 200u /* between two checks for signals */

typedef struct section {
    dkv_client_op *ops;
    dkv_py_bytes *pins; /* two for each operation: key and value */
    size_t n;           /* operations in flight */
    size_t first;       /* index of its first operation in the whole call */
} section;

typedef struct many {
    const dkv_net_state *state;
    dkv_client *client;
    const dkv_request *request; /* the fields that all requests share */
    dkv_net_lists lists;
    PyObject *results;
    size_t n;
    size_t n_sections;
    size_t next; /* the section that is free or was started first */
    int64_t began_ns;
    section sections[WRITE_SECTIONS];
} many;

/* ---- one section ---------------------------------------------------------------------------- */

static void section_release(section *s) {
    for (size_t i = 0; i < s->n; i++) {
        free(s->ops[i].value);
        dkv_py_bytes_release(&s->pins[2 * i]);
        dkv_py_bytes_release(&s->pins[2 * i + 1]);
    }
    s->n = 0;
}

/* Cancels the operations in flight and releases their memory. */
static void section_abandon(const many *m, section *s) {
    if (s->n == 0) return;
    Py_BEGIN_ALLOW_THREADS;
    dkv_client_abandon(m->client, s->ops, s->n);
    Py_END_ALLOW_THREADS;
    section_release(s);
}

static int add_op(const many *m, section *s, size_t index) {
    dkv_py_bytes *pins = &s->pins[2 * s->n];
    PyObject *key = PyList_GetItem(m->lists.keys, (Py_ssize_t)index);
    if (!key || dkv_py_bytes_get(&m->state->errors, key, "a key", &pins[0])) return -1;
    pins[1] = (dkv_py_bytes){0};
    if (m->lists.values) {
        PyObject *value = PyList_GetItem(m->lists.values, (Py_ssize_t)index);
        if (!value || dkv_py_bytes_get(&m->state->errors, value, "a value", &pins[1])) {
            dkv_py_bytes_release(&pins[0]);
            return -1;
        }
    }
    dkv_client_op *op = &s->ops[s->n++];
    *op = (dkv_client_op){.request = *m->request, .is_bulk = true, .call_ns = m->began_ns};
    op->request.key = pins[0].slice;
    op->request.value = pins[1].slice;
    if (dkv_net_ttl_get(m->lists.ttls, (Py_ssize_t)index, &op->request)) return -1;
    if (!m->lists.versions) return 0;
    unsigned long long hlc, origin, expires_ms;
    PyObject *version = PyList_GetItem(m->lists.versions, (Py_ssize_t)index);
    if (!version ||
        !PyArg_ParseTuple(version, "KKK|b", &hlc, &origin, &expires_ms, &op->request.type)) {
        return -1;
    }
    op->request.version = (dkv_version){hlc, origin};
    op->request.copies = !dkv_version_is_none(op->request.version);
    op->request.expires_ms = expires_ms;
    return 0;
}

/* Ends operations that were not started. */
static void section_refuse(section *s, int err, const char *why) {
    for (size_t i = 0; i < s->n; i++) {
        dkv_client_op *op = &s->ops[i];
        bool is_write = dkv_op_writes(op->request.op);
        op->done = true;
        op->err = err;
        op->outcome = is_write ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE;
        snprintf(op->detail, sizeof op->detail, "%s", why);
    }
}

static int section_start(const many *m, section *s, size_t first) {
    s->first = first;
    for (size_t i = first; i < m->n && i < first + DKV_NET_SECTION; i++) {
        if (add_op(m, s, i)) {
            section_release(s);
            return -1;
        }
    }
    int err;
    Py_BEGIN_ALLOW_THREADS;
    err = dkv_client_start(m->client, s->ops, s->n);
    Py_END_ALLOW_THREADS;
    if (err == DKV_ERR_PRECONDITION) { /* in another thread; those in flight get the same error */
        section_refuse(s, DKV_ERR_CANCELLED, "the client was closed");
    } else if (err) {
        section_release(s);
        dkv_py_raise(&m->state->errors, err, NULL);
        return -1;
    }
    return 0;
}

/* Waits for the section and stores its results in the list. */
static int section_finish(const many *m, section *s) {
    bool done = false;
    while (!done) {
        Py_BEGIN_ALLOW_THREADS;
        done = dkv_client_wait(m->client, s->ops, s->n, SIGNAL_CHECK_MS);
        Py_END_ALLOW_THREADS;
        if (!done && PyErr_CheckSignals()) return -1;
    }
    for (size_t i = 0; i < s->n; i++) {
        PyObject *result = dkv_net_outcome_new(m->state, &s->ops[i]);
        if (!result || PyList_SetItem(m->results, (Py_ssize_t)(s->first + i), result)) return -1;
    }
    section_release(s);
    return 0;
}

/* ---- all sections --------------------------------------------------------------------------- */

static int many_alloc(many *m) {
    size_t n = m->n < DKV_NET_SECTION ? m->n : DKV_NET_SECTION;
    size_t most = dkv_op_writes(m->request->op) ? WRITE_SECTIONS : READ_SECTIONS;
    do {
        section *s = &m->sections[m->n_sections++];
        s->ops = PyMem_Malloc((n + 1) * sizeof *s->ops);
        s->pins = PyMem_Malloc((n + 1) * 2 * sizeof *s->pins);
        if (!s->ops || !s->pins) {
            PyErr_NoMemory();
            return -1;
        }
    } while (m->n_sections < most && m->n_sections * DKV_NET_SECTION < m->n);
    m->results = PyList_New((Py_ssize_t)m->n);
    return m->results ? 0 : -1;
}

/* The latest comes first: cancelling an operation lets a later one start. */
static void many_abandon(many *m) {
    for (size_t i = m->n_sections; i-- > 0;)
        section_abandon(m, &m->sections[(m->next + i) % m->n_sections]);
}

static int many_run(many *m) {
    for (size_t first = 0; first < m->n; first += DKV_NET_SECTION) {
        section *s = &m->sections[m->next];
        if (s->n && section_finish(m, s)) return -1;
        if (section_start(m, s, first)) return -1;
        m->next = (m->next + 1) % m->n_sections;
    }
    for (size_t i = 0; i < m->n_sections; i++) {
        section *s = &m->sections[(m->next + i) % m->n_sections];
        if (s->n && section_finish(m, s)) return -1;
    }
    return 0;
}

PyObject *dkv_net_run_many(const dkv_net_state *state, dkv_client *client,
                           const dkv_request *request, dkv_net_lists lists) {
    many m = {.state = state, .client = client, .request = request, .lists = lists};
    m.n = (size_t)PyList_Size(lists.keys);
    if (dkv_py_check_all(&state->errors, lists.keys, "a key")) return NULL;
    if (lists.values && dkv_py_check_all(&state->errors, lists.values, "a value")) return NULL;
    m.began_ns = dkv_monotonic_ns();
    int failed = many_alloc(&m);
    if (!failed) failed = many_run(&m);
    many_abandon(&m);
    for (size_t i = 0; i < m.n_sections; i++) {
        PyMem_Free(m.sections[i].ops);
        PyMem_Free(m.sections[i].pins);
    }
    if (failed) Py_CLEAR(m.results);
    return m.results;
}
