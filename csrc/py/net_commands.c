/* Converts commands from Python objects, and their answers to Python objects. */
#include "base/err.h"
#include "model/commands.h"
#include "py/args.h"
#include "py/net_module.h"
#include "value/stream_reads.h"

/* ---- commands ---- */

static bool is_sequence(PyObject *object) {
    if (PyList_Check(object) || PyTuple_Check(object)) return true;
    PyErr_SetString(PyExc_TypeError, "commands and their arguments must be in lists or tuples");
    return false;
}

static int add_command(const dkv_net_state *state, PyObject *command, dkv_buf *list) {
    PyObject *arguments = is_sequence(command) ? PySequence_Tuple(command) : NULL;
    if (!arguments) return -1;
    size_t n = (size_t)PyTuple_Size(arguments), pinned = 0;
    dkv_py_bytes *pins = PyMem_Calloc(n + 1, sizeof *pins);
    dkv_slice *at = PyMem_Calloc(n + 1, sizeof *at);
    for (; pins && at && pinned < n; pinned++) {
        PyObject *argument = PyTuple_GetItem(arguments, (Py_ssize_t)pinned);
        if (dkv_py_bytes_get(&state->errors, argument, "an argument", &pins[pinned])) break;
        at[pinned] = pins[pinned].slice;
    }
    bool failed = !pins || !at || pinned < n || dkv_commands_add(list, (dkv_args){at, n});
    if (failed && !PyErr_Occurred()) PyErr_NoMemory();
    while (pinned) dkv_py_bytes_release(&pins[--pinned]);
    PyMem_Free(at);
    PyMem_Free(pins);
    Py_DECREF(arguments);
    return failed ? -1 : 0;
}

PyObject *dkv_net_commands_new(const dkv_net_state *state, PyObject *commands) {
    PyObject *all = is_sequence(commands) ? PySequence_Tuple(commands) : NULL;
    if (!all) return NULL;
    dkv_buf list = {0};
    int failed = 0;
    for (Py_ssize_t i = 0; !failed && i < PyTuple_Size(all); i++) {
        failed = add_command(state, PyTuple_GetItem(all, i), &list);
    }
    PyObject *packed =
        failed ? NULL : PyBytes_FromStringAndSize((const char *)list.data, (Py_ssize_t)list.len);
    dkv_buf_free(&list);
    Py_DECREF(all);
    return packed;
}

int dkv_net_command_options_get(PyObject *from, dkv_request *to) {
    int awaits_all, was_present;
    unsigned long long hlc, origin, since;
    if (!from) return 0;
    if (!PyArg_Parse(from, "(p(KKKp))", &awaits_all, &hlc, &origin, &since, &was_present)) {
        return -1;
    }
    to->awaits_all = awaits_all != 0;
    to->watch = (dkv_watch){{hlc, origin}, since, was_present != 0};
    return 0;
}

PyObject *dkv_net_command_row(PyObject *module, PyObject *args) {
    (void)module;
    Py_buffer name;
    if (!PyArg_ParseTuple(args, "y*:command_row", &name)) return NULL;
    const dkv_command *command = dkv_command_find((dkv_slice){name.buf, (size_t)name.len});
    PyBuffer_Release(&name);
    if (!command) return Py_NewRef(Py_None);
    bool pops = command->type == DKV_TYPE_LIST || command->type == DKV_TYPE_SORTED_SET;
    int timeout_at = !command->blocks || !pops ? 0 : command->keys == DKV_KEYS_COUNTED ? 1 : -1;
    return Py_BuildValue("(iNNiNNNN)", command->key_at, PyBool_FromLong(command->is_script),
                         PyBool_FromLong(command->writes), timeout_at,
                         PyBool_FromLong(command->keys == DKV_KEYS_TWO),
                         PyBool_FromLong(command->adds), PyBool_FromLong(command->fills),
                         PyBool_FromLong(command->keys == DKV_KEYS_ONE));
}

PyObject *dkv_net_command_wanted(PyObject *module, PyObject *args) {
    PyObject *commands;
    if (!PyArg_ParseTuple(args, "O:command_wanted", &commands)) return NULL;
    PyObject *packed = dkv_net_commands_new(PyModule_GetState(module), commands);
    if (!packed) return NULL;
    dkv_slice list = {(const uint8_t *)PyBytes_AsString(packed), (size_t)PyBytes_Size(packed)};
    dkv_buf room = {0};
    dkv_args words;
    dkv_wanted wanted;
    bool has_words = dkv_commands_check(list) > 0;
    int err = has_words ? dkv_commands_next(&list, &room, &words) : DKV_OK;
    const dkv_command *row = has_words && !err ? dkv_command_find(words.at[0]) : NULL;
    bool blocks =
        row && row->keys == DKV_KEYS_STREAMS && dkv_stream_read_blocks(row, words, &wanted);
    dkv_buf_free(&room);
    Py_DECREF(packed);
    if (!blocks) return err ? PyErr_NoMemory() : Py_NewRef(Py_None);
    return Py_BuildValue("(nnK)", (Py_ssize_t)wanted.key_at, (Py_ssize_t)wanted.n_keys,
                         (unsigned long long)wanted.timeout_ms);
}

