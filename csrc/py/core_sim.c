/* dkv._core.World wraps a simulated world for Python. Nodes are given by index, times in
 * nanoseconds. The public class is in dkv/sim/world.py.
 *
 * The GIL is released while the world runs. Only one thread may use a world at a time; a second one
 * gets a RuntimeError. */
#define PY_SSIZE_T_CLEAN /* for the lengths of `y#` in Py_BuildValue */
#include "py/core_world.h"

#include <stdbool.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/plant.h"
#include "campaign/campaign.h"
#include "page/play.h"
#include "page/scene.h"
#include "py/args.h"
#include "ring/map_change.h"
#include "script/script.h"

#define RING_PARTS 1440u /* of the circle in a picture */

/* ---- creating a world ---- */

static PyObject *wrap(PyTypeObject *type, dkv_world *world) {
    world_object *self = PyObject_New(world_object, type);
    if (!self) {
        dkv_world_del(world);
        return NULL;
    }
    self->world = world;
    self->last_counts = NULL;
    self->busy = false;
    return (PyObject *)self;
}

static PyObject *world_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"replication", "members",       "seed",       "timing",  "net",
                            "disk_max_us", "segment_bytes", "durability", "in_sync", "trace",
                            NULL};
    PyObject *replication, *members;
    unsigned long long seed;
    int keep_trace, heavy_tail, durability, in_sync;
    dkv_world_options options = {0};
    dkv_timing *timing = &options.timing;
    dkv_net_options *net = &options.net;
    if (!PyArg_ParseTupleAndKeywords(
            args, keywords, "OOK(IIIIII)(IIpIIIIII)II(iI)pp:World", names, &replication, &members,
            &seed, &timing->attempt_ms, &timing->connect_ms, &timing->ping_ms, &timing->silence_ms,
            &timing->retry_ms, &timing->idle_ms, &net->latency.low_us, &net->latency.high_us,
            &heavy_tail, &net->slow_ppm, &net->connect_timeout_ms, &net->break_ppm, &net->drop_ppm,
            &net->duplicate_ppm, &net->reorder_ppm, &options.disk_max_us, &options.segment_bytes,
            &durability, &options.interval_ms, &in_sync, &keep_trace)) {
        return NULL;
    }
    const dkv_core_state *state = PyType_GetModuleState(type);
    dkv_cluster_map *map;
    if (dkv_py_map_new(&state->errors, "sim", replication, members, &map)) return NULL;
    options.seed = seed;
    options.map = map;
    options.keep_trace = keep_trace;
    net->latency.heavy_tail = heavy_tail;
    options.durability = (dkv_durability)durability;
    options.in_sync = in_sync;
    options.run_script = dkv_script_run;
    dkv_world *world;
    int err;
    Py_BEGIN_ALLOW_THREADS err = dkv_world_new(&options, &world);
    Py_END_ALLOW_THREADS dkv_cluster_map_del(map);
    return err ? dkv_py_raise(&state->errors, err, NULL) : wrap(type, world);
}

static void world_dealloc(PyObject *object) {
    PyTypeObject *type = Py_TYPE(object);
    dkv_world_del(((world_object *)object)->world);
    Py_XDECREF(((world_object *)object)->last_counts);
    PyObject_Free(object);
    Py_DECREF(type);
}

/* ---- running ---- */

/* Runs the world in parts and checks for signals between them. Returns 0, or -1 with an exception
 * set. */
static int run(world_object *self, int64_t end_ns, uint64_t op) {
    bool more = true;
    while (more) {
        self->busy = true;
        Py_BEGIN_ALLOW_THREADS;
        more = dkv_world_run_some(self->world, end_ns, op, PART_EVENTS);
        Py_END_ALLOW_THREADS;
        self->busy = false;
        if (PyErr_CheckSignals()) return -1;
    }
    return 0;
}

static PyObject *world_run_for(PyObject *object, PyObject *ns_object) {
    world_object *self = (world_object *)object;
    long long ns = PyLong_AsLongLong(ns_object);
    if (ns == -1 && PyErr_Occurred()) return NULL;
    if (!world_of(object)) return NULL;
    int64_t end_ns = dkv_world_now(self->world) + ns;
    if (run(self, end_ns, DKV_WORLD_NO_OP)) return NULL;
    return none_or_raise(object,
                         dkv_world_run_for(self->world, end_ns - dkv_world_now(self->world)));
}

static PyObject *world_wait(PyObject *object, PyObject *number) {
    world_object *self = (world_object *)object;
    uint64_t op;
    if (get_op(object, number, &op)) return NULL;
    if (run(self, INT64_MAX, op)) return NULL;
    return none_or_raise(object, dkv_world_run_until_done(self->world, op));
}

/* ---- operations ---- */

