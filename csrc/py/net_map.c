/* The cluster map for Python: reading it, and changes that an operator asks for. */
#include <stdio.h>
#include <string.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "py/args.h"
#include "py/net_module.h"
#include "ring/map_change.h"
#include "wire/wire.h"

/* ---- reading ---- */

static bool is_in(const dkv_cluster_map *map, uint16_t m) {
    return m < map->n_numbers && map->members[m].id && !map->members[m].leaves;
}

/* The members of `map` that are not in `without`, which may be NULL. */
static PyObject *members_new(const dkv_cluster_map *map, const dkv_cluster_map *without) {
    PyObject *members = PyList_New(0);
    DKV_EACH_MEMBER(m, map) {
        if (!members || !is_in(map, m) || (without && is_in(without, m))) continue;
        PyObject *member = dkv_py_member_new(&map->members[m]);
        if (!member || PyList_Append(members, member)) Py_CLEAR(members);
        Py_XDECREF(member);
    }
    return members;
}

/* The ids of the members that were declared lost. */
static PyObject *lost_new(const dkv_cluster_map *map) {
    PyObject *ids = PyList_New(0);
    DKV_EACH_MEMBER(m, map) {
        if (!ids || !map->members[m].lost) continue;
        PyObject *id = PyUnicode_FromString(map->members[m].id);
        if (!id || PyList_Append(ids, id)) Py_CLEAR(ids);
        Py_XDECREF(id);
    }
    return ids;
}

/* The members and the N with which keys are read now; then the step of the change that is running,
 * with the members that come and go; then the N and the members after the change; then the ids of
 * lost members; then whether the change was cancelled; then the cluster id. */
static PyObject *map_new(const dkv_cluster_map *map) {
    const dkv_cluster_map *now = dkv_map_for_reads(map);
    PyObject *members = members_new(now, NULL);
    PyObject *come = members_new(map, map->former ? map->former : map);
    PyObject *go = members_new(map->former ? map->former : map, map);
    PyObject *wanted = members_new(map, NULL);
    PyObject *lost = lost_new(map);
    if (members && come && go && wanted && lost) {
        return Py_BuildValue("(sKiNiNN(iN)NOK)", map->cluster, (unsigned long long)map->epoch,
                             now->replication, members, (int)map->move, come, go, map->replication,
                             wanted, lost, map->returns ? Py_True : Py_False,
                             (unsigned long long)map->cluster_id);
    }
    Py_XDECREF(members);
    Py_XDECREF(come);
    Py_XDECREF(go);
    Py_XDECREF(wanted);
    Py_XDECREF(lost);
    return NULL;
}

PyObject *dkv_net_client_map(PyObject *object, PyObject *unused) {
    (void)unused;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    dkv_cluster_map *copy;
    int err;
    dkv_net_release_gil();
    err = dkv_client_map(client, &copy);
    dkv_net_take_gil();
    PyObject *map = err ? NULL : map_new(copy);
    if (!err) dkv_cluster_map_del(copy);
    if (err && !PyErr_Occurred()) dkv_py_raise(&dkv_net_state_of(object)->errors, err, NULL);
    dkv_net_client_leave(object);
    return map;
}

