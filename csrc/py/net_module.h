/* The extension module dkv._net: client and embedded node. Each file net_<type>.c has one function
 * that adds its type to the module. */
#ifndef DKV_PY_NET_MODULE_H
#define DKV_PY_NET_MODULE_H

#include <protobuf-c/protobuf-c.h>
#include <Python.h>
#include <stdbool.h>

#include "client/client.h"
#include "py/errors.h"
#include "py/grpc_library.h"

typedef struct dkv_net_state {
    dkv_py_errors errors;
    PyObject *client_type;     /* dkv._net.Client */
    unsigned long exit_thread; /* the thread that is shutting the interpreter down; 0: none yet */
    PyObject *version;         /* dkv.version.Version */
    PyObject *put_result;      /* dkv.results.PutResult */
    PyObject *get_result;      /* dkv.results.GetResult */
} dkv_net_state;

/* The module state that belongs to `self`. The types of this module cannot be subclassed. */
static inline dkv_net_state *dkv_net_state_of(PyObject *self) {
    return PyType_GetModuleState(Py_TYPE(self));
}

/* ---- net_threads.c ---- */

/* Returns true, with an exception set, if this process was forked from one that had used gRPC.
 * Otherwise it records that this process uses gRPC. */
bool dkv_net_is_forked(const dkv_net_state *state);

/* Release the GIL before a client call that can be interrupted, and take it again afterwards. */
void dkv_net_release_gil(void);
void dkv_net_take_gil(void);

/* The function for dkv_client_options.interrupted. `closed` points to a bool that also ends the
 * wait. Returns true after Ctrl-C, with an exception set, or if `closed` is true, without one. */
bool dkv_net_is_interrupted(void *closed);

/* While the interpreter shuts down, nodes stop although daemon threads still use them, and the
 * errors in these threads help nobody. If the interpreter is shutting down and this is not the
 * thread that does it, this function replaces the current exception with SystemExit, which ends the
 * thread silently. */
void dkv_net_end_quietly(const dkv_net_state *state);

/* Whether the interpreter is finalizing. Threads that were inside a call never return then, and
 * their stacks are lost. */
bool dkv_net_is_finalizing(void);

/* ---- net_grpc.c ---- */

/* Loads gRPC, and everything that needs it. INTERNAL, with a sentence in `why` (DKV_DETAIL_MAX
 * bytes). */
int dkv_net_grpc(const dkv_grpc_library **out, char *why);

/* ---- net_users.c ---- */

/* The object dkv._net.Client. */
typedef struct dkv_net_client {
    PyObject_HEAD dkv_client *client;
    size_t users;
    unsigned forks; /* value of dkv_client_forks for which `users` is right */
    bool closed;
    uint8_t database; /* of all its keys */
} dkv_net_client;

/* Returns the client of `object`, a dkv._net.Client. It stays valid until dkv_net_client_leave,
 * which must be called, even after a close. NULL with an exception set if the client is closed. */
dkv_client *dkv_net_client_enter(PyObject *object);
void dkv_net_client_leave(PyObject *object);

/* Call it before anything else. In the child of a fork, the first call opens the client again. If
 * that is impossible, returns false with an exception set. */
bool dkv_net_client_follow_fork(PyObject *object);

/* Frees the wrapped client, which nobody may be using. */
void dkv_net_client_free(dkv_net_client *self);

/* ---- net_map.c: methods of dkv._net.Client ---- */

PyObject *dkv_net_client_map(PyObject *object, PyObject *unused);
PyObject *dkv_net_client_update(PyObject *object, PyObject *args);
PyObject *dkv_net_client_change(PyObject *object, PyObject *args);
PyObject *dkv_net_client_lose(PyObject *object, PyObject *args);
PyObject *dkv_net_client_recover(PyObject *object, PyObject *args);
PyObject *dkv_net_client_cancel_change(PyObject *object, PyObject *args);
PyObject *dkv_net_client_upgrade(PyObject *object, PyObject *args);

/* ---- net_snapshots.c: a method of dkv._net.Client ---- */

PyObject *dkv_net_client_snapshot(PyObject *object, PyObject *args);

/* ---- net_metrics.c: a function of the module ---- */

PyObject *dkv_net_metrics(PyObject *module, PyObject *unused);

/* ---- types: 0, or -1 with an exception set ---- */

int dkv_net_client_exec(PyObject *module);
int dkv_net_node_exec(PyObject *module);
int dkv_net_bench_exec(PyObject *module);
int dkv_net_async_exec(PyObject *module);
int dkv_net_waits_exec(PyObject *module);

/* ---- net_commands.c: new references, or NULL with an exception set ---- */

/* Packs a sequence of commands, each a sequence of arguments, into bytes (model/commands.h). */
PyObject *dkv_net_commands_new(const dkv_net_state *state, PyObject *commands);

/* Fills in a request with commands from a tuple (awaits_all, (hlc, origin, since, was_present)),
 * whose second part is the watch. Accepts NULL. Returns 0, or -1 with an exception set. */
int dkv_net_command_options_get(PyObject *from, dkv_request *to);