static PyObject *world_submit(PyObject *object, PyObject *args) {
    PyObject *key_object, *value_object;
    unsigned client;
    int via, op, level;
    unsigned long long hlc, origin;
    const char *id = NULL;
    Py_ssize_t id_len = 0;
    long long by = 0;
    dkv_request request = {0};
    if (!PyArg_ParseTuple(args, "IiiOOiIKK|y#L:submit", &client, &via, &op, &key_object,
                          &value_object, &level, &request.timeout_ms, &hlc, &origin, &id, &id_len,
                          &by)) {
        return NULL;
    }
    dkv_world *world = world_of(object);
    if (!world) return NULL;
    if (via < DKV_SIM_ANY || via >= map_of((world_object *)object)->n_members) {
        return dkv_py_raise_invalid(errors_of(object), "there is no node %d", via);
    }
    dkv_py_bytes key, value;
    if (dkv_py_bytes_get(errors_of(object), key_object, "a key", &key)) return NULL;
    if (dkv_py_bytes_get(errors_of(object), value_object, "a value", &value)) {
        dkv_py_bytes_release(&key);
        return NULL;
    }
    request.op = (dkv_op)op;
    request.level = (dkv_level)level;
    request.last_seen = (dkv_version){hlc, origin};
    request.key = key.slice;
    request.by = by;
    request.value = value.slice;
    request.transaction_id = (dkv_slice){(const uint8_t *)id, (size_t)id_len};
    char why[DKV_DETAIL_MAX];
    uint64_t number = 0;
    int err = dkv_request_check(&request, why);
    PyObject *result = NULL;
    if (err) {
        dkv_py_raise(errors_of(object), err, why);
    } else {
        err = dkv_world_submit(world, client, via, &request, &number);
        result =
            err ? dkv_py_raise(errors_of(object), err, NULL) : PyLong_FromUnsignedLongLong(number);
    }
    dkv_py_bytes_release(&key);
    dkv_py_bytes_release(&value);
    return result;
}

static PyObject *nodes_new(const dkv_sim_nodes *nodes) {
    PyObject *tuple = PyTuple_New(nodes->n);
    for (uint8_t i = 0; tuple && i < nodes->n; i++) {
        PyObject *index = PyLong_FromLong(nodes->nodes[i]);
        if (!index || PyTuple_SetItem(tuple, i, index)) Py_CLEAR(tuple);
    }
    return tuple;
}

static PyObject *version_new(dkv_version version) {
    if (dkv_version_is_none(version)) return Py_NewRef(Py_None);
    return Py_BuildValue("(KK)", (unsigned long long)version.hlc,
                         (unsigned long long)version.origin);
}

/* (error name or None, outcome, version, value, holding, missing, detail) */
static PyObject *result_new(const dkv_sim_result *result) {
    return Py_BuildValue("(ziNy#NNz)", result->err ? dkv_err_name(result->err) : NULL,
                         (int)result->outcome, version_new(result->version),
                         result->value.data ? (const char *)result->value.data : "",
                         (Py_ssize_t)result->value.len, nodes_new(&result->holding),
                         nodes_new(&result->missing), result->detail);
}

/* (client, via, op, key, value, level, condition, appends, by, total, invoked, answered, result) */
static PyObject *world_op(PyObject *object, PyObject *number) {
    uint64_t n;
    if (get_op(object, number, &n)) return NULL;
    const dkv_sim_op *op = dkv_world_op(((world_object *)object)->world, n);
    const dkv_request *request = &op->request;
    return Py_BuildValue("(Iiiy#y#iiiLLLLN)", (unsigned)op->client, op->via, (int)request->op,
                         (const char *)request->key.data, (Py_ssize_t)request->key.len,
                         request->value.data ? (const char *)request->value.data : "",
                         (Py_ssize_t)request->value.len, (int)request->level,
                         (int)request->condition, (int)request->appends, (long long)request->by,
                         (long long)op->result.number, (long long)op->invoked_ns,
                         (long long)op->answered_ns, result_new(&op->result));
}

/* ---- nodes ---- */

/* Defines a method that takes a node and calls the function dkv_world_<name>. */
#define NODE_METHOD(name)                                              \
    static PyObject *world_##name(PyObject *object, PyObject *index) { \
        uint16_t node;                                                 \
        if (get_node(object, index, &node)) return NULL;               \
        dkv_world_##name(((world_object *)object)->world, node);       \
        return Py_NewRef(Py_None);                                     \
    }

#define NODE_METHOD_ERR(name)                                                                  \
    static PyObject *world_##name(PyObject *object, PyObject *index) {                         \
        uint16_t node;                                                                         \
        if (get_node(object, index, &node)) return NULL;                                       \
        return none_or_raise(object, dkv_world_##name(((world_object *)object)->world, node)); \
    }

NODE_METHOD(kill)
NODE_METHOD(power_cut)
NODE_METHOD(pause)
NODE_METHOD(resume)
NODE_METHOD_ERR(start)
NODE_METHOD_ERR(stop)
NODE_METHOD_ERR(wipe)
NODE_METHOD_ERR(flip_bit)
NODE_METHOD_ERR(make_unreadable)
NODE_METHOD_ERR(lose_file)
NODE_METHOD_ERR(copy_disk)
NODE_METHOD_ERR(restore_disk)

static PyObject *world_declare_lost(PyObject *object, PyObject *args) {
    unsigned node, lost;
    if (!PyArg_ParseTuple(args, "II:declare_lost", &node, &lost) || check_node(object, node) ||
        check_node(object, lost)) {
        return NULL;
    }
    char why[DKV_DETAIL_MAX];
    int err = dkv_world_declare_lost(((world_object *)object)->world, (uint16_t)node,
                                     (uint16_t)lost, why);
    return err ? dkv_py_raise(errors_of(object), err, why) : Py_NewRef(Py_None);
}

