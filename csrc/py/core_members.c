/* The methods of dkv._core.World for membership changes, restarts and the status of nodes. */
#define PY_SSIZE_T_CLEAN /* for the length of `y#` */
#include "py/core_world.h"

#include "base/err.h"
#include "dkv_version.h"
#include "host/metrics.h"
#include "host/shares.h"
#include "py/args.h"
#include "sim/members.h"

/* ---- changes ---- */

PyObject *dkv_core_world_add_machine(PyObject *object, PyObject *member) {
    dkv_world *world = world_of(object);
    PyObject *one = world ? PyLong_FromLong(1) : NULL;
    PyObject *members = one ? PyTuple_Pack(1, member) : NULL;
    dkv_cluster_map *map;
    bool has_failed = !members || dkv_py_map_new(errors_of(object), "new", one, members, &map);
    Py_XDECREF(one);
    Py_XDECREF(members);
    if (has_failed) return NULL;
    int err = dkv_world_add_machine(world, &map->members[0]);
    dkv_cluster_map_del(map);
    return none_or_raise(object, err);
}

PyObject *dkv_core_world_retire(PyObject *object, PyObject *index) {
    uint16_t node;
    if (get_node(object, index, &node)) return NULL;
    return none_or_raise(object, dkv_world_retire(world_of(object), node));
}

PyObject *dkv_core_world_ask_members(PyObject *object, PyObject *args) {
    PyObject *index, *replication, *members;
    uint16_t via;
    dkv_cluster_map *wanted;
    if (!PyArg_ParseTuple(args, "OOO:ask_members", &index, &replication, &members) ||
        get_node(object, index, &via) ||
        dkv_py_map_new(errors_of(object), "wanted", replication, members, &wanted)) {
        return NULL;
    }
    char why[DKV_DETAIL_MAX] = "";
    int err = dkv_world_ask_members(world_of(object), via, wanted, why);
    dkv_cluster_map_del(wanted);
    return err && *why ? dkv_py_raise(errors_of(object), err, why) : none_or_raise(object, err);
}

PyObject *dkv_core_world_is_changing(PyObject *object, PyObject *unused) {
    (void)unused;
    const dkv_world *world = world_of(object);
    return world ? PyBool_FromLong(dkv_world_is_changing(world)) : NULL;
}

PyObject *dkv_core_world_leave(PyObject *object, PyObject *index) {
    uint16_t node;
    if (get_node(object, index, &node)) return NULL;
    return none_or_raise(object, dkv_world_leave(world_of(object), node, true));
}

/* ---- the status ---- */

/* The other metrics come from the host of a real node. */
static bool is_simulated(const dkv_metric *metric) {
    size_t at = metric->offset;
    return metric->size && (at - offsetof(dkv_metric_facts, node) < sizeof(dkv_node_status) ||
                            at - offsetof(dkv_metric_facts, caches) < sizeof(dkv_cache_status) ||
                            at == offsetof(dkv_metric_facts, epoch) ||
                            at == offsetof(dkv_metric_facts, uptime_ms) ||
                            at == offsetof(dkv_metric_facts, internal_records) ||
                            at == offsetof(dkv_metric_facts, unreachable));
}

/* [(name, value), ...] */
static PyObject *metrics_new(const dkv_world *world, uint16_t index) {
    dkv_node *node = dkv_world_node(world, index);
    const dkv_cluster_map *map = dkv_node_map(node);
    dkv_metric_facts facts = {
        .epoch = map->epoch,
        .caches = dkv_metrics_sum_caches(node),
        .uptime_ms =
            (uint64_t)(dkv_world_now(world) - dkv_world_started_at(world, index)) / 1000000,
        .internal_records = dkv_store_values(dkv_node_store(node), DKV_DATABASE_RESERVED)};
    dkv_node_status_get(node, &facts.node);
    DKV_EACH_MEMBER(m, map) facts.unreachable += dkv_node_reach(node, m) == DKV_REACH_DOWN;
    PyObject *list = PyList_New(0);
    for (const dkv_metric *one = dkv_metrics; one->name; one++) {
        if (!is_simulated(one)) continue;
        uint64_t number = dkv_metric_value(one, &facts);
        PyObject *value = one->type == DKV_METRIC_STATE ? PyBool_FromLong(number != 0)
                                                        : PyLong_FromUnsignedLongLong(number);
        append(&list, Py_BuildValue("(sN)", one->name, value));
    }
    return list;
}