/* ---- answers ---- */

static PyObject *answer_new(const dkv_net_state *state, dkv_slice *list);

static PyObject *items_new(const dkv_net_state *state, dkv_slice *list, uint32_t n, bool in_pairs) {
    PyObject *items = PyList_New(in_pairs ? n / 2 : n);
    for (Py_ssize_t i = 0; items && i < PyList_Size(items); i++) {
        PyObject *item = answer_new(state, list);
        if (item && in_pairs) item = Py_BuildValue("(NN)", item, answer_new(state, list));
        if (!item || PyList_SetItem(items, i, item)) Py_CLEAR(items);
    }
    return items;
}

/* Makes a set or a dict of `items` (stolen; may be NULL). A script can return one with items that
 * Python cannot hash; then they stay in their list. */
static PyObject *hashed_new(PyTypeObject *type, PyObject *items) {
    PyObject *made = items ? PyObject_CallFunctionObjArgs((PyObject *)type, items, NULL) : NULL;
    if (items && !made && PyErr_ExceptionMatches(PyExc_TypeError)) {
        PyErr_Clear();
        return items;
    }
    Py_XDECREF(items);
    return made;
}

static PyObject *error_new(const dkv_net_state *state, dkv_slice text) {
    PyObject *copy = PyBytes_FromStringAndSize((const char *)text.data, (Py_ssize_t)text.len);
    if (!copy) return NULL;
    const char *sentence = PyBytes_AsString(copy);
    int err = strncmp(sentence, "WRONGTYPE", 9) == 0 ? DKV_ERR_WRONGTYPE : DKV_ERR_INVALID;
    PyObject *error = dkv_py_error_new(&state->errors, err, sentence);
    Py_DECREF(copy);
    return error;
}

static PyObject *answer_new(const dkv_net_state *state, dkv_slice *list) {
    dkv_answer answer = dkv_answers_next(list);
    const char *bytes = (const char *)answer.bytes.data;
    Py_ssize_t len = (Py_ssize_t)answer.bytes.len;
    switch (answer.kind) {
    case DKV_ANSWER_PUBLICATIONS:
    case DKV_ANSWER_NOTIFICATIONS:
    case DKV_ANSWER_NIL:
    case DKV_ANSWER_NIL_ARRAY: break;
    case DKV_ANSWER_INTEGER: return PyLong_FromLongLong(answer.number);
    case DKV_ANSWER_DOUBLE: return PyFloat_FromDouble(answer.real);
    case DKV_ANSWER_BYTES: return PyBytes_FromStringAndSize(bytes, len);
    case DKV_ANSWER_STATUS: return PyUnicode_DecodeUTF8(bytes, len, "replace");
    case DKV_ANSWER_ERROR: return error_new(state, answer.bytes);
    case DKV_ANSWER_POINT:
    case DKV_ANSWER_ARRAY: return items_new(state, list, answer.n, false);
    case DKV_ANSWER_SET: return hashed_new(&PySet_Type, items_new(state, list, answer.n, false));
    case DKV_ANSWER_BY_KEY:
    case DKV_ANSWER_MAP: return hashed_new(&PyDict_Type, items_new(state, list, answer.n, true));
    case DKV_ANSWER_PAIRS: return items_new(state, list, answer.n, true);
    }
    return Py_NewRef(Py_None);
}

PyObject *dkv_net_answers_new(const dkv_net_state *state, dkv_slice list) {
    return items_new(state, &list, (uint32_t)dkv_answers_check(list), false);
}

PyObject *dkv_net_previous_new(const dkv_net_state *state, dkv_slice list) {
    PyObject *items = PyList_New(dkv_answers_check(list));
    for (Py_ssize_t i = 0; items && i < PyList_Size(items); i++) {
        bool is_left_out = list.data[0] == DKV_ANSWER_NIL_ARRAY;
        if (is_left_out) dkv_answers_next(&list);
        PyObject *item = is_left_out ? Py_NewRef(Py_NotImplemented) : answer_new(state, &list);
        if (!item || PyList_SetItem(items, i, item)) Py_CLEAR(items);
    }
    return items;
}
