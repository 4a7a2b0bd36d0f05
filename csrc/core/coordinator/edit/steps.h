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
 * A heavy attempt (transaction/heavy.h) has these, at feature level 4:
 *
 *   BEGIN          decision   stores "running", if nothing is decided     RUNNING, ABORTED
 *   RENEW          decision   if it is running: stores the time           RUNNING, ABORTED
 *   COMMIT_STAGED  decision   if it is running: stores "committed"        ALL_STAGED, ABORTED
 *   QUIT           decision   like ABORT, also if it is running           ALL_STAGED, ABORTED, LATE
 *
 * ABORT leaves a decision that was renewed lately, and answers RUNNING. PEEK and LOCK do not wait
 * for the lock of a heavy attempt: they answer HELD, with its id and age. A heavy STAGE says how
 * many parts come before it (transaction/scaffold.h), and does nothing if the lock has more.
 *
 * At feature level 3, a COMMIT has the receipts of its members (journal.h), and may have checks
 * (offer.h). If these cannot be made, or fail, it does nothing, and its result is UNCHECKED.
 *
 * A STAGE brings the new pages of its root. If they are too many for a message, it only names them,
 * and the round loads them from the store of its sender.
 *
 * Records, with little-endian integers:
 *
 *   state      present 1, type 1, end 8, value. With "present" 2, the value is staged in the lock.
 *              There, 2 marks a scaffold, whose end is the number of its part
 *   lock       DKV_TYPE_LOCK, no end: id 16, age 8, state. With a root, or a staged
 *              state, see model/tree.h
 *   decision   in the reserved database, with the key "d" and the id. Either DKV_TYPE_COMMIT
 *              without an end, or a string of one letter with the fence as its end: "a"borted,
 *              aborted "l"ate, "f"inished. A heavy attempt has DKV_TYPE_COMMIT with the byte
 *              255 and a time 8 while it runs, and then "c"ommitted without an end
 *   changes    for each key: database 1, length of the key 2, length of the state 4, key, state */
#ifndef DKV_COORDINATOR_STEPS_H
#define DKV_COORDINATOR_STEPS_H

#include "coordinator/edit/edit.h"

#define DKV_FENCE_MS 10000u
#define DKV_YIELD_MS 4u /* a younger attempt waits so long for a lock, which may be about to go */
#define DKV_DECISION_KEY_BYTES 17u
#define DKV_CHANGE_BYTES 17u /* of a key in a decision, without its name and value */
#define DKV_STAGED_BYTES_MAX (DKV_UNFINISHED_MAX - 64) /* of the two values in a lock */

/* The same at the cluster's feature level. */
static inline size_t dkv_staged_bytes_max(const dkv_replica *replica) {
    bool is_wide = dkv_has(replica->options.features->level, DKV_FEATURE_WIDE_LOCKS);
    return is_wide ? DKV_STAGED_BYTES_MAX : DKV_UNFINISHED_FORMER - 64;
}

/* The age of an attempt with very many keys. Others resolve it only after DKV_LARGE_MS. */
#define DKV_AGE_LARGE 1u
#define DKV_LARGE_MS 3000u

/* In the age of a heavy attempt. Others abort it if its decision has a time that is so far off. */
#define DKV_AGE_HEAVY (UINT64_C(1) << 62)
#define DKV_RUNNING_MS 5000u

static inline bool dkv_age_is_heavy(uint64_t age) {
    return age / DKV_AGE_HEAVY == 1;
}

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
    /* Feature level 4: */
    DKV_STEP_BEGIN,
    DKV_STEP_RENEW,
    DKV_STEP_COMMIT_STAGED,
    DKV_STEP_QUIT,
    DKV_STEP_RUNNING, /* a result, like the rest */
    DKV_STEP_HELD,
    DKV_STEP_ALL_STAGED, /* committed: each key gets the state that is staged in its lock, if any */
} dkv_step_kind;

/* Whether the step comes after the answer to the client. */
static inline bool dkv_step_only_tidies(unsigned kind) {
    return kind == DKV_STEP_UNLOCK || kind == DKV_STEP_FINISH;
}