/* [(id, address, reach, declared lost, left behind), ...] */
static PyObject *peers_new(const dkv_node *node) {
    static const char *const reaches[] = {[DKV_REACH_UNKNOWN] = "unknown",
                                          [DKV_REACH_CONNECTING] = "connecting",
                                          [DKV_REACH_UP] = "up",
                                          [DKV_REACH_DOWN] = "down"};
    const dkv_cluster_map *map = dkv_node_map(node);
    const dkv_trust *trust = dkv_node_trust(node);
    PyObject *list = PyList_New(0);
    DKV_EACH_MEMBER(m, map) {
        append(&list, Py_BuildValue("(sssNN)", map->members[m].id, map->members[m].address,
                                    reaches[dkv_node_reach(node, m)],
                                    PyBool_FromLong(m != trust->self && trust->lost_ms[m]),
                                    PyBool_FromLong(dkv_trust_is_left(trust, m))));
    }
    return list;
}

/* With the fields of a Cache of proto/admin.proto. */
static PyObject *caches_new(const dkv_node *node) {
    PyObject *list = PyList_New(0);
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        dkv_cache_status one = dkv_node_cache(node, database);
        if (!one.budget_bytes) continue;
        append(&list, Py_BuildValue("{s:i,s:K,s:K,s:K,s:K,s:N,s:K}", "database", database, "size",
                                    (unsigned long long)one.budget_bytes, "used",
                                    (unsigned long long)one.used_bytes, "evicted",
                                    (unsigned long long)one.evicted, "refused",
                                    (unsigned long long)one.refused, "is_volatile",
                                    PyBool_FromLong(one.is_volatile), "persistent",
                                    (unsigned long long)one.persistent_bytes));
    }
    return list;
}

PyObject *dkv_core_world_status(PyObject *object, PyObject *index) {
    uint16_t at;
    if (get_node(object, index, &at)) return NULL;
    const dkv_world *world = world_of(object);
    if (!dkv_world_answers(world, at)) return Py_NewRef(Py_None);
    dkv_node *node = dkv_world_node(world, at);
    const dkv_cluster_map *map = dkv_node_map(node);
    dkv_node_status status;
    dkv_node_status_get(node, &status);
    unsigned databases = 0;
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        if (dkv_store_values(dkv_node_store(node), database)) databases |= 1u << database;
    }
    return Py_BuildValue(
        "{s:s,s:K,s:s,s:K,s:s,s:s,s:I,s:N,s:N,s:N}", "cluster", map->cluster, "cluster_id",
        (unsigned long long)map->cluster_id, "node_id", map->members[status.self].id, "store_id",
        (unsigned long long)dkv_store_id(dkv_node_store(node)), "version", DKV_VERSION,
        "deletions_wait_for",
        status.deletions_delay_ms ? map->members[status.deletions_wait_for].id : "", "databases",
        databases, "peers", peers_new(node), "metrics", metrics_new(world, at), "caches",
        caches_new(node));
}

PyObject *dkv_core_world_shares(PyObject *object, PyObject *args) {
    PyObject *index;
    unsigned long long first;
    int differ;
    const char *packed;
    Py_ssize_t len;
    uint16_t at;
    if (!PyArg_ParseTuple(args, "OKpy#:shares", &index, &first, &differ, &packed, &len) ||
        get_node(object, index, &at)) {
        return NULL;
    }
    dkv_world *world = world_of(object);
    if (!dkv_world_answers(world, at)) return none_or_raise(object, DKV_ERR_UNAVAILABLE);
    dkv_node *node = dkv_world_node(world, at);
    dkv_buf bounds = {0}, out = {0}; /* the copy is aligned */
    size_t n_spans = (size_t)len / (2 * sizeof(uint64_t));
    int err = dkv_buf_append(&bounds, (dkv_slice){(const uint8_t *)packed, (size_t)len});
    if (!err) {
        err = n_spans ? dkv_shares_put_spans(node, (const void *)bounds.data, n_spans, &out)
                      : dkv_shares_put(node, first, &out);
    }
    if (differ) dkv_world_compare(world, at);
    PyObject *reply = err ? none_or_raise(object, err) : dkv_core_bytes_new(dkv_buf_slice(&out));
    dkv_buf_free(&bounds);
    dkv_buf_free(&out);
    return reply;
}

PyObject *dkv_core_world_disturbances(PyObject *object, PyObject *index) {
    uint16_t node;
    if (get_node(object, index, &node)) return NULL;
    const dkv_world *world = world_of(object);
    PyObject *cut = PyList_New(0), *slow = PyList_New(0);
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        dkv_sim_fault fault = dkv_world_link_fault(world, node, m);
        if (fault != DKV_SIM_WORKS)
            append(fault == DKV_SIM_FAILS ? &cut : &slow, PyLong_FromLong(m));
    }
    return Py_BuildValue("(NNN)", cut, slow,
                         PyBool_FromLong(dkv_world_condition(world, node).disk_full));
}
