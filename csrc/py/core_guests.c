/* The methods of dkv._core.World that carry the encoded requests and replies of ordinary clients
 * (dkv/sim/_guest.py). sim/clients.c routes and repeats the requests. */
#define PY_SSIZE_T_CLEAN /* for the lengths of `y#` */
#include "py/core_world.h"

#include <stdio.h>

#include "base/err.h"
#include "sim/reach.h"
#include "value/request.h"
#include "wire/wire.h"

typedef struct asking {
    dkv_world *world;
    unsigned client;
    int err;
    uint64_t number; /* of the operation */
    char why[DKV_DETAIL_MAX];
} asking;

static void submit(void *user, uint64_t id, const dkv_request *decoded) {
    (void)id;
    asking *a = user;
    dkv_request request = *decoded;
    if (dkv_op_has_commands(request.op)) request.op = dkv_commands_op(request.commands);
    a->err = dkv_request_check(&request, a->why);
    if (!a->err) a->err = dkv_world_submit(a->world, a->client, DKV_SIM_ANY, &request, &a->number);
}

PyObject *dkv_core_world_ask(PyObject *object, PyObject *args) {
    asking a = {.world = world_of(object), .err = DKV_ERR_INVALID};
    dkv_slice batch;
    if (!a.world || !PyArg_ParseTuple(args, "IO&:ask", &a.client, dkv_core_to_slice, &batch)) {
        return NULL;
    }
    int err = dkv_wire_each_request(batch, submit, &a);
    if (!err) err = a.err;
    if (err) return dkv_py_raise(errors_of(object), err, *a.why ? a.why : NULL);
    return PyLong_FromUnsignedLongLong(a.number);
}

static dkv_node_names names_of(const dkv_cluster_map *map, const dkv_sim_nodes *nodes) {
    dkv_node_names names = {.n = nodes->n};
    for (uint8_t i = 0; i < nodes->n; i++) {
        names.ids[i] = dkv_slice_of(map->members[nodes->nodes[i]].id);
    }
    return names;
}

/* Borrows from the operation and the map. */
static dkv_reply reply_of(const dkv_cluster_map *map, const dkv_sim_op *op) {
    const dkv_sim_result *result = &op->result;
    dkv_reply reply = {.err = result->err,
                       .outcome = result->outcome,
                       .version = result->version,
                       .value = result->value,
                       .type = result->type,
                       .reason = result->reason,
                       .has_answers = !result->err && dkv_op_has_answers(op->request.op),
                       .is_repeated = result->is_repeated,
                       .is_too_large = result->is_too_large,
                       .has_changed = result->has_changed,
                       .watch = result->watch,
                       .expires_ms = result->expires_ms,
                       .ttl_ms = result->ttl_ms,
                       .holding = names_of(map, &result->holding),
                       .missing = names_of(map, &result->missing),
                       .detail = dkv_slice_of(result->detail ? result->detail : ""),
                       .has_awaited = result->has_awaited,
                       .has_newer = result->has_newer,
                       .is_decided = dkv_request_is_decided(&op->request),
                       .was_present = result->was_present,
                       .number = result->number};
    if (result->has_changed) reply.seen = result->seen;
    return reply;
}

/* The client has ended the operation itself. Like client/, it names the nodes that it has asked. */
static void name_silent(const dkv_world *world, const dkv_sim_op *op, dkv_reply *reply) {
    dkv_node_names *names = &reply->missing;
    for (uint64_t number = op->last_attempt; number && names->n < DKV_REPLICAS_MAX;) {
        const dkv_sim_attempt *attempt = dkv_world_attempt(world, number);
        dkv_slice id = dkv_slice_of(dkv_world_machines(world)->members[attempt->node].id);
        if (!dkv_node_names_contain(names, id)) names->ids[names->n++] = id;
        number = attempt->previous;
    }
}

PyObject *dkv_core_world_answer(PyObject *object, PyObject *number) {
    uint64_t n;
    if (get_op(object, number, &n)) return NULL;
    const world_object *self = (world_object *)object;
    const dkv_sim_op *op = dkv_world_op(self->world, n);
    dkv_reply reply = reply_of(map_of(self), op);
    if (reply.err && !op->result_attempt) name_silent(self->world, op, &reply);
    dkv_buf out = {0};
    int err = dkv_wire_put_reply(&out, n, op->request.op, &reply);
    PyObject *batch = err ? PyErr_NoMemory() : dkv_core_bytes_new((dkv_slice){out.data, out.len});
    dkv_buf_free(&out);
    return batch;
}

PyObject *dkv_core_world_shed(PyObject *object, PyObject *number) {
    uint64_t n;
    if (get_op(object, number, &n)) return NULL;
    return PyBool_FromLong(dkv_world_shed(((world_object *)object)->world, n));
}

