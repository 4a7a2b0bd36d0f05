/* The methods of dkv._core.World for sockets to the client ports of its nodes, see sim/port.h. */
#define PY_SSIZE_T_CLEAN /* for the length of `y#` */
#include "py/core_world.h"

#include "script/script.h"
#include "sim/port.h"

/* Reads the number of an open socket. Returns its world, or NULL with an exception set. */
static dkv_world *get_socket(PyObject *object, PyObject *number, uint64_t *out) {
    dkv_world *world = world_of(object);
    if (!world) return NULL;
    *out = PyLong_AsUnsignedLongLong(number);
    if (PyErr_Occurred()) return NULL;
    if (dkv_world_has_socket(world, *out)) return world;
    PyErr_Format(PyExc_IndexError, "there is no socket %R", number);
    return NULL;
}

PyObject *dkv_core_world_connect(PyObject *object, PyObject *args) {
    static const dkv_redis_interpreter lua = {dkv_script_run, dkv_script_check, dkv_script_name};
    unsigned client, node;
    uint64_t socket;
    if (!PyArg_ParseTuple(args, "II:connect", &client, &node) || check_node(object, node))
        return NULL;
    int err = dkv_world_connect(world_of(object), client, (uint16_t)node, &lua, &socket);
    return err ? none_or_raise(object, err) : PyLong_FromUnsignedLongLong(socket);
}

PyObject *dkv_core_world_send(PyObject *object, PyObject *args) {
    PyObject *number;
    const char *data;
    Py_ssize_t len;
    uint64_t socket;
    if (!PyArg_ParseTuple(args, "Oy#:send", &number, &data, &len)) return NULL;
    dkv_world *world = get_socket(object, number, &socket);
    if (!world) return NULL;
    dkv_slice bytes = {(const uint8_t *)data, (size_t)len};
    return none_or_raise(object, dkv_world_send(world, socket, bytes));
}

PyObject *dkv_core_world_receive(PyObject *object, PyObject *number) {
    uint64_t socket;
    dkv_world *world = get_socket(object, number, &socket);
    if (!world) return NULL;
    dkv_buf *received = dkv_world_received(world, socket);
    PyObject *both =
        Py_BuildValue("iy#", (int)dkv_world_socket_phase(world, socket),
                      received->len ? (const char *)received->data : "", (Py_ssize_t)received->len);
    if (both) dkv_buf_free(received);
    return both;
}

PyObject *dkv_core_world_disconnect(PyObject *object, PyObject *number) {
    uint64_t socket;
    dkv_world *world = get_socket(object, number, &socket);
    if (!world) return NULL;
    dkv_world_close(world, socket);
    Py_RETURN_NONE;
}
