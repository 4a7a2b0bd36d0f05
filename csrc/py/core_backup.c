/* The types dkv._core.Ledger and dkv._core.BackupRound (backup/), for dkv/_backup/rounds.py. */
#include "backup/caches.h"
#include "backup/round.h"
#include "base/err.h"
#include "py/core_module.h"

typedef struct ledger_object {
    PyObject ob_base;
    dkv_backup_ledger ledger;
} ledger_object;

typedef struct round_object {
    PyObject ob_base;
    PyObject *ledger;
    PyObject *batches; /* a list that gets them */
    dkv_backup_round *round;
    uint16_t n_nodes;
} round_object;

static dkv_backup_ledger *ledger_of(PyObject *self) {
    return &((ledger_object *)self)->ledger;
}

static PyObject *raise_error(PyObject *self, int err) {
    const char *why = err == DKV_ERR_INVALID    ? "the entries or records of a backup are malformed"
                      : err == DKV_ERR_PROTOCOL ? "a node has sent the backup a malformed answer"
                                                : NULL;
    return PyErr_Occurred() ? NULL : dkv_py_raise(&dkv_core_state_of(self)->errors, err, why);
}

/* Frees the buffer. */
static PyObject *bytes_or_error(PyObject *self, int err, dkv_buf *buf) {
    PyObject *result = err ? raise_error(self, err) : dkv_core_bytes_new(dkv_buf_slice(buf));
    dkv_buf_free(buf);
    return result;
}

static void object_free(PyObject *self) {
    PyTypeObject *type = Py_TYPE(self);
    PyObject_Free(self);
    Py_DECREF(type);
}

/* ---- Ledger ---- */

static void ledger_dealloc(PyObject *self) {
    dkv_backup_ledger_free(ledger_of(self));
    object_free(self);
}

static Py_ssize_t ledger_length(PyObject *self) {
    return (Py_ssize_t)dkv_backup_saved_sum(ledger_of(self)).count;
}

static PyObject *ledger_apply(PyObject *self, PyObject *args) {
    dkv_backup_batch batch = {0};
    if (!PyArg_ParseTuple(args, "O&|O&O&:apply", dkv_core_to_slice, &batch.entries,
                          dkv_core_to_slice, &batch.page_ids, dkv_core_to_slice, &batch.labels))
        return NULL;
    int err = dkv_backup_ledger_add(ledger_of(self), &batch);
    return err ? raise_error(self, err) : Py_NewRef(Py_None);
}

static PyObject *ledger_sum(PyObject *self, PyObject *unused) {
    (void)unused;
    uint8_t bytes[DKV_BACKUP_SUM_BYTES];
    dkv_saved_sum sum = dkv_backup_saved_sum(ledger_of(self));
    dkv_backup_put_sum(bytes, sum.count, sum.digest);
    return dkv_core_bytes_new((dkv_slice){bytes, sizeof bytes});
}

static PyObject *ledger_entry(PyObject *self, PyObject *args) {
    dkv_slice key;
    uint8_t database;
    dkv_buf entry = {0};
    if (!PyArg_ParseTuple(args, "O&b:entry", dkv_core_to_slice, &key, &database)) return NULL;
    if (database >= DKV_DATABASES) return Py_NewRef(Py_None);
    dkv_key_hash hash = dkv_hash_key(database, key);
    dkv_version version = dkv_backup_ledger_version(ledger_of(self), hash);
    if (dkv_version_is_none(version)) return Py_NewRef(Py_None);
    return bytes_or_error(self, dkv_backup_add_entry(&entry, hash, version), &entry);
}

static PyObject *ledger_select(PyObject *self, PyObject *args) {
    dkv_slice records;
    PyObject *seen;
    dkv_buf chosen = {0};
    if (!PyArg_ParseTuple(args, "O&O!:select", dkv_core_to_slice, &records, Py_TYPE(self), &seen))
        return NULL;
    int err = dkv_backup_ledger_select(ledger_of(self), records, ledger_of(seen), &chosen);
    return bytes_or_error(self, err, &chosen);
}