PyObject *dkv_net_client_update(PyObject *object, PyObject *args) {
    const char *node;
    unsigned timeout_ms;
    if (!PyArg_ParseTuple(args, "sI:update", &node, &timeout_ms)) return NULL;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    dkv_net_release_gil();
    int err = dkv_client_update(client, node, timeout_ms);
    dkv_net_take_gil();
    if (err && !PyErr_Occurred()) dkv_py_raise(&dkv_net_state_of(object)->errors, err, NULL);
    dkv_net_client_leave(object);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* ---- changing ---- */

static int call(dkv_client *client, const char *method, unsigned timeout_ms, dkv_slice request,
                dkv_member_call *call) {
    dkv_buf_free(&call->reply);
    call->request = request;
    dkv_net_release_gil();
    dkv_client_call(client, method, timeout_ms, call, 1);
    dkv_net_take_gil();
    return call->err;
}

static int fetch_map(dkv_client *client, unsigned timeout_ms, dkv_member_call *asked,
                     dkv_cluster_map **out) {
    int err = call(client, "/dkv.v1.KV/Map", timeout_ms, (dkv_slice){0}, asked);
    return err ? err : dkv_wire_get_map(dkv_buf_slice(&asked->reply), out);
}

static int send_map(dkv_client *client, unsigned timeout_ms, const dkv_cluster_map *map,
                    dkv_member_call *asked) {
    dkv_buf encoded = {0};
    int err = dkv_wire_put_map(&encoded, map);
    if (!err) {
        err = call(client, "/dkv.v1.Admin/Change", timeout_ms, dkv_buf_slice(&encoded), asked);
    }
    dkv_buf_free(&encoded);
    return err;
}

/* Marks the members in the tuple `lost`. Returns false after an exception. */
static bool mark_lost(dkv_cluster_map *map, PyObject *lost) {
    for (Py_ssize_t i = 0; !PyErr_Occurred() && i < PyTuple_Size(lost); i++) {
        const char *id = PyUnicode_AsUTF8AndSize(PyTuple_GetItem(lost, i), NULL);
        int at = id ? dkv_cluster_map_find(map, id) : -1;
        if (at >= 0) map->members[at].lost = true;
    }
    return !PyErr_Occurred();
}

/* Sends the node its own map with the changes. It refuses them if the map has a later epoch than
 * `epoch`. */
static int change(dkv_client *client, unsigned timeout_ms, uint64_t epoch,
                  const dkv_cluster_map *wanted, PyObject *lost, dkv_member_call *asked) {
    dkv_cluster_map *map;
    int err = fetch_map(client, timeout_ms, asked, &map);
    if (err) return err;
    err = dkv_map_edit(map, wanted);
    map->epoch = epoch + 1;
    if (!err && mark_lost(map, lost)) err = send_map(client, timeout_ms, map, asked);
    dkv_cluster_map_del(map);
    return err;
}

/* Sends the node its own map, in which the members in the tuple `lost` are marked as lost. */
static int recover(dkv_client *client, unsigned timeout_ms, uint64_t epoch, PyObject *lost,
                   dkv_member_call *asked) {
    dkv_cluster_map *map;
    int err = fetch_map(client, timeout_ms, asked, &map);
    if (err) return err;
    map->epoch = epoch + DKV_RECOVERY;
    if (mark_lost(map, lost)) err = send_map(client, timeout_ms, map, asked);
    dkv_cluster_map_del(map);
    return err;
}

static PyObject *answer(PyObject *object, int err, dkv_member_call *asked) {
    if (err && !PyErr_Occurred()) {
        dkv_py_raise(&dkv_net_state_of(object)->errors, err, asked->why[0] ? asked->why : NULL);
    }
    dkv_buf_free(&asked->reply);
    dkv_net_client_leave(object);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

PyObject *dkv_net_client_change(PyObject *object, PyObject *args) {
    const dkv_net_state *state = dkv_net_state_of(object);
    const char *node;
    PyObject *replication, *members, *lost;
    unsigned long long epoch;
    unsigned timeout_ms;
    dkv_cluster_map *wanted;
    if (!PyArg_ParseTuple(args, "sKOOO!I:change", &node, &epoch, &replication, &members,
                          &PyTuple_Type, &lost, &timeout_ms) ||
        dkv_py_map_new(&state->errors, "wanted", replication, members, &wanted)) {
        return NULL;
    }
    dkv_client *client = dkv_net_client_enter(object);
    dkv_member_call asked = {.node = node};
    int err = client ? change(client, timeout_ms, epoch, wanted, lost, &asked) : DKV_OK;
    dkv_cluster_map_del(wanted);
    return client ? answer(object, err, &asked) : NULL;
}

PyObject *dkv_net_client_recover(PyObject *object, PyObject *args) {
    dkv_member_call asked = {0};
    PyObject *lost;
    unsigned long long epoch;
    unsigned timeout_ms;
    if (!PyArg_ParseTuple(args, "sKO!I:recover", &asked.node, &epoch, &PyTuple_Type, &lost,
                          &timeout_ms)) {
        return NULL;
    }
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    int err = recover(client, timeout_ms, epoch, lost, &asked);
    return answer(object, err, &asked);
}

PyObject *dkv_net_client_cancel_change(PyObject *object, PyObject *args) {
    dkv_member_call asked = {0};
    unsigned timeout_ms;
    if (!PyArg_ParseTuple(args, "sI:cancel_change", &asked.node, &timeout_ms)) return NULL;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    int err = call(client, "/dkv.v1.Admin/CancelChange", timeout_ms, (dkv_slice){0}, &asked);
    return answer(object, err, &asked);
}

PyObject *dkv_net_client_lose(PyObject *object, PyObject *args) {
    dkv_member_call asked = {0};
    Dkv__V1__DeclareLostRequest request = DKV__V1__DECLARE_LOST_REQUEST__INIT;
    uint8_t bytes[DKV_NAME_MAX + 8];
    unsigned timeout_ms;
    if (!PyArg_ParseTuple(args, "ssI:lose", &asked.node, &request.node_id, &timeout_ms))
        return NULL;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    if (strlen(request.node_id) > DKV_NAME_MAX) return answer(object, DKV_ERR_INVALID, &asked);
    request.in_map = true;
    dkv_slice packed = {bytes, dkv__v1__declare_lost_request__pack(&request, bytes)};
    int err = call(client, "/dkv.v1.Admin/DeclareLost", timeout_ms, packed, &asked);
    return answer(object, err, &asked);
}

PyObject *dkv_net_client_upgrade(PyObject *object, PyObject *args) {
    static const uint8_t cancel[] = {0x08, 0x01}; /* UpgradeRequest{cancel: true} */
    dkv_member_call asked = {0};
    unsigned timeout_ms;
    int cancels;
    if (!PyArg_ParseTuple(args, "spI:upgrade", &asked.node, &cancels, &timeout_ms)) return NULL;
    dkv_client *client = dkv_net_client_enter(object);
    if (!client) return NULL;
    dkv_slice request = {cancel, cancels ? sizeof cancel : 0};
    int err = call(client, "/dkv.v1.Admin/Upgrade", timeout_ms, request, &asked);
    return answer(object, err, &asked);
}
