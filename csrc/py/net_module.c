#include "py/net_module.h"

#include "rpc/issue.h"

static PyObject *net_ending(PyObject *module, PyObject *unused) {
    (void)unused;
    dkv_net_state *state = PyModule_GetState(module);
    state->exit_thread = PyThread_get_thread_ident();
    Py_RETURN_NONE;
}

static PyObject *net_issue_certificate(PyObject *module, PyObject *args) {
    const dkv_net_state *state = PyModule_GetState(module);
    dkv_issue wanted = {0};
    int is_node;
    char why[DKV_DETAIL_MAX];
    if (!PyArg_ParseTuple(args, "sszpI:issue_certificate", &wanted.directory, &wanted.name,
                          &wanted.hosts, &is_node, &wanted.valid_days)) {
        return NULL;
    }
    wanted.is_node = is_node != 0;
    int err = dkv_issue_certificate(&wanted, why);
    if (err) return dkv_py_raise(&state->errors, err, why);
    Py_RETURN_NONE;
}

static PyObject *net_certificate_hosts(PyObject *module, PyObject *args) {
    (void)module;
    const char *directory, *name;
    char hosts[DKV_ISSUE_HOSTS_MAX];
    if (!PyArg_ParseTuple(args, "ss:certificate_hosts", &directory, &name)) return NULL;
    dkv_issue_hosts(directory, name, hosts);
    return PyUnicode_FromString(hosts);
}

/* Imports the attribute `name` of the module `from`. A new reference, or NULL with an exception
 * set. */
static PyObject *import_class(const char *from, const char *name) {
    PyObject *module = PyImport_ImportModule(from);
    if (!module) return NULL;
    PyObject *class = PyObject_GetAttrString(module, name);
    Py_DECREF(module);
    return class;
}

static int net_exec(PyObject *module) {
    dkv_net_state *state = PyModule_GetState(module);
    if (dkv_py_errors_init(&state->errors)) return -1;
    state->version = import_class("dkv.version", "Version");
    if (!state->version) return -1;
    state->put_result = import_class("dkv.results", "PutResult");
    if (!state->put_result) return -1;
    state->get_result = import_class("dkv.results", "GetResult");
    if (!state->get_result) return -1;
    if (dkv_net_client_exec(module)) return -1;
    if (dkv_net_node_exec(module)) return -1;
    if (dkv_net_async_exec(module)) return -1;
    if (dkv_net_waits_exec(module)) return -1;
    return dkv_net_bench_exec(module);
}

static int net_traverse(PyObject *module, visitproc visit, void *arg) {
    dkv_net_state *state = PyModule_GetState(module);
    Py_VISIT(state->client_type);
    Py_VISIT(state->version);
    Py_VISIT(state->put_result);
    Py_VISIT(state->get_result);
    return dkv_py_errors_traverse(&state->errors, visit, arg);
}

static int net_clear(PyObject *module) {
    dkv_net_state *state = PyModule_GetState(module);
    Py_CLEAR(state->client_type);
    Py_CLEAR(state->version);
    Py_CLEAR(state->put_result);
    Py_CLEAR(state->get_result);
    dkv_py_errors_clear(&state->errors);
    return 0;
}

static void net_free(void *module) {
    net_clear(module);
}

static PyMethodDef net_methods[] = {
    {"issue_certificate", net_issue_certificate, METH_VARARGS,
     "issue_certificate($module, directory, name, hosts, is_node, valid_days, /)\n--\n\n"
     "See dkv.certificates."},
    {"certificate_hosts", net_certificate_hosts, METH_VARARGS,
     "certificate_hosts($module, directory, name, /)\n--\n\nSee dkv.tls.hosts."},
    {"ending", net_ending, METH_NOARGS,
     "ending()\n--\n\nCall it from the thread that shuts the interpreter down: from now on an "
     "error in another thread ends that thread silently."},
    {"command_keys", dkv_net_command_keys, METH_VARARGS,
     "command_keys($module, commands, database, /)\n--\n\nThe keys that the commands name, each "
     "after its database, and whether they may change."},
    {"command_row", dkv_net_command_row, METH_VARARGS,
     "command_row($module, name, /)\n--\n\nThe place of the key among the arguments of a command, "
     "whether it is a script, whether it writes, the place of the timeout of a blocking pop, "
     "whether its second key is a target, whether it adds an item, whether it writes a string or "
     "hash, and whether it always has one key. None if there is no such command."},
    {"command_wanted", dkv_net_command_wanted, METH_VARARGS,
     "command_wanted($module, commands, /)\n--\n\nIf the first command is a read of streams that "
     "blocks: the place of its first key, their number, and its timeout in ms. Otherwise None."},
    {"metrics", dkv_net_metrics, METH_NOARGS,
     "metrics()\n--\n\nAll metrics of a node: tuples of name, type, unit and meaning."},
    {0},
};

static PyModuleDef_Slot net_slots[] = {
    {Py_mod_exec, net_exec},
    {0, NULL},
};

static PyModuleDef net_definition = {
    PyModuleDef_HEAD_INIT,
    .m_name = "dkv._net",
    .m_doc = "The native part of dkv that talks to the network. Use dkv.connect instead.",
    .m_size = sizeof(dkv_net_state),
    .m_methods = net_methods,
    .m_slots = net_slots,
    .m_traverse = net_traverse,
    .m_clear = net_clear,
    .m_free = net_free,
};

PyMODINIT_FUNC PyInit__net(void) {
    return PyModuleDef_Init(&net_definition);
}