/* Raises the error of a call that has failed. */
void dkv_net_raise_for(const dkv_net_state *state, const dkv_member_call *call);

/* The function dkv._net.command_row. */
PyObject *dkv_net_command_row(PyObject *module, PyObject *args);

/* A Python list of these answers, which are valid. */
PyObject *dkv_net_answers_new(const dkv_net_state *state, dkv_slice list);

/* The same for the values with which a transaction was refused; NotImplemented stands for one that
 * the node has not sent. */
PyObject *dkv_net_previous_new(const dkv_net_state *state, dkv_slice list);

/* ---- net_transactions.c: new references, or NULL with an exception set ---- */

#define DKV_NET_TRANSACTION_DOC                                                              \
    "transaction($self, proposal, level, timeout_ms, awaits_all, /)\n--\n\nRuns a "          \
    "dkv._client.requests.Proposal. The result is its answers, and whether they are from a " \
    "receipt."

/* Fills in a request from the arguments of the method `transaction`. Returns the bytes object from
 * which the request borrows. */
PyObject *dkv_net_transaction_get(const dkv_net_state *state, PyObject *args, uint8_t database,
                                  dkv_request *to);

/* The function dkv._net.command_keys. */
PyObject *dkv_net_command_keys(PyObject *module, PyObject *args);

/* The function dkv._net.command_wanted. */
PyObject *dkv_net_command_wanted(PyObject *module, PyObject *args);

/* ---- net_results.c ---- */

typedef enum dkv_net_form {
    DKV_NET_VALUE,    /* reads return bytes */
    DKV_NET_DETAILED, /* reads return GetResult, writes PutResult */
    DKV_NET_TTL,      /* reads return the seconds until the key expires, or None */
    DKV_NET_RECORD,   /* reads return (value, version, expires_ms, type), also for a collection */
    DKV_NET_WATCHED,  /* commands return (answers, watch) */
} dkv_net_form;

#define DKV_NET_FRESH 101u /* as a level: ONE with `is_fresh`, as in dkv/_client/calls.py */

static inline void dkv_net_set_level(dkv_request *request, unsigned long level) {
    request->is_fresh = level == DKV_NET_FRESH;
    request->level = request->is_fresh ? DKV_LEVEL_ONE : (dkv_level)level;
}

static inline bool dkv_net_takes_any_type(dkv_net_form form) {
    return form == DKV_NET_TTL || form == DKV_NET_RECORD;
}

/* Fills in what a conditional write needs from a tuple (condition, hlc, origin, by, ttl_ms,
 * keeps_value, keeps_end). Returns 0, or -1 with an exception set. */
int dkv_net_condition_get(PyObject *from, dkv_request *to);

/* Fills in a WAIT from a tuple ((hlc, origin, digest, is_known), omits_value, timeout_ms). Returns
 * 0, or -1 with an exception set. */
int dkv_net_wait_get(PyObject *from, dkv_request *to);

/* Fills in the time to live from a list of milliseconds, unless `ttls` is NULL or None. Returns 0,
 * or -1 with an exception set. */
int dkv_net_ttl_get(PyObject *ttls, Py_ssize_t index, dkv_request *to);

/* Creates the result of a successful operation. A new reference, or NULL with an exception set. */
PyObject *dkv_net_result_new(const dkv_net_state *state, const dkv_client_op *op,
                             dkv_net_form form);

/* Creates the exception for a failed operation, with its outcome, nodes and version. A new
 * reference, or NULL with another exception set. */
PyObject *dkv_net_error_new(const dkv_net_state *state, const dkv_client_op *op);

/* As an element of a list: the result, None for a read of a key that does not exist, or the
 * exception; for a copy, whether it is now the newest write of its key. */
PyObject *dkv_net_outcome_new(const dkv_net_state *state, const dkv_client_op *op);

/* Creates a dkv.version.Version. A new reference, or NULL with an exception set. */
PyObject *dkv_net_version_new(const dkv_net_state *state, dkv_version version);

/* ---- net_batch.c ---- */

#define DKV_NET_SECTION 1024u /* operations of a bulk call that are started together */

/* Python lists of the same length. */
typedef struct dkv_net_lists {
    PyObject *keys;
    PyObject *values;   /* NULL unless they are puts */
    PyObject *versions; /* NULL unless they come from an export: tuples of hlc, origin, end and
                           perhaps type. With a version, they copy that write */
    PyObject *ttls;     /* see dkv_net_ttl_get */
} dkv_net_lists;

/* Runs the operation of `request` for each key. Returns a list with a result or an exception for
 * each key; None for a read of a key that does not exist; and for a copy, whether it is now the
 * newest write of its key. Returns NULL with an exception set if the whole call failed. */
PyObject *dkv_net_run_many(const dkv_net_state *state, dkv_client *client,
                           const dkv_request *request, dkv_net_lists lists);

/* ---- net_message.c ---- */

/* Converts a serialised message to a dict of its fields. `descriptor` describes its type. A new
 * reference, or NULL with an exception set. */
PyObject *dkv_net_message_new(const dkv_net_state *state,
                              const ProtobufCMessageDescriptor *descriptor, dkv_slice bytes);

#endif