static PyObject *world_skew(PyObject *object, PyObject *args) {
    unsigned node;
    long long ms;
    if (!PyArg_ParseTuple(args, "IL:skew", &node, &ms) || check_node(object, node)) return NULL;
    dkv_world_skew(((world_object *)object)->world, (uint16_t)node, ms);
    return Py_NewRef(Py_None);
}

static PyObject *world_capacity(PyObject *object, PyObject *args) {
    unsigned node;
    unsigned long long bytes;
    if (!PyArg_ParseTuple(args, "IK:capacity", &node, &bytes) || check_node(object, node)) {
        return NULL;
    }
    dkv_world_capacity(((world_object *)object)->world, (uint16_t)node, bytes);
    return Py_NewRef(Py_None);
}

static PyObject *world_fill_disk(PyObject *object, PyObject *args) {
    unsigned node;
    int is_full;
    if (!PyArg_ParseTuple(args, "Ip:fill_disk", &node, &is_full) || check_node(object, node)) {
        return NULL;
    }
    dkv_world_fill_disk(((world_object *)object)->world, (uint16_t)node, is_full);
    return Py_NewRef(Py_None);
}

static PyObject *world_disk_bytes(PyObject *object, PyObject *index) {
    uint16_t node;
    if (get_node(object, index, &node)) return NULL;
    return PyLong_FromUnsignedLongLong(dkv_world_disk_bytes(((world_object *)object)->world, node));
}

static PyObject *world_slow_disk(PyObject *object, PyObject *args) {
    unsigned node, max_us;
    unsigned long long bytes_per_s;
    if (!PyArg_ParseTuple(args, "IIK:slow_disk", &node, &max_us, &bytes_per_s) ||
        check_node(object, node)) {
        return NULL;
    }
    dkv_world_slow_disk(((world_object *)object)->world, (uint16_t)node, max_us, bytes_per_s);
    return Py_NewRef(Py_None);
}

static PyObject *world_slow_cpu(PyObject *object, PyObject *args) {
    unsigned node, event_max_us;
    if (!PyArg_ParseTuple(args, "II:slow_cpu", &node, &event_max_us) || check_node(object, node)) {
        return NULL;
    }
    dkv_world_slow_cpu(((world_object *)object)->world, (uint16_t)node, event_max_us);
    return Py_NewRef(Py_None);
}

static PyObject *world_slow_path(PyObject *object, PyObject *args) {
    unsigned from, to;
    int heavy_tail;
    unsigned long long bytes_per_s;
    dkv_path path = {0};
    if (!PyArg_ParseTuple(args, "II(IIp)K:slow_path", &from, &to, &path.latency.low_us,
                          &path.latency.high_us, &heavy_tail, &bytes_per_s) ||
        check_node(object, from) || check_node(object, to)) {
        return NULL;
    }
    path.latency.heavy_tail = heavy_tail;
    path.bytes_per_s = bytes_per_s;
    dkv_world_slow_path(((world_object *)object)->world, (uint16_t)from, (uint16_t)to, &path);
    return Py_NewRef(Py_None);
}

static PyObject *world_fail_syncs(PyObject *object, PyObject *args) {
    unsigned node, count;
    if (!PyArg_ParseTuple(args, "II:fail_syncs", &node, &count) || check_node(object, node)) {
        return NULL;
    }
    dkv_world_fail_syncs(((world_object *)object)->world, (uint16_t)node, count);
    return Py_NewRef(Py_None);
}

static PyObject *world_fail_reads(PyObject *object, PyObject *args) {
    unsigned node, count;
    if (!PyArg_ParseTuple(args, "II:fail_reads", &node, &count) || check_node(object, node)) {
        return NULL;
    }
    dkv_world_fail_reads(((world_object *)object)->world, (uint16_t)node, count);
    return Py_NewRef(Py_None);
}

static PyObject *change_path(PyObject *object, PyObject *args,
                             void (*change)(dkv_world *, uint16_t, uint16_t)) {
    unsigned from, to;
    if (!PyArg_ParseTuple(args, "II", &from, &to) || check_node(object, from) ||
        check_node(object, to)) {
        return NULL;
    }
    change(((world_object *)object)->world, (uint16_t)from, (uint16_t)to);
    return Py_NewRef(Py_None);
}

static PyObject *world_cut(PyObject *object, PyObject *args) {
    return change_path(object, args, dkv_world_cut);
}

static PyObject *world_join(PyObject *object, PyObject *args) {
    return change_path(object, args, dkv_world_uncut);
}

static PyObject *world_heal(PyObject *object, PyObject *unused) {
    (void)unused;
    if (!world_of(object)) return NULL;
    dkv_world_heal(((world_object *)object)->world);
    return Py_NewRef(Py_None);
}

/* "running", "paused" or "ended". */
static PyObject *world_state(PyObject *object, PyObject *index) {
    uint16_t node;
    if (get_node(object, index, &node)) return NULL;
    const dkv_world *world = ((world_object *)object)->world;
    const char *state = dkv_world_is_paused(world, node)    ? "paused"
                        : dkv_world_is_running(world, node) ? "running"
                                                            : "ended";
    return PyUnicode_FromString(state);
}

/* Returns, for each node, the version of the value that it holds for a key. None: it holds no value
 * or is not running. */
