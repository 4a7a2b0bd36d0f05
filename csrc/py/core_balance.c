/* dkv._core.balance and dkv._core.plan_teams choose the tokens of nodes. */
#include <stdlib.h>

#include "base/err.h"
#include "py/args.h"
#include "py/core_module.h"
#include "ring/balance.h"
#include "ring/team_plan.h"

static PyObject *result_new(const dkv_cluster_map *map, const double *fair) {
    PyObject *indices = PyTuple_New(map->n_members), *shares = PyTuple_New(map->n_members);
    for (uint16_t m = 0; indices && shares && m < map->n_members; m++) {
        PyObject *one = dkv_py_token_indices_new(&map->members[m]),
                 *share = PyFloat_FromDouble(fair[m]);
        if (!one || PyTuple_SetItem(indices, m, one)) Py_CLEAR(indices);
        if (!share || PyTuple_SetItem(shares, m, share)) Py_CLEAR(shares);
    }
    PyObject *both = indices && shares ? PyTuple_Pack(2, indices, shares) : NULL;
    Py_XDECREF(indices);
    Py_XDECREF(shares);
    return both;
}

static int read_counts(PyObject *counts, uint16_t n, uint32_t *out) {
    for (uint16_t m = 0; m < n; m++) {
        PyObject *count = PySequence_GetItem(counts, m);
        if (count) out[m] = (uint32_t)PyLong_AsUnsignedLong(count);
        Py_XDECREF(count);
        if (PyErr_Occurred()) return -1;
    }
    return 0;
}

static PyObject *module_balance(PyObject *module, PyObject *args) {
    const dkv_core_state *state = PyModule_GetState(module);
    PyObject *replication, *members, *counts, *result = NULL;
    dkv_cluster_map *map;
    if (!PyArg_ParseTuple(args, "OOO:balance", &replication, &members, &counts)) return NULL;
    if (dkv_py_map_new(&state->errors, "ring", replication, members, &map)) return NULL;
    uint32_t n_tokens[DKV_MEMBERS_MAX];
    double fair[DKV_MEMBERS_MAX];
    if (!read_counts(counts, map->n_members, n_tokens)) {
        int err;
        Py_BEGIN_ALLOW_THREADS;
        err = dkv_balance(map, n_tokens);
        if (!err) err = dkv_balance_fair_shares(map, fair);
        Py_END_ALLOW_THREADS;
        result = err ? dkv_py_raise(&state->errors, err, NULL) : result_new(map, fair);
    }
    dkv_cluster_map_del(map);
    return result;
}

static PyObject *members_new(const dkv_cluster_map *map) {
    PyObject *members = PyList_New(map->n_members);
    for (uint16_t m = 0; members && m < map->n_members; m++) {
        PyObject *one = dkv_py_member_new(&map->members[m]);
        if (!one || PyList_SetItem(members, m, one)) Py_CLEAR(members);
    }
    return members;
}

static PyObject *module_plan_teams(PyObject *module, PyObject *args) {
    const dkv_py_errors *errors = &((const dkv_core_state *)PyModule_GetState(module))->errors;
    PyObject *n, *members, *former_n, *former_members, *result = NULL;
    dkv_cluster_map *map, *former = NULL;
    int regroups;
    if (!PyArg_ParseTuple(args, "OOOOp:plan_teams", &n, &members, &former_n, &former_members,
                          &regroups) ||
        dkv_py_map_new(errors, "ring", n, members, &map)) {
        return NULL;
    }
    if (former_members == Py_None ||
        !dkv_py_map_new(errors, "ring", former_n, former_members, &former)) {
        dkv_ring *before = NULL;
        int err;
        Py_BEGIN_ALLOW_THREADS;
        err = former ? dkv_ring_new(former, &before) : DKV_OK;
        if (!err) err = dkv_teams_plan(map, (dkv_team_options){before, .regroups = regroups});
        Py_END_ALLOW_THREADS;
        result = err ? dkv_py_raise(errors, err, NULL) : members_new(map);
        dkv_ring_del(before);
        dkv_cluster_map_del(former);
    }
    dkv_cluster_map_del(map);
    return result;
}

static PyMethodDef functions[] = {
    {"plan_teams", module_plan_teams, METH_VARARGS,
     "plan_teams(replication, members, former_replication, former, regroups, /)\n--\n\nReturns the "
     "members with the tokens of their teams."},
    {"balance", module_balance, METH_VARARGS,
     "balance(replication, members, n_tokens, /)\n--\n\nReturns the token indices and the fair "
     "share of each member."},
    {0},
};

int dkv_core_balance_exec(PyObject *module) {
    return PyModule_AddFunctions(module, functions);
}
