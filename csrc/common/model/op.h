/* What clients can ask about keys. The table in op.c is the only list of these operations: the
 * node, the clients, the simulator and the metrics take their properties from it. */
#ifndef DKV_MODEL_OP_H
#define DKV_MODEL_OP_H

#include <stdbool.h>

/* The numbers of these enumerations are the same as in proto/dkv.proto. */
typedef enum dkv_op {
    DKV_OP_GET = 1,
    DKV_OP_PUT = 2,
    DKV_OP_DELETE = 3,
    DKV_OP_INCREMENT = 4,   /* adds to a whole number */
    DKV_OP_COMMAND = 5,     /* runs a list of commands, of which some may write (value/request.h) */
    DKV_OP_QUERY = 6,       /* the same, if all of them only read. On the wire it is a COMMAND */
    DKV_OP_WAIT = 7,        /* reads the key when it has changed (model/wait.h) */
    DKV_OP_TRANSACTION = 8, /* runs commands on several keys (model/transaction.h) */
} dkv_op;

#define DKV_OP_LAST DKV_OP_TRANSACTION

static inline bool dkv_op_has_commands(dkv_op op) {
    return op == DKV_OP_COMMAND || op == DKV_OP_QUERY;
}

static inline bool dkv_op_has_answers(dkv_op op) {
    return dkv_op_has_commands(op) || op == DKV_OP_TRANSACTION;
}

/* What must be true before a write changes the key. Such writes are decided by a majority of the
 * replicas, see coordinator/round/update.c. */
typedef enum dkv_condition {
    DKV_IF_UNKNOWN = 0, /* the write does not depend on the key's value, and nobody looks at it */
    DKV_IF_ANY = 1,     /* always true. The answer can contain the value before the write */
    DKV_IF_ABSENT = 2,
    DKV_IF_PRESENT = 3,
    DKV_IF_VERSION = 4, /* the key has a value with this version */
    DKV_IF_WRITTEN = 5, /* always refused. Before 0.6.0, a node used it to ask a peer whether an
                           ordinary write with this version was still the newest one */
} dkv_condition;

#define DKV_CONDITION_LAST DKV_IF_WRITTEN

/* How many of the N replicas must answer. */
typedef enum dkv_level {
    DKV_LEVEL_DEFAULT = 0, /* as the table says */
    DKV_LEVEL_ONE = 1,
    DKV_LEVEL_QUORUM = 2, /* N / 2 + 1 */
    DKV_LEVEL_ALL = 3,
} dkv_level;

typedef struct dkv_op_facts {
    const char *name; /* in metrics and in messages to people */
    bool reads;       /* the answer contains the value, so the user needs the right to read */
    bool writes;      /* the key may change, so the user needs the right to write */
    dkv_level level;  /* if the request names none */
} dkv_op_facts;

/* By operation. Number 0 is none; it counts as a write, because a client that sends an unknown
 * operation may have meant one. */
extern const dkv_op_facts dkv_ops[DKV_OP_LAST + 1];

static inline bool dkv_op_is_known(dkv_op op) {
    return op >= DKV_OP_GET && op <= DKV_OP_LAST;
}

static inline const dkv_op_facts *dkv_op_facts_of(dkv_op op) {
    return &dkv_ops[dkv_op_is_known(op) ? op : 0];
}

static inline bool dkv_op_writes(dkv_op op) {
    return dkv_op_facts_of(op)->writes;
}

/* `level`, or the default of the operation. */
static inline dkv_level dkv_op_level(dkv_op op, dkv_level level) {
    return level == DKV_LEVEL_DEFAULT ? dkv_op_facts_of(op)->level : level;
}

#endif
