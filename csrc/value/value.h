/* Commands on the value of one key, with the names, arguments and answers of Redis 7.0.
 *
 * A command is a pure function of its arguments, the value, and the context. It knows nothing of
 * replicas, rounds or connections, so a round may run it again before it sends its record. A
 * command that fails answers with an error, and leaves the value as it was. A collection that
 * becomes empty is absent. */
#ifndef DKV_VALUE_VALUE_H
#define DKV_VALUE_VALUE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/rand.h"
#include "model/commands.h"
#include "model/record.h"

/* The value of a key between two commands. All zero: the key is absent, or has expired. */
typedef struct dkv_value {
    bool is_present;
    dkv_type type;
    dkv_slice bytes;     /* borrows from the caller or from `own` */
    uint64_t expires_ms; /* in ms since 1970; 0: never */
    uint64_t ttl_ms;     /* not 0: a command has computed expires_ms from this time to live */
    bool has_changed;    /* commands only set this and the next field; the caller resets them */
    bool has_new_end;    /* a command has set or removed the end, or deleted the key */
    dkv_buf own;         /* commands change these bytes in place */
    dkv_slice checked;   /* private: the bytes that are known to be a valid collection */
    uint64_t work;       /* commands add what they have cost. A unit takes about a nanosecond */
} dkv_value;

void dkv_value_free(dkv_value *value);

/* Whether the bytes are a value of this type, see value/items.h. Values from clients must pass
 * before they are stored. */
bool dkv_value_is_valid(dkv_type type, dkv_slice bytes);

/* "string", "hash", "set", "zset" or "list". */
const char *dkv_type_name(dkv_type type);

typedef struct dkv_context dkv_context;

/* Runs a command, and adds one answer. */
typedef void dkv_command_run(const dkv_context *context, dkv_args args, dkv_value *value,
                             dkv_answers *answers);

/* Everything else that a command may depend on. */
struct dkv_context {
    dkv_slice key; /* whose value this is */
    uint64_t now_ms;
    dkv_rand *rand;
    dkv_command_run *run_script; /* for EVAL and EVAL_RO; NULL: this build has no interpreter */
};

#define DKV_ANY_TYPE (-1)

/* A command whose encoded answer would be longer fails. Any whole collection fits. */
#define DKV_ANSWER_MAX 2097152u

typedef struct dkv_call dkv_call;

/* A row of the table in table.c. */
typedef struct dkv_command {
    const char *name;            /* in small letters */
    void (*run)(dkv_call *call); /* private, see value/call.h; call dkv_value_run instead */
    uint8_t variant;             /* private: tells commands apart that share a function */
    int8_t type;                 /* the dkv_type that a present key must have, or DKV_ANY_TYPE */
    int8_t arity;                /* as in Redis: arguments with the name; -n: at least n */
    uint8_t key_at;              /* the place of the first key among the arguments */
    bool reads;     /* the answer tells of the value, so the user needs the right to read */
    bool writes;    /* the key may change */
    bool is_script; /* the user needs the right to run scripts */
    bool is_short;  /* its answer always is, so many may be in flight */
} dkv_command;

extern const dkv_command dkv_commands[];
extern const size_t dkv_commands_n;

/* The case of the name does not matter. NULL if there is no such command. */
const dkv_command *dkv_command_find(dkv_slice name);

/* Whether the command can have so many arguments. If so, it has one at key_at, unless it is a
 * script without keys. */
bool dkv_command_fits(const dkv_command *command, dkv_args args);

/* Finds the command, checks the number of its arguments, its key and the type, and runs it. Any
 * failure is an answer of the kind ERROR. A command that names another key than context->key
 * fails; for a script, run_script checks that. */
dkv_command_run dkv_value_run;

#endif
