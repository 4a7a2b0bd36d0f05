/* Commands on the values of several keys, for transactions.
 *
 * A keyspace has copies of some values. A list of commands runs on them one after the other, as
 * between MULTI and EXEC: a command that fails has an error as its answer, and the others go on.
 * SELECT changes the database for the rest of the list. ECHO lets a client put bytes of its own
 * into the answers, and so into a receipt (model/transaction.h). Like the commands for one key, all
 * this is a pure function, so a transaction may run it again on new copies. */
#ifndef DKV_VALUE_KEYSPACE_H
#define DKV_VALUE_KEYSPACE_H

#include "base/map.h"
#include "value/value.h"

/* A key that a list of commands names, and what the commands may do with it. */
typedef struct dkv_named_key {
    uint8_t database;
    dkv_slice key;                 /* borrows from the list */
    bool reads, writes, is_script; /* see dkv_command */
    bool changes;                  /* for certain, unless the command fails */
} dkv_named_key;

/* Returns 0 to go on. */
typedef int dkv_key_visit(void *user, const dkv_named_key *key);

/* Visits each key that a valid list names, as often as it does. The list begins in `database`.
 * Scripts and SORT may touch further keys. Returns 0, NO_MEMORY, or the first other result of
 * `visit`. */
int dkv_commands_keys(uint8_t database, dkv_slice commands, dkv_key_visit *visit, void *user);

/* The same for one command, which fits its row. Like dkv_commands_keys, it leaves out keys that
 * cannot exist: the empty one is absent, and the command fails if it touches a long one. */
int dkv_command_keys(const dkv_command *command, uint8_t database, dkv_args args,
                     dkv_key_visit *visit, void *user);

/* Whether it is a SORT that reads further keys, which only its run can name. */
bool dkv_command_has_patterns(const dkv_command *command, dkv_args args);

static inline bool dkv_key_is_valid(dkv_slice key) {
    return key.len && key.len <= DKV_KEY_MAX;
}

/* The error for a key that cannot exist at this feature level, or NULL. */
const char *dkv_key_error(dkv_slice key, unsigned feature_level);

/* Reads the number of a database. Returns an error for the client, or NULL. */
const char *dkv_database_read(dkv_slice text, uint8_t *database);

typedef struct dkv_copy {
    uint8_t database;
    dkv_slice key; /* borrows */
    dkv_value *value;
} dkv_copy;

/* Finds many copies quickly, also in any other array with the same keys in the same order. */
typedef struct dkv_copies_index {
    const dkv_copy *first;
    dkv_map by_checksum;
} dkv_copies_index;

/* Leaves the index empty if the copies are few, or if there is no memory. */
void dkv_copies_index_make(dkv_copies_index *index, const dkv_copy *copies, size_t n);

/* Gives commands a value for a key without a copy, so that they go on and find further keys. */
typedef struct dkv_strays {
    /* The same value for each call with this key; NULL: the command stops for lack of it. */
    dkv_value *(*find)(struct dkv_strays *strays, uint8_t database, dkv_slice key);
    /* The value that `find` has given for this key, or NULL. */
    const dkv_value *(*peek)(struct dkv_strays *strays, uint8_t database, dkv_slice key);
    /* Each of the `n` keys. Its value is NULL if there was no memory. */
    dkv_copy (*at)(struct dkv_strays *strays, size_t i);
    size_t n; /* values that it has given */
    /* A script has stopped or listed keys. Neither its rollback nor its list covers these values,
     * so the caller must run the commands again with copies. */
    bool is_spoiled;
} dkv_strays;

/* What the value of a copy was before a script changed it. */
typedef struct dkv_original {
    dkv_value *draft;
    dkv_value value;
} dkv_original;

struct dkv_keyspace {
    const dkv_copy *copies; /* of different keys */
    size_t n;
    uint64_t work;                 /* commands add to it, see dkv_value */
    const dkv_copies_index *index; /* may be NULL, like the next one */
    dkv_strays *strays;
    dkv_budget *budget; /* that of the context */
    /* See dkv_keyspace_is_full: */
    size_t grown_bytes;      /* what commands may have allocated, except in ... */
    const dkv_value *latest; /* ... the value that was found last, which had ... */
    size_t latest_bytes;     /* ... so many then */
    /* In dkv_keyspace_run, a heavy script leaves its interpreter here for the next one: */
    bool keeps_machine;
    struct dkv_machine *machine;
    void (*free_machine)(struct dkv_machine *machine);
    /* Only after dkv_drafts_begin: */
    dkv_original *originals; /* of the copies that commands have found */
    size_t n_originals;
    bool *has_original; /* for each copy */
};

/* Makes a keyspace on the copies of `real`, whose changes can be undone. It saves a value only when
 * a command finds it, because a MULTI may have thousands of scripts with a few keys each. Until
 * dkv_drafts_end, nothing else may use `real` or `room`. False if there is no memory. */
bool dkv_drafts_begin(dkv_keyspace *drafts, const dkv_keyspace *real, dkv_buf *room);

/* Keeps or undoes the changes to the copies. Those to strays always stay. */
void dkv_drafts_end(dkv_keyspace *drafts, bool keeps);

/* The copy of a key, or NULL. */
const dkv_copy *dkv_keyspace_copy(dkv_keyspace *keyspace, uint8_t database, dkv_slice key);

/* The value that a command may change: that of the copy, or a stray one; or NULL. */
dkv_value *dkv_keyspace_find(dkv_keyspace *keyspace, uint8_t database, dkv_slice key);

/* Whether commands have allocated more for the values than the limits allow. */
bool dkv_keyspace_is_full(dkv_keyspace *keyspace, const dkv_limits *limits);

/* Runs one command on context->keyspace, in context->database. */
void dkv_keyspace_run_one(const dkv_context *context, dkv_args args, dkv_answers *answers);

/* Runs a valid list that begins in `database`, and adds one answer for each command. context->key
 * does not matter, and context->lack is not NULL. A value that has changed owns its bytes, or
 * borrows them from the list.
 *
 * It stops as soon as it sets context->lack, answers->lacks_memory or answers->is_at_limit (only if
 * that fails the whole list, see value/request.h), or if commands are left when
 * the keyspace is full, `work` exceeds `work_max` or the answers exceed their limit. Then
 * it returns false, and the values and the answers are useless. */
bool dkv_keyspace_run(dkv_keyspace *keyspace, const dkv_context *context, uint8_t database,
                      dkv_slice commands, uint64_t work_max, dkv_answers *answers);

#endif
