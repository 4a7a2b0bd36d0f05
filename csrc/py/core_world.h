/* The object behind dkv._core.World, for the files that define its methods. */
#ifndef DKV_PY_CORE_WORLD_H
#define DKV_PY_CORE_WORLD_H

#include "py/core_module.h"

#include <stdbool.h>

#include "sim/world.h"

#define PART_EVENTS 5000u /* between two checks for signals: some tens of milliseconds */

typedef struct world_object {
    PyObject base;         /* the same as PyObject_HEAD */
    dkv_world *world;      /* NULL after `discard` */
    PyObject *last_counts; /* only after `discard` */
    bool busy;             /* a thread runs it without the GIL */
} world_object;

static inline const dkv_py_errors *errors_of(PyObject *object) {
    return &dkv_core_state_of(object)->errors;
}

static inline const dkv_cluster_map *map_of(const world_object *self) {
    return dkv_world_machines(self->world);
}

/* Returns the world, or NULL with an exception set if it is gone or another thread is running it.
 */
static inline dkv_world *world_of(PyObject *object) {
    const world_object *self = (world_object *)object;
    if (self->world && !self->busy) return self->world;
    PyErr_SetString(PyExc_RuntimeError,
                    self->busy ? "another thread is using this world"
                               : "explore has freed the nodes of this world: run its seed again");
    return NULL;
}

static inline PyObject *none_or_raise(PyObject *object, int err) {
    return err ? dkv_py_raise(errors_of(object), err, NULL) : Py_NewRef(Py_None);
}

/* Reads the number of an existing operation. Returns 0, or -1 with an exception set. */
static inline int get_op(PyObject *object, PyObject *number, uint64_t *out) {
    const dkv_world *world = world_of(object);
    if (!world) return -1;
    *out = PyLong_AsUnsignedLongLong(number);
    if (PyErr_Occurred()) return -1;
    if (*out < dkv_world_ops(world)) return 0;
    PyErr_Format(PyExc_IndexError, "there is no operation %R", number);
    return -1;
}

/* Returns 0 if the node exists, or -1 with an exception set. */
static inline int check_node(PyObject *object, unsigned node) {
    if (!world_of(object)) return -1;
    if (node < map_of((world_object *)object)->n_members) return 0;
    PyErr_Format(PyExc_IndexError, "there is no node %u", node);
    return -1;
}

/* Like check_node, for an index in Python. */
static inline int get_node(PyObject *object, PyObject *index, uint16_t *out) {
    unsigned long node = PyLong_AsUnsignedLong(index);
    if (PyErr_Occurred() || check_node(object, node > UINT16_MAX ? UINT16_MAX : (unsigned)node)) {
        return -1;
    }
    *out = (uint16_t)node;
    return 0;
}

/* Appends what is new to a list. Both may be NULL after an error. */
static inline void append(PyObject **list, PyObject *item) {
    if (*list && (!item || PyList_Append(*list, item))) Py_CLEAR(*list);
    Py_XDECREF(item);
}

/* core_guests.c: the methods for ordinary clients. core_sim.c has their docstrings. */
PyObject *dkv_core_world_ask(PyObject *object, PyObject *args);
PyObject *dkv_core_world_answer(PyObject *object, PyObject *number);
PyObject *dkv_core_world_shed(PyObject *object, PyObject *number);
PyObject *dkv_core_world_ended(PyObject *object, PyObject *numbers);
PyObject *dkv_core_world_advance(PyObject *object, PyObject *end);
PyObject *dkv_core_world_list_keys(PyObject *object, PyObject *args);
PyObject *dkv_core_world_snapshot(PyObject *object, PyObject *args);
PyObject *dkv_core_world_cut_client(PyObject *object, PyObject *args);
PyObject *dkv_core_world_client_cuts(PyObject *object, PyObject *args);

/* core_sockets.c: those for the client ports of the nodes. */
PyObject *dkv_core_world_connect(PyObject *object, PyObject *args);
PyObject *dkv_core_world_send(PyObject *object, PyObject *args);
PyObject *dkv_core_world_receive(PyObject *object, PyObject *number);
PyObject *dkv_core_world_disconnect(PyObject *object, PyObject *number);

/* core_members.c: those for membership changes, restarts and the status. */
PyObject *dkv_core_world_add_machine(PyObject *object, PyObject *member);
PyObject *dkv_core_world_retire(PyObject *object, PyObject *index);
PyObject *dkv_core_world_ask_members(PyObject *object, PyObject *args);
PyObject *dkv_core_world_is_changing(PyObject *object, PyObject *unused);
PyObject *dkv_core_world_leave(PyObject *object, PyObject *index);
PyObject *dkv_core_world_status(PyObject *object, PyObject *index);
PyObject *dkv_core_world_shares(PyObject *object, PyObject *args);
PyObject *dkv_core_world_disturbances(PyObject *object, PyObject *index);

#endif