static PyObject *ledger_classify(PyObject *self, PyObject *args) {
    dkv_slice entries, records;
    unsigned long long time_ms;
    PyObject *missing, *changed;
    dkv_buf surplus = {0};
    if (!PyArg_ParseTuple(args, "O&O&KO!O!:classify", dkv_core_to_slice, &entries,
                          dkv_core_to_slice, &records, &time_ms, Py_TYPE(self), &missing,
                          Py_TYPE(self), &changed)) {
        return NULL;
    }
    dkv_backup_ledger_difference to = {time_ms, ledger_of(missing), ledger_of(changed), &surplus};
    int err = dkv_backup_ledger_classify(ledger_of(self), entries, records, &to);
    return bytes_or_error(self, err, &surplus);
}

static PyObject *ledger_set_caches(PyObject *self, PyObject *args) {
    uint16_t caches;
    int omits;
    dkv_buf deletions = {0};
    if (!PyArg_ParseTuple(args, "Hp:set_caches", &caches, &omits)) return NULL;
    int err = dkv_backup_set_caches(ledger_of(self), caches, omits, &deletions);
    return bytes_or_error(self, err, &deletions);
}

static PyObject *ledger_count(PyObject *self, PyObject *args) {
    dkv_backup_caches caches;
    unsigned long long time_ms;
    if (!PyArg_ParseTuple(args, "HHK:count", &caches.whole, &caches.expiring, &time_ms)) {
        return NULL;
    }
    dkv_backup_census census = dkv_backup_count(ledger_of(self), caches, time_ms);
    return Py_BuildValue("(nn)", (Py_ssize_t)census.alive, (Py_ssize_t)census.lasting);
}

static PyMethodDef ledger_methods[] = {
    {"set_caches", ledger_set_caches, METH_VARARGS,
     "set_caches($self, caches, omits, /)\n--\n\nReturns the deletions of newly omitted keys."},
    {"count", ledger_count, METH_VARARGS,
     "count($self, whole, expiring, time_ms, /)\n--\n\nReturns the numbers of living and of "
     "lasting keys outside these caches."},
    {"apply", ledger_apply, METH_VARARGS,
     "apply($self, entries, page_ids=b'', labels=b'', /)\n--\n\nAdds a batch. The later entry "
     "wins."},
    {"sum", ledger_sum, METH_NOARGS,
     "sum($self, /)\n--\n\nReturns the number and the digest of the keys, in 24 bytes."},
    {"entry", ledger_entry, METH_VARARGS,
     "entry($self, key, database, /)\n--\n\nReturns the entry of a key, or None."},
    {"select", ledger_select, METH_VARARGS,
     "select($self, records, seen, /)\n--\n\nReturns the records that this ledger has and `seen` "
     "lacks, and adds them to `seen`."},
    {"classify", ledger_classify, METH_VARARGS,
     "classify($self, entries, records, time_ms, missing, changed, /)\n--\n\nSorts a batch of a "
     "comparison into the two ledgers, and returns the surplus records."},
    {0},
};

static PyType_Slot ledger_slots[] = {
    {Py_tp_doc, "Ledger()\n--\n\nThe keys and pages of a backup; see csrc/core/backup/ledger.h."},
    {Py_tp_dealloc, ledger_dealloc},
    {Py_tp_methods, ledger_methods},
    {Py_mp_length, ledger_length},
    {0, NULL},
};

/* ---- BackupRound ---- */

static int emit(void *user, const dkv_backup_batch *batch) {
    PyObject *one = Py_BuildValue(
        "(NNNNNn)", dkv_core_bytes_new(batch->entries), dkv_core_bytes_new(batch->page_ids),
        dkv_core_bytes_new(batch->records), dkv_core_bytes_new(batch->pages),
        dkv_core_bytes_new(batch->labels), (Py_ssize_t)batch->cache_bytes);
    bool has_failed = !one || PyList_Append(user, one);
    Py_XDECREF(one);
    return has_failed ? DKV_ERR_NO_MEMORY : DKV_OK;
}

static PyObject *round_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    static char *names[] = {"ledger", "n_nodes", "only_compares", "batches", NULL};
    const dkv_core_state *state = PyType_GetModuleState(type);
    PyObject *ledger, *batches;
    uint16_t n_nodes;
    int only_compares;
    if (!PyArg_ParseTupleAndKeywords(args, keywords, "O!HpO!:BackupRound", names,
                                     state->ledger_type, &ledger, &n_nodes, &only_compares,
                                     &PyList_Type, &batches)) {
        return NULL;
    }
    round_object *self = (round_object *)PyType_GenericAlloc(type, 0);
    if (!self) return NULL;
    self->ledger = Py_NewRef(ledger);
    self->batches = Py_NewRef(batches);
    self->n_nodes = n_nodes;
    self->round = dkv_backup_round_new(&(dkv_backup_options){
        ledger_of(ledger), n_nodes, only_compares, .emit = emit, .user = batches});
    if (self->round) return (PyObject *)self;
    Py_DECREF(self);
    return PyErr_NoMemory();
}