static PyObject *world_holding(PyObject *object, PyObject *key_object) {
    dkv_world *world = world_of(object);
    if (!world) return NULL;
    dkv_py_bytes key;
    if (dkv_py_key_get(errors_of(object), key_object, &key)) return NULL;
    dkv_key_hash hash = dkv_hash_key(0, key.slice);
    dkv_py_bytes_release(&key);
    uint16_t n = map_of((world_object *)object)->n_members;
    PyObject *tuple = PyTuple_New(n);
    for (uint16_t i = 0; tuple && i < n; i++) {
        dkv_store_entry entry = {0};
        dkv_node *node = dkv_world_node(world, i);
        bool held = node && dkv_store_peek(dkv_node_store(node), hash, &entry) == DKV_OK;
        if (!held || entry.kind != DKV_KIND_VALUE) entry.version = (dkv_version){0};
        PyObject *version = version_new(entry.version);
        if (!version || PyTuple_SetItem(tuple, i, version)) Py_CLEAR(tuple);
    }
    return tuple;
}

static PyObject *holding_new(uint16_t node, const dkv_store_entry *held) {
    return Py_BuildValue("(iON)", (int)node, held->kind == DKV_KIND_TOMBSTONE ? Py_True : Py_False,
                         version_new(held->version));
}

typedef struct differences {
    PyObject *list; /* NULL: an exception is set */
} differences;

/* (key, ((node, is a tombstone, version or None), ...)) */
static void add_difference(void *user, const dkv_sim_difference *what) {
    differences *d = user;
    PyObject *holders = d->list ? PyTuple_New(what->n) : NULL;
    for (uint8_t i = 0; holders && i < what->n; i++) {
        PyObject *holding = holding_new(what->nodes[i], &what->held[i]);
        if (!holding || PyTuple_SetItem(holders, i, holding)) Py_CLEAR(holders);
    }
    PyObject *row = holders
                        ? Py_BuildValue("(y#N)", what->key.len ? (const char *)what->key.data : "",
                                        (Py_ssize_t)what->key.len, holders)
                        : NULL;
    if (!row || PyList_Append(d->list, row)) Py_CLEAR(d->list);
    Py_XDECREF(row);
}

static PyObject *world_differences(PyObject *object, PyObject *unused) {
    (void)unused;
    dkv_world *world = world_of(object);
    if (!world) return NULL;
    differences found = {PyList_New(0)};
    uint64_t count;
    int err = dkv_world_differences(world, add_difference, &found, &count);
    if (!err || !found.list) return found.list;
    Py_DECREF(found.list);
    return dkv_py_raise(errors_of(object), err, NULL);
}

/* Counts the keys whose replicas differ. */
static PyObject *world_count_differences(PyObject *object, PyObject *unused) {
    (void)unused;
    dkv_world *world = world_of(object);
    uint64_t count;
    if (!world) return NULL;
    int err = dkv_world_differences(world, NULL, NULL, &count);
    if (err) return dkv_py_raise(errors_of(object), err, NULL);
    return PyLong_FromUnsignedLongLong(count);
}

/* ---- the trace ---- */

/* Returns the trace entries from number `first` on: (time, node or -1, peer or -1, kind, text). */
static PyObject *world_trace(PyObject *object, PyObject *first_object) {
    dkv_world *world = world_of(object);
    if (!world) return NULL;
    uint64_t first = PyLong_AsUnsignedLongLong(first_object);
    if (PyErr_Occurred()) return NULL;
    const dkv_trace *trace = dkv_world_trace(world);
    if (first < dkv_trace_first(trace)) first = dkv_trace_first(trace);
    PyObject *list = PyList_New(0);
    for (uint64_t i = first; list && i < trace->added; i++) {
        const dkv_trace_entry *entry = dkv_trace_at(trace, i);
        int node = entry->node == DKV_TRACE_NOBODY ? -1 : entry->node;
        int peer = entry->peer == DKV_TRACE_NOBODY ? -1 : entry->peer;
        PyObject *text =
            PyUnicode_DecodeUTF8(entry->text, (Py_ssize_t)strlen(entry->text), "replace");
        PyObject *row = text ? Py_BuildValue("(LiisO)", (long long)entry->time_ns, node, peer,
                                             dkv_trace_kind_name(entry->kind), text)
                             : NULL;
        Py_XDECREF(text);
        if (!row || PyList_Append(list, row)) Py_CLEAR(list);
        Py_XDECREF(row);
    }
    return list;
}

/* (now, ops, messages, events, trace hash) */
static PyObject *world_counts(PyObject *object, PyObject *unused) {
    (void)unused;
    PyObject *last = ((world_object *)object)->last_counts;
    if (last) return Py_NewRef(last);
    dkv_world *world = world_of(object);
    if (!world) return NULL;
    dkv_sim_counts counts = dkv_world_counts(world);
    return Py_BuildValue("(LKKKK)", (long long)dkv_world_now(world),
                         (unsigned long long)dkv_world_ops(world),
                         (unsigned long long)counts.messages, (unsigned long long)counts.events,
                         (unsigned long long)dkv_world_trace(world)->hash);
}

static PyObject *world_discard(PyObject *object, PyObject *unused) {
    world_object *self = (world_object *)object;
    if (!world_of(object) || !(self->last_counts = world_counts(object, unused))) return NULL;
    dkv_world_del(self->world);
    self->world = NULL;
    return Py_NewRef(Py_None);
}