/* What a key holds. */
typedef struct dkv_state {
    bool is_present;
    uint8_t type;
    uint64_t end;    /* in FOUND of an absent key, at feature level 4: of its expired value */
    dkv_slice bytes; /* borrows */
    bool is_staged;  /* in a decision or an UNLOCK: the bytes are in the lock instead */
} dkv_state;

/* A step, or its result. */
typedef struct dkv_step {
    dkv_step_kind kind;
    dkv_version id; /* of the attempt. FOUND, at feature level 5: the key's last write */
    uint64_t age;   /* when its oldest transaction began; 0: it holds no lock, so it can wait */
    /* FOUND; CHECK of a key without a lock. A PEEK's version is in its reply. The `since` of a
     * heavy STAGE is the number of parts before it. */
    dkv_watch watch;
    union {
        dkv_hlc horizon; /* FOUND: of the key */
        uint64_t source; /* STAGE: see dkv_workspace */
    };
    bool has_state;  /* UNLOCK: there is a new one. COMMIT: the LOCKs had `awaits_all`. STAGE: it
                        is heavy */
    dkv_state state; /* the bytes of COMMIT and COMMITTED are changes */
    union {
        dkv_slice checks; /* COMMIT, like the receipts */
        dkv_slice pages;  /* STAGE, see model/page_list.h */
    };
    dkv_slice receipts;
    /* At feature level 6, for a step that is forwarded: */
    bool may_bundle; /* the replica may put it into a bundle (coordinator/gather.h) */
    bool goes_near;  /* to the replica that its sender reads from (write/forward.c) */
} dkv_step;

/* Appends a step as a list of commands. NO_MEMORY. */
int dkv_step_write(dkv_buf *commands, const dkv_step *step);

/* Reads the step in a request. False if there is none. */
bool dkv_step_of(const dkv_request *asked, dkv_step *out);

/* Its kind; NONE if there is none. */
dkv_step_kind dkv_step_kind_of(const dkv_request *asked);

/* Whether the request is a step with `goes_near`. */
bool dkv_step_goes_near(const dkv_request *asked);

/* Reads the answers to a step. False if they are malformed. */
bool dkv_step_read_result(dkv_slice answers, dkv_step *out);

/* The letter of a decision; 0 for other records. */
static inline uint8_t dkv_decision_letter(const dkv_record *record) {
    bool has_one = record->database == DKV_DATABASE_RESERVED &&
                   record->key.len == DKV_DECISION_KEY_BYTES && record->value.len == 1;
    return has_one ? record->value.data[0] : 0;
}

/* Whether the record is the decision that an attempt is aborted. */
static inline bool dkv_record_is_abort(const dkv_record *record) {
    uint8_t letter = dkv_decision_letter(record);
    return letter && letter != 'f' && letter != 'c';
}

dkv_state dkv_state_of(const dkv_edit *edit);

static inline bool dkv_state_eq(dkv_state a, dkv_state b) {
    return a.is_present == b.is_present && a.type == b.type && a.end == b.end &&
           dkv_slice_eq(a.bytes, b.bytes);
}

/* Performs a step of a key outside a round, and appends its result to `answers`, which may be NULL.
 * The record must not have expired, and the caller brings the pages of a STAGE. Returns false if
 * the step would wait, fail, or need pages that it lacks. Then the edit is of no further use. */
bool dkv_step_run_simply(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, uint64_t token,
                         const dkv_step *step, dkv_buf *answers);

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

bool dkv_record_has_heavy_lock(const dkv_record *record);

/* Whether this lock must not be resolved yet, because it belongs to a large attempt. */
bool dkv_lock_is_spared(dkv_version id, uint64_t age, uint64_t wall_ms);

/* Reads the state that a STAGE has put into a lock. False if there is none, or only a scaffold. */
bool dkv_lock_read_staged(uint32_t type, dkv_slice bytes, dkv_state *out);

/* Whether the record is the lock of a transaction. If so, it gets the state that the key had when
 * it was locked. */
bool dkv_record_unwrap_lock(dkv_record *record);

#endif