static void round_dealloc(PyObject *object) {
    round_object *self = (round_object *)object;
    dkv_backup_round_del(self->round);
    Py_DECREF(self->ledger);
    Py_DECREF(self->batches);
    object_free(object);
}

static PyObject *round_next(PyObject *object, PyObject *unused) {
    (void)unused;
    const round_object *self = (round_object *)object;
    int action = dkv_backup_round_next(self->round);
    if (action <= 0) return action ? raise_error(object, action) : Py_NewRef(Py_None);
    PyObject *questions = PyList_New(0);
    for (uint16_t node = 0; questions && node < self->n_nodes; node++) {
        dkv_slice question;
        if (!dkv_backup_round_question(self->round, node, &question)) continue;
        PyObject *pair = Py_BuildValue("(iN)", (int)node, dkv_core_bytes_new(question));
        if (!pair || PyList_Append(questions, pair)) Py_CLEAR(questions);
        Py_XDECREF(pair);
    }
    return questions ? Py_BuildValue("(iN)", action, questions) : NULL;
}

static PyObject *round_answer(PyObject *object, PyObject *args) {
    const round_object *self = (round_object *)object;
    dkv_slice answer;
    int node;
    if (!PyArg_ParseTuple(args, "iO&:answer", &node, dkv_core_to_slice, &answer)) return NULL;
    if (node < 0 || node >= self->n_nodes) {
        return dkv_py_raise_invalid(&dkv_core_state_of(object)->errors, "no node %d", node);
    }
    int err = dkv_backup_round_answer(self->round, (uint16_t)node, answer);
    return err ? raise_error(object, err) : Py_NewRef(Py_None);
}

static PyObject *round_may_go_on(PyObject *self, PyObject *unused) {
    (void)unused;
    return PyBool_FromLong(dkv_backup_round_may_go_on(((round_object *)self)->round));
}

static PyObject *round_covered(PyObject *self, PyObject *unused) {
    (void)unused;
    return PyFloat_FromDouble(dkv_backup_round_covered(((round_object *)self)->round));
}

static PyMethodDef round_methods[] = {
    {"next", round_next, METH_NOARGS,
     "next($self, /)\n--\n\nReturns the action and the (node, question) pairs of the next wave, or "
     "None for a moment. Appends to `batches`, even if it raises."},
    {"answer", round_answer, METH_VARARGS,
     "answer($self, node, answer, /)\n--\n\nTakes the answer of a node."},
    {"may_go_on", round_may_go_on, METH_NOARGS,
     "may_go_on($self, /)\n--\n\nWhether the round can do without the nodes that are late."},
    {"covered", round_covered, METH_NOARGS,
     "covered($self, /)\n--\n\nReturns the part of the ring that was compared."},
    {0},
};

static PyType_Slot round_slots[] = {
    {Py_tp_doc,
     "BackupRound(ledger, n_nodes, only_compares, batches)\n--\n\nSee csrc/core/backup/round.h."},
    {Py_tp_new, round_new},
    {Py_tp_dealloc, round_dealloc},
    {Py_tp_methods, round_methods},
    {0, NULL},
};

/* Returns a new reference. */
static PyObject *add_type(PyObject *module, const char *name, int size, PyType_Slot *slots) {
    PyType_Spec spec = {name, size, 0, Py_TPFLAGS_DEFAULT | Py_TPFLAGS_IMMUTABLETYPE, slots};
    PyObject *type = PyType_FromModuleAndSpec(module, &spec, NULL);
    if (type && PyModule_AddType(module, (PyTypeObject *)type)) Py_CLEAR(type);
    return type;
}

int dkv_core_backup_exec(PyObject *module) {
    dkv_core_state *state = PyModule_GetState(module);
    state->ledger_type = add_type(module, "dkv._core.Ledger", sizeof(ledger_object), ledger_slots);
    if (!state->ledger_type) return -1;
    PyObject *type = add_type(module, "dkv._core.BackupRound", sizeof(round_object), round_slots);
    if (!type) return -1;
    Py_DECREF(type);
    return 0;
}