static PyObject *world_epoch(PyObject *object, PyObject *unused) {
    (void)unused;
    const dkv_world *world = world_of(object);
    return world ? PyLong_FromUnsignedLongLong(dkv_world_map(world)->epoch) : NULL;
}

/* Returns (replication, members, machines): the N and the members with which keys are read, in the
 * form that World accepts, and the ids of all machines. */
static PyObject *world_map(PyObject *object, PyObject *unused) {
    (void)unused;
    const dkv_world *world = world_of(object);
    if (!world) return NULL;
    const dkv_cluster_map *machines = dkv_world_machines(world);
    const dkv_cluster_map *map = dkv_map_for_reads(dkv_world_map(world));
    PyObject *members = PyList_New(0), *ids = PyList_New(0);
    DKV_EACH_MEMBER(m, map) {
        if (!map->members[m].leaves) append(&members, dkv_py_member_new(&map->members[m]));
    }
    DKV_EACH_MEMBER(m, machines) append(&ids, PyUnicode_FromString(machines->members[m].id));
    if (members && ids) return Py_BuildValue("(iNN)", (int)map->replication, members, ids);
    Py_XDECREF(members);
    Py_XDECREF(ids);
    return NULL;
}

/* ---- campaigns ---- */

static PyObject *violation_new(const dkv_violation *violation) {
    PyObject *ops = PyList_New(0);
    for (int i = 0; ops && i < 2; i++) {
        if (violation->ops[i] == DKV_CHECK_NO_OP) continue;
        PyObject *number = PyLong_FromUnsignedLongLong(violation->ops[i]);
        if (!number || PyList_Append(ops, number)) Py_CLEAR(ops);
        Py_XDECREF(number);
    }
    return Py_BuildValue("(ssNs)", dkv_rule_name(violation->rule),
                         dkv_rule_sentence(violation->rule), ops, violation->text);
}

/* Returns the number of faults of each kind; element i belongs to bit i of `faults`. */
static PyObject *fault_counts_new(const dkv_campaign_report *report) {
    PyObject *counts = PyTuple_New(DKV_FAULTS);
    for (int i = 0; counts && i < DKV_FAULTS; i++) {
        PyObject *count = PyLong_FromUnsignedLong(report->n_faults[i]);
        if (!count || PyTuple_SetItem(counts, i, count)) Py_CLEAR(counts);
    }
    return counts;
}

/* Returns (name, limit in thousandths, the cases, sentence, excused, of) for each excuse. */
static PyObject *excuses_new(const dkv_excuses *counts) {
    static const struct {
        const char *name;
        int limit;
        const char *cases, *sentence;
    } kinds[] = {
#define EXCUSE_FACTS(name, limit, cases, sentence) {#name, limit, cases, sentence},
        DKV_EXCUSE_MAP(EXCUSE_FACTS)
#undef EXCUSE_FACTS
    };
    PyObject *all = PyTuple_New(DKV_EXCUSES);
    for (int i = 0; all && i < DKV_EXCUSES; i++) {
        PyObject *one = Py_BuildValue("(sissII)", kinds[i].name, kinds[i].limit, kinds[i].cases,
                                      kinds[i].sentence, (unsigned)counts->excused[i],
                                      (unsigned)counts->cases[i]);
        if (!one || PyTuple_SetItem(all, i, one)) Py_CLEAR(all);
    }
    return all;
}

static PyObject *report_new(const dkv_campaign_report *report) {
    return Py_BuildValue(
        "{s:N,s:I,s:N,s:i,s:i,s:K,s:K,s:K,s:K,s:K,s:K,s:K,s:K,s:L,s:N,s:K,s:K,s:K,s:K,s:K}",
        "violation", report->ok ? Py_NewRef(Py_None) : violation_new(&report->violation), "faults",
        (unsigned)report->faults, "n_faults", fault_counts_new(report), "n_nodes",
        (int)report->n_nodes, "replication", (int)report->replication, "ops",
        (unsigned long long)report->ops, "applied", (unsigned long long)report->applied, "found",
        (unsigned long long)report->found, "misses_alone", (unsigned long long)report->misses_alone,
        "snapshots", (unsigned long long)report->snapshots, "messages",
        (unsigned long long)report->messages, "events", (unsigned long long)report->events,
        "trace_hash", (unsigned long long)report->trace_hash, "ns", (long long)report->ns,
        "excuses", excuses_new(&report->excuses), "evictions",
        (unsigned long long)report->evictions, "notices", (unsigned long long)report->notices,
        "notifications", (unsigned long long)report->notifications, "moments",
        (unsigned long long)report->moments, "bundles", (unsigned long long)report->bundles);
}

static PyObject *world_campaign(PyObject *class, PyObject *args) {
    unsigned long long seed;
    int keep_trace;
    dkv_campaign_options options = {.run_script = dkv_script_run};
    if (!PyArg_ParseTuple(args, "KIp:campaign", &seed, &options.faults, &keep_trace)) {
        return NULL;
    }
    options.keep_trace = keep_trace;
    const dkv_core_state *state = PyType_GetModuleState((PyTypeObject *)class);
    dkv_campaign_report report;
    dkv_world *world = NULL;
    int err;
    Py_BEGIN_ALLOW_THREADS err = dkv_sim_campaign(seed, &options, &report, &world);
    Py_END_ALLOW_THREADS if (err) return dkv_py_raise(&state->errors, err, NULL);
    PyObject *wrapped = wrap((PyTypeObject *)class, world);
    return wrapped ? Py_BuildValue("(NN)", report_new(&report), wrapped) : NULL;
}