PyObject *dkv_core_world_ended(PyObject *object, PyObject *numbers) {
    PyObject *ended = PyList_New(0), *number, *unused;
    for (Py_ssize_t at = 0; ended && PyDict_Next(numbers, &at, &number, &unused);) {
        uint64_t n;
        if (get_op(object, number, &n) ||
            (dkv_world_op(((world_object *)object)->world, n)->answered_ns >= 0 &&
             PyList_Append(ended, number))) {
            Py_CLEAR(ended);
        }
    }
    return ended;
}

/* Keeps the GIL, because most calls take microseconds. */
PyObject *dkv_core_world_advance(PyObject *object, PyObject *end) {
    int64_t end_ns = PyLong_AsLongLong(end);
    dkv_world *world = PyErr_Occurred() ? NULL : world_of(object);
    if (!world) return NULL;
    int err = dkv_world_run_until_news(world, end_ns, PART_EVENTS);
    return err ? none_or_raise(object, err) : PyLong_FromLongLong(dkv_world_now(world));
}

PyObject *dkv_core_world_list_keys(PyObject *object, PyObject *args) {
    unsigned node;
    unsigned long long token, tag;
    int values, gaps, sizes, one_token, any_type, any_size, if_current;
    dkv_keys_request request = {0};
    if (!PyArg_ParseTuple(args, "IKKO&bppppppp:list_keys", &node, &token, &tag, dkv_core_to_slice,
                          &request.prefix, &request.database, &values, &gaps, &sizes, &one_token,
                          &any_type, &any_size, &if_current) ||
        check_node(object, node)) {
        return NULL;
    }
    request.from = (dkv_key_hash){token, tag};
    request.with_values = values;
    request.with_gaps = gaps;
    request.with_sizes = sizes;
    request.one_token = one_token;
    request.any_type = any_type;
    request.any_size = any_size;
    request.if_current = if_current;
    dkv_sim_page page;
    int err = dkv_world_list_keys(((world_object *)object)->world, (uint16_t)node, &request, &page);
    PyObject *reply = err || page.err
                          ? none_or_raise(object, err ? err : page.err)
                          : dkv_core_bytes_new((dkv_slice){page.encoded.data, page.encoded.len});
    dkv_sim_page_free(&page);
    return reply;
}

typedef struct snapshot_answer {
    bool has_come;
    int err;
    char why[DKV_DETAIL_MAX];
    dkv_buf page;
} snapshot_answer;

static void copy_answer(void *user, uint32_t id, const dkv_reply *reply) {
    (void)id;
    snapshot_answer *answer = user;
    answer->has_come = true;
    answer->err = reply->err;
    if (reply->err && reply->detail.len) {
        snprintf(answer->why, sizeof answer->why, "%.*s", (int)reply->detail.len,
                 (const char *)reply->detail.data);
    }
    if (!reply->err && reply->page) answer->err = dkv_wire_put_page(&answer->page, reply->page);
}

/* A node answers in time unless it ends, and then it never does. */
PyObject *dkv_core_world_snapshot(PyObject *object, PyObject *args) {
    unsigned node;
    unsigned long long token, tag;
    int action, with_values;
    dkv_snapshot_request request = {.is_admin = true};
    if (!PyArg_ParseTuple(args, "IiO&bO&KKp:snapshot", &node, &action, dkv_core_to_slice,
                          &request.handle, &request.database, dkv_core_to_slice, &request.key,
                          &token, &tag, &with_values) ||
        check_node(object, node)) {
        return NULL;
    }
    request.action = (dkv_snapshot_action)action;
    request.from = (dkv_key_hash){token, tag};
    request.with_values = with_values;
    dkv_world *world = ((world_object *)object)->world;
    snapshot_answer answer = {.err = DKV_ERR_UNAVAILABLE};
    bool waits = dkv_world_snapshot(world, (uint16_t)node, 1, &request, copy_answer, &answer);
    while (waits && !answer.has_come && dkv_world_is_running(world, (uint16_t)node)) {
        waits = dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, 1);
    }
    PyObject *reply =
        answer.err ? dkv_py_raise(errors_of(object), answer.err, *answer.why ? answer.why : NULL)
                   : dkv_core_bytes_new((dkv_slice){answer.page.data, answer.page.len});
    dkv_buf_free(&answer.page);
    return reply;
}

PyObject *dkv_core_world_cut_client(PyObject *object, PyObject *args) {
    unsigned client, node, ways;
    if (!PyArg_ParseTuple(args, "III:cut_client", &client, &node, &ways) ||
        check_node(object, node)) {
        return NULL;
    }
    dkv_world *world = ((world_object *)object)->world;
    return none_or_raise(object, dkv_world_cut_client(world, client, (uint16_t)node, ways));
}

PyObject *dkv_core_world_client_cuts(PyObject *object, PyObject *args) {
    unsigned client, node;
    if (!PyArg_ParseTuple(args, "II:client_cuts", &client, &node) || check_node(object, node)) {
        return NULL;
    }
    const dkv_world *world = ((world_object *)object)->world;
    return PyLong_FromUnsignedLong(dkv_world_client_cuts(world, client, (uint16_t)node));
}
