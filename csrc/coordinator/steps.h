/* The steps of a transaction (transaction/transaction.h). Each is an update of one key, so a
 * majority of its replicas decides on it (update.c). A step travels as a COMMAND with `is_step`.
 *
 *   step     key        effect                                                 results
 *   PEEK     any        none; returns the state                                FOUND, YIELD
 *   LOCK     any        locks the key, and returns its state                   FOUND, YIELD
 *   CHECK    any        none; is the lock there, or the state that was seen?   DONE, LOST
 *   STAGE    any        like CHECK; puts the new state into the lock           DONE, LOST
 *   UNLOCK   any        if the key has this lock: stores the new or old state  DONE
 *   COMMIT   decision   stores the changes, if nothing is decided              COMMITTED, ABORTED
 *   ABORT    decision   stores "aborted", if nothing is decided                the same, or LATE
 *   FINISH   decision   replaces the changes by "finished"                     DONE
 *   SEAL     any        writes the key again (doubt.h); a decision as ABORT    DONE, or as ABORT
 *
 * At feature level 3, a COMMIT has the receipts of its members (journal.h), and may have checks
 * (offer.h). If these cannot be made, or fail, it does nothing, and its result is UNCHECKED.
 *
 * A STAGE brings the new pages of its root. If they are too many for a message, it only names them,
 * and the round loads them from the store of its sender.
 *
 * Records, with little-endian integers:
 *
 *   state      present 1, type 1, end 8, value. With "present" 2, the value is staged in the lock
 *   lock       DKV_TYPE_LOCK, no end: id 16, age 8, state. With a root, or a staged
 *              state, see model/tree.h
 *   decision   in the reserved database, with the key "d" and the id. Either DKV_TYPE_COMMIT
 *              without an end, or a string of one letter with the fence as its end: "a"borted,
 *              aborted "l"ate, "f"inished
 *   changes    for each key: database 1, length of the key 2, length of the state 4, key, state */
#ifndef DKV_COORDINATOR_STEPS_H
#define DKV_COORDINATOR_STEPS_H

#include "coordinator/edit.h"

#define DKV_FENCE_MS 10000u
#define DKV_YIELD_MS 4u /* a younger attempt waits so long for a lock, which may be about to go */
#define DKV_DECISION_KEY_BYTES 17u
#define DKV_CHANGE_BYTES 17u /* of a key in a decision, without its name and value */
#define DKV_STAGED_BYTES_MAX (DKV_UNFINISHED_MAX - 64) /* of the two values in a lock */

/* The age of an attempt with very many keys. Others resolve it only after DKV_LARGE_MS. */
#define DKV_AGE_LARGE 1u
#define DKV_LARGE_MS 3000u

typedef enum dkv_step_kind {
    DKV_STEP_NONE,
    DKV_STEP_PEEK,
    DKV_STEP_LOCK,
    DKV_STEP_CHECK,
    DKV_STEP_UNLOCK,
    DKV_STEP_COMMIT,
    DKV_STEP_ABORT,
    DKV_STEP_FINISH,
    /* Results: */
    DKV_STEP_DONE,
    DKV_STEP_FOUND,
    DKV_STEP_YIELD, /* an older attempt has locked the key */
    DKV_STEP_LOST,
    DKV_STEP_COMMITTED, /* ABORT: with the changes, unless they are finished */
    DKV_STEP_ABORTED,
    DKV_STEP_LATE, /* aborted, unless a commit was finished and forgotten before */
    /* Feature level 3: */
    DKV_STEP_UNCHECKED, /* a result */
    DKV_STEP_SEAL,      /* its result has the ballot as its id */
    DKV_STEP_STAGE,
} dkv_step_kind;

/* Whether the step comes after the answer to the client. */
static inline bool dkv_step_only_tidies(unsigned kind) {
    return kind == DKV_STEP_UNLOCK || kind == DKV_STEP_FINISH;
}

/* What a key holds. */
typedef struct dkv_state {
    bool is_present;
    uint8_t type;
    uint64_t end;
    dkv_slice bytes; /* borrows */
    bool is_staged;  /* in a decision or an UNLOCK: the bytes are in the lock instead */
} dkv_state;

/* A step, or its result. */
typedef struct dkv_step {
    dkv_step_kind kind;
    dkv_version id;  /* of the attempt */
    uint64_t age;    /* when its oldest transaction began; 0: it holds no lock, so it can wait */
    dkv_watch watch; /* FOUND; CHECK of a key without a lock. A PEEK's version is in its reply */
    union {
        dkv_hlc horizon; /* FOUND: of the key */
        uint64_t source; /* STAGE: see dkv_workspace */
    };
    bool has_state;  /* UNLOCK: there is a new one. COMMIT: the LOCKs had `awaits_all` */
    dkv_state state; /* the bytes of COMMIT and COMMITTED are changes */
    union {
        dkv_slice checks; /* COMMIT, like the receipts */
        dkv_slice pages;  /* STAGE, see model/page_list.h */
    };
    dkv_slice receipts;
} dkv_step;

/* Appends a step as a list of commands. NO_MEMORY. */
int dkv_step_write(dkv_buf *commands, const dkv_step *step);

/* The kind of the step in a request; NONE if it is no step. */
dkv_step_kind dkv_step_kind_of(const dkv_request *asked);

/* Reads the answers to a step. False if they are malformed. */
bool dkv_step_read_result(dkv_slice answers, dkv_step *out);

/* Whether the record is the decision that an attempt is aborted. */
static inline bool dkv_record_is_abort(const dkv_record *record) {
    return record->database == DKV_DATABASE_RESERVED && record->key.len == DKV_DECISION_KEY_BYTES &&
           record->value.len == 1 && record->value.data[0] != 'f';
}

dkv_state dkv_state_of(const dkv_edit *edit);

/* One key in the changes of a commit. The slices borrow. */
typedef struct dkv_key_change {
    uint8_t database;
    dkv_slice key;
    dkv_state state;
} dkv_key_change;

/* NO_MEMORY. */
int dkv_key_changes_add(dkv_buf *changes, const dkv_key_change *change);

/* Takes the first change. False if there is none, or the bytes are malformed. */
bool dkv_key_changes_next(dkv_slice *changes, dkv_key_change *out);

void dkv_decision_key(dkv_version id, uint8_t out[DKV_DECISION_KEY_BYTES]);

/* The attempt to which a lock or a commit belongs; none for other records. */
dkv_version dkv_unfinished_id(const dkv_record *record);

/* Reads the id, the age and the state in a lock. False if the value is no lock. */
bool dkv_lock_read(uint32_t type, dkv_slice bytes, dkv_step *out);

/* Whether this lock must not be resolved yet, because it belongs to a large attempt. */
bool dkv_lock_is_spared(dkv_version id, uint64_t age, uint64_t wall_ms);

/* Reads the state that a STAGE has put into a lock. False if there is none. */
bool dkv_lock_read_staged(uint32_t type, dkv_slice bytes, dkv_state *out);

/* Whether the record is the lock of a transaction. If so, it gets the state that the key had when
 * it was locked. */
bool dkv_record_unwrap_lock(dkv_record *record);

#endif