/* (what never changes, the state) as JSON, see csrc/simulator/page/scene.h. */
static PyObject *world_scene(PyObject *object, PyObject *key) {
    dkv_world *world = world_of(object);
    const char *name = world ? PyUnicode_AsUTF8AndSize(key, NULL) : NULL;
    if (!name) return NULL;
    dkv_scene *scene;
    if (dkv_scene_new(world, 0, &scene)) return PyErr_NoMemory();
    PyObject *ring = NULL, *state = NULL;
    const char *text = dkv_scene_select(scene, name) ? NULL : dkv_scene_ring(scene, RING_PARTS);
    if (text) ring = PyUnicode_FromString(text);
    text = ring ? dkv_scene_look(scene) : NULL;
    if (text) state = PyUnicode_DecodeUTF8(text, (Py_ssize_t)strlen(text), "replace");
    dkv_scene_del(scene);
    if (ring && state) return Py_BuildValue("(NN)", ring, state);
    Py_XDECREF(ring);
    return PyErr_Occurred() ? NULL : PyErr_NoMemory();
}

/* Runs a play to the moment of its link, in parts as in run(). Returns 0, or -1 with an exception
 * set. */
static int run_play(const dkv_core_state *state, dkv_play *play) {
    int more = 1;
    while (more > 0) {
        Py_BEGIN_ALLOW_THREADS;
        more = dkv_play_run(play, dkv_play_moment_us(play), PART_EVENTS);
        Py_END_ALLOW_THREADS;
        if (PyErr_CheckSignals()) return -1;
    }
    if (more < 0) dkv_py_raise(&state->errors, more, NULL);
    return more;
}

/* (seed, whether the trace is that of the link, world) */
static PyObject *world_replay(PyObject *class, PyObject *link_object) {
    const char *link = PyUnicode_AsUTF8AndSize(link_object, NULL);
    if (!link) return NULL;
    const dkv_core_state *state = PyType_GetModuleState((PyTypeObject *)class);
    char why[DKV_DETAIL_MAX] = "";
    dkv_play *play;
    int err;
    Py_BEGIN_ALLOW_THREADS err = dkv_play_new(link, true, &play, why);
    Py_END_ALLOW_THREADS if (err) return dkv_py_raise(&state->errors, err, *why ? why : NULL);
    if (run_play(state, play)) {
        dkv_play_del(play);
        return NULL;
    }
    bool agrees = dkv_play_agrees(play);
    PyObject *wrapped = wrap((PyTypeObject *)class, dkv_play_release(play));
    if (!wrapped) return NULL;
    unsigned long long seed = dkv_world_seed(((world_object *)wrapped)->world);
    return Py_BuildValue("(KNN)", seed, PyBool_FromLong(agrees), wrapped);
}

static PyObject *fault_names(PyObject *module, PyObject *unused) {
    (void)module;
    (void)unused;
    PyObject *tuple = PyTuple_New(DKV_FAULTS);
    for (int i = 0; tuple && i < DKV_FAULTS; i++) {
        PyObject *name = PyUnicode_FromString(dkv_fault_name((dkv_fault)i));
        if (!name || PyTuple_SetItem(tuple, i, name)) Py_CLEAR(tuple);
    }
    return tuple;
}

static PyObject *campaign_parts(PyObject *module, PyObject *args) {
    (void)module;
    unsigned long long seed;
    unsigned faults;
    if (!PyArg_ParseTuple(args, "KI:campaign_parts", &seed, &faults)) return NULL;
    uint32_t parts = dkv_campaign_parts(seed, faults);
    PyObject *all = PyDict_New();
    for (int i = 0; all && i < DKV_PARTS; i++) {
        PyObject *is_drawn = parts >> i & 1 ? Py_True : Py_False;
        if (PyDict_SetItemString(all, dkv_part_name((dkv_part)i), is_drawn)) Py_CLEAR(all);
    }
    return all;
}

static PyObject *plant(PyObject *module, PyObject *name_object) {
    const char *name = NULL;
    if (name_object != Py_None && !(name = PyUnicode_AsUTF8AndSize(name_object, NULL))) return NULL;
    int err = dkv_plant_choose(name);
    if (!err) return Py_NewRef(Py_None);
    const dkv_core_state *state = PyModule_GetState(module);
    return dkv_py_raise_invalid(&state->errors, "no bug %s is planted in this build", name);
}

/* ---- the type ---- */

static PyMethodDef world_methods[] = {
    {"run_for", world_run_for, METH_O,
     "run_for($self, ns, /)\n--\n\nRuns the world for this many nanoseconds."},
    {"wait", world_wait, METH_O, "wait($self, op, /)\n--\n\nRuns until an operation is done."},
    {"submit", world_submit, METH_VARARGS,
     "submit($self, client, via, op, key, value, level, timeout_ms, hlc, origin, id=b'', by=0, "
     "/)\n--\n\nStarts "
     "an operation and returns its number."},
    {"op", world_op, METH_O, "op($self, number, /)\n--\n\nReturns an operation by its number."},
    {"ask", dkv_core_world_ask, METH_VARARGS,
     "ask($self, client, batch, /)\n--\n\nStarts an encoded request and returns its number."},
    {"answer", dkv_core_world_answer, METH_O,
     "answer($self, op, /)\n--\n\nReturns the encoded reply of an operation that has ended."},
    {"shed", dkv_core_world_shed, METH_O,
     "shed($self, op, /)\n--\n\nFrees long values of an operation. False: it is too early."},
    {"ended", dkv_core_world_ended, METH_O,
     "ended($self, ops, /)\n--\n\nReturns the keys of a dict whose operations have ended."},
    {"advance", dkv_core_world_advance, METH_O,
     "advance($self, end_ns, /)\n--\n\nRuns until then at most, and stops at news for a client. "
     "Returns the time."},
    {"list_keys", dkv_core_world_list_keys, METH_VARARGS,
     "list_keys($self, node, token, tag, prefix, database, /, *flags)\n--\n\nReturns an encoded "
     "ListKeysReply."},
    {"snapshot", dkv_core_world_snapshot, METH_VARARGS,
     "snapshot($self, node, action, handle, database, key, token, tag, with_values, /)\n--\n\n"
     "Returns an encoded ListKeysReply."},
    {"cut_client", dkv_core_world_cut_client, METH_VARARGS,
     "cut_client($self, client, node, ways, /)\n--\n\nSee csrc/simulator/sim/reach.h."},
    {"client_cuts", dkv_core_world_client_cuts, METH_VARARGS,
     "client_cuts($self, client, node, /)\n--\n\nReturns the ways that are cut."},
    {"connect", dkv_core_world_connect, METH_VARARGS,
     "connect($self, client, node, /)\n--\n\nBegins to connect, and returns a socket's number."},
    {"send", dkv_core_world_send, METH_VARARGS, "send($self, socket, data, /)\n--\n\nSends bytes."},
    {"receive", dkv_core_world_receive, METH_O,
     "receive($self, socket, /)\n--\n\nReturns its phase, and takes the bytes that have come."},
    {"disconnect", dkv_core_world_disconnect, METH_O,
     "disconnect($self, socket, /)\n--\n\nCloses the socket."},
    {"kill", world_kill, METH_O, "kill($self, node, /)\n--\n\nKills the process."},
    {"power_cut", world_power_cut, METH_O,
     "power_cut($self, node, /)\n--\n\nCuts the power of the node's machine."},
    {"pause", world_pause, METH_O,
     "pause($self, node, /)\n--\n\nPauses the process, like SIGSTOP."},
    {"resume", world_resume, METH_O,
     "resume($self, node, /)\n--\n\nResumes the process, like SIGCONT."},
    {"start", world_start, METH_O, "start($self, node, /)\n--\n\nStarts the process."},
    {"stop", world_stop, METH_O, "stop($self, node, /)\n--\n\nStops the process cleanly."},
    {"declare_lost", world_declare_lost, METH_VARARGS,
     "declare_lost($self, node, lost, /)\n--\n\nDeclares `lost` lost at `node`, as an operator "
     "does."},
    {"wipe", world_wipe, METH_O, "wipe($self, node, /)\n--\n\nReplaces the disk."},
    {"flip_bit", world_flip_bit, METH_O,
     "flip_bit($self, node, /)\n--\n\nFlips a bit on the disk."},
    {"make_unreadable", world_make_unreadable, METH_O,
     "make_unreadable($self, node, /)\n--\n\nMakes a page of the disk unreadable."},
    {"copy_disk", world_copy_disk, METH_O,
     "copy_disk($self, node, /)\n--\n\nCopies the disk of a node."},
    {"restore_disk", world_restore_disk, METH_O,
     "restore_disk($self, node, /)\n--\n\nPuts the copy in the place of the disk."},
    {"lose_file", world_lose_file, METH_O,
     "lose_file($self, node, /)\n--\n\nRemoves a file from the disk."},
    {"skew", world_skew, METH_VARARGS,
     "skew($self, node, ms, /)\n--\n\nMakes the wall clock wrong by `ms`."},
    {"capacity", world_capacity, METH_VARARGS,
     "capacity($self, node, bytes_, /)\n--\n\nLimits the size of the disk."},
    {"fill_disk", world_fill_disk, METH_VARARGS,
     "fill_disk($self, node, is_full, /)\n--\n\nLets no file grow, or removes any limit."},
    {"fail_syncs", world_fail_syncs, METH_VARARGS,
     "fail_syncs($self, node, count, /)\n--\n\nMakes the next `count` syncs fail."},
    {"fail_reads", world_fail_reads, METH_VARARGS,
     "fail_reads($self, node, count, /)\n--\n\nMakes the next `count` reads fail."},
    {"disk_bytes", world_disk_bytes, METH_O,
     "disk_bytes($self, node, /)\n--\n\nReturns the size of the files on the disk."},
    {"slow_disk", world_slow_disk, METH_VARARGS,
     "slow_disk($self, node, max_us, bytes_per_s, /)\n--\n\nSets the latency and the bandwidth of "
     "the disk."},
    {"slow_cpu", world_slow_cpu, METH_VARARGS,
     "slow_cpu($self, node, event_max_us, /)\n--\n\nSets how long the process needs for an event."},
    {"slow_path", world_slow_path, METH_VARARGS,
     "slow_path($self, from_, to, latency, bytes_per_s, /)\n--\n\nSets latency and bandwidth of "
     "the path from one node to another."},
    {"cut", world_cut, METH_VARARGS,
     "cut($self, from_, to, /)\n--\n\nCuts the path from one node to another."},
    {"join", world_join, METH_VARARGS,
     "join($self, from_, to, /)\n--\n\nRestores the path from one node to another."},
    {"heal", world_heal, METH_NOARGS, "heal($self, /)\n--\n\nRestores all paths."},
    {"add_machine", dkv_core_world_add_machine, METH_O,
     "add_machine($self, member, /)\n--\n\nAdds a machine, which gets the next index."},
    {"retire", dkv_core_world_retire, METH_O,
     "retire($self, node, /)\n--\n\nFrees the id of a machine that has left."},
    {"ask_members", dkv_core_world_ask_members, METH_VARARGS,
     "ask_members($self, via, replication, members, /)\n--\n\nAsks a node for a change."},
    {"is_changing", dkv_core_world_is_changing, METH_NOARGS,
     "is_changing($self, /)\n--\n\nReturns whether a change is running."},
    {"leave", dkv_core_world_leave, METH_O,
     "leave($self, node, /)\n--\n\nBegins to stop the process for a restart, like SIGTERM."},
    {"shares", dkv_core_world_shares, METH_VARARGS,
     "shares($self, node, first, differ, bounds, /)\n--\n\nReturns an encoded SharesReply."},
    {"status", dkv_core_world_status, METH_O,
     "status($self, node, /)\n--\n\nReturns a dict, or None if the node does not answer."},
    {"disturbances", dkv_core_world_disturbances, METH_O,
     "disturbances($self, node, /)\n--\n\nReturns (members behind a cut, members behind a slow "
     "link, whether the disk is full)."},
    {"state", world_state, METH_O,
     "state($self, node, /)\n--\n\nReturns \"running\", \"paused\" or \"ended\"."},
    {"holding", world_holding, METH_O,
     "holding($self, key, /)\n--\n\nReturns the version of a key that each node holds."},
    {"differences", world_differences, METH_NOARGS,
     "differences($self, /)\n--\n\nReturns the keys whose replicas differ."},
    {"count_differences", world_count_differences, METH_NOARGS,
     "count_differences($self, /)\n--\n\nReturns the number of keys whose replicas differ."},
    {"trace", world_trace, METH_O,
     "trace($self, first, /)\n--\n\nReturns the trace from entry `first` on."},
    {"counts", world_counts, METH_NOARGS,
     "counts($self, /)\n--\n\nReturns (now, ops, messages, events, trace hash)."},
    {"discard", world_discard, METH_NOARGS,
     "discard($self, /)\n--\n\nFrees the world. Only `counts` works afterwards."},
    {"epoch", world_epoch, METH_NOARGS,
     "epoch($self, /)\n--\n\nReturns the epoch of the cluster map."},
    {"map", world_map, METH_NOARGS,
     "map($self, /)\n--\n\nReturns (replication, members, ids of all machines)."},
    {"campaign", world_campaign, METH_VARARGS | METH_CLASS,
     "campaign($type, seed, faults, trace, /)\n--\n\nRuns a campaign and returns (report, world)."},
    {"scene", world_scene, METH_O,
     "scene($self, key, /)\n--\n\nReturns (ring, state) as JSON, see csrc/simulator/page/scene.h."},
    {"replay", world_replay, METH_O | METH_CLASS,
     "replay($type, link, /)\n--\n\nReturns the seed of a link, whether the trace is the same, and "
     "the world."},
    {0},
};

static PyType_Slot world_slots[] = {
    {Py_tp_doc,
     "World(replication, members, seed, timing, net, disk_max_us, segment_bytes, durability, "
     "in_sync, trace)"
     "\n--\n\nSee dkv.sim.World."},
    {Py_tp_new, world_new},
    {Py_tp_dealloc, world_dealloc},
    {Py_tp_methods, world_methods},
    {0, NULL},
};

static PyType_Spec world_spec = {
    .name = "dkv._core.World",
    .basicsize = sizeof(world_object),
    .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE,
    .slots = world_slots,
};

static PyMethodDef sim_functions[] = {
    {"fault_names", fault_names, METH_NOARGS,
     "fault_names()\n--\n\nReturns the kinds of faults in a campaign; bit i of `faults` stands for "
     "element i."},
    {"campaign_parts", campaign_parts, METH_VARARGS,
     "campaign_parts(seed, faults, /)\n--\n\nReturns for each part whether the campaign has it."},
    {"plant", plant, METH_O,
     "plant(name, /)\n--\n\nActivates a planted bug, in a build with PLANT=1; None: no bug."},
    {0},
};

int dkv_core_sim_exec(PyObject *module) {
    PyObject *type = PyType_FromModuleAndSpec(module, &world_spec, NULL);
    if (!type) return -1;
    int failed = PyModule_AddType(module, (PyTypeObject *)type);
    Py_DECREF(type);
    if (failed) return -1;
    return PyModule_AddFunctions(module, sim_functions);
}
