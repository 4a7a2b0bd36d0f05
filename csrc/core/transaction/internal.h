/* Shared by the files of csrc/core/transaction, and hidden from all others:
 *
 * - transactions.c: takes requests
 * - meeting_key.c: chooses where they meet
 * - gate.c: holds scripts back while their coordinator is busy
 * - leftovers.c: finds attempts whose coordinator has gone
 * - attempt.c: sends the steps
 * - attempt_run.c: runs the commands
 * - one_time.c: the time by which the keys expire
 * - members.c: chooses the transactions of an attempt
 * - collisions.c: ends fights between attempts
 * - slots.c: the keys of an attempt
 * - bundles.c: lets steps share messages
 * - guess.c: takes states from the own store, or from memos
 * - memos.c: remembers keys that this node does not hold
 * - lookahead.c: lets a heavy run find many keys
 * - stage.c: loads pages; brings new ones, and large values, to their keys
 * - lines.c: keeps transactions in their queues, and answers them
 * - census.c: counts subscribers for scripts
 * - notices.c: lets entry nodes find out outcomes
 * - heavy.h lists the files for heavy requests */
#ifndef DKV_TRANSACTION_INTERNAL_H
#define DKV_TRANSACTION_INTERNAL_H

#include "base/lru.h"
#include "coordinator/coordinator.h"
#include "coordinator/edit/steps.h"
#include "coordinator/gather.h"
#include "coordinator/request/meeting.h"
#include "member/busy.h"
#include "model/transaction.h"
#include "replica/kept.h"
#include "transaction/transaction.h"
#include "value/audience.h"

/* An attempt with so many keys takes only further ones of its first member. Below feature level 3
 * the limit is lower, because the resolvers of such nodes have less room. */
#define DKV_SHARED_KEYS_MAX 1024u
#define DKV_SHARED_KEYS_FORMER 128u

/* The id of a node's shared line, from feature level 6 on. An attempt at ALL waits for a silent
 * replica, and must not hold up those that can do without it. */
static inline uint64_t dkv_node_line(dkv_level level) {
    return level == DKV_LEVEL_ALL ? 2 : 1;
}

#define DKV_HEATS 1024u

/* How often transactions have lately named a key. */
typedef struct dkv_heat {
    uint64_t token;
    uint64_t rank; /* the key with the lowest one becomes the meeting key */
    uint32_t uses;
    uint32_t period; /* of the latest one */
    uint64_t meets;  /* the token of their meeting key, once it was hot */
    bool is_stem;
} dkv_heat;

typedef struct dkv_transactions {
    struct dkv_transaction *all;     /* as a list */
    dkv_map lines;                   /* by their ids */
    dkv_map gates;                   /* by the tokens of their stems */
    dkv_map finishers;               /* resolvers, and attempts that have committed, by id */
    dkv_map ticketed;                /* those of peers that need notices, by link and id */
    struct dkv_leftovers *leftovers; /* NULL: no pass */
    dkv_heat *heats;                 /* DKV_HEATS, by token; NULL: none yet */
    dkv_lru memos;                   /* see memos.h */
    struct dkv_heavy *heavies;       /* the oldest one first */
    uint32_t n_left_commits; /* of heavy requests that gave up tidying because the node stops */
    int64_t meets_until_ns;  /* collisions.c, rule 1 */
    unsigned narrowings;     /* its rule 3 */
} dkv_transactions;

/* Transactions, lines and attempts are tasks whose timer is always set. Replies to steps arrive
 * while the replica is in the middle of other work, so they only wake their attempt. */

/* A key of an attempt, or its decision. */
typedef struct dkv_slot {
    dkv_callee callee; /* first: gets the replies to its steps */
    struct dkv_attempt *attempt;
    uint8_t database;
    dkv_slice key; /* stored after the struct */
    dkv_key_hash hash;
    dkv_step_kind step; /* that is in flight */
    bool is_watched;    /* by a member */
    bool wants_lock;
    bool is_locked;             /* or may be */
    bool is_read;               /* `found` is valid */
    bool is_guess, was_guessed; /* `found` is a guess; it has had its one chance for that */
    bool is_assumed;            /* the guess is not from the own store */
    bool only_reads;            /* no member can change it */
    bool is_checked;
    dkv_bundled bundled;     /* since the latest run */
    bool is_staged;          /* its new value is in the lock, not in the decision */
    bool holds_pages;        /* in the own store, for its STAGE */
    struct dkv_stray *stray; /* during a run that has found the key, see attempt_run.c */
    size_t expected_bytes;   /* of the read that is in flight */
    dkv_version version;     /* of its lock, or of the record that was read */
    bool changes;            /* the commit has `next` for it */
    dkv_step found;          /* borrows from `kept` */
    dkv_buf kept;
    dkv_edit edit; /* the key after the latest run */
    dkv_state next;
    /* Only in a heavy attempt: */
    bool is_named_to_write;
    bool sends_part;  /* its STAGE in flight is not the last one */
    uint32_t n_parts; /* that its lock has */
} dkv_slot;

/* A key of a transaction. */
typedef struct dkv_used_key {
    uint8_t database;
    dkv_slice key; /* borrows from the transaction, or from the slot */
    dkv_key_hash hash;
    bool writes;    /* the transaction names it as one that may change */
    bool changes;   /* it is certain to, if the conditions hold and no command fails */
    dkv_slot *slot; /* while it is in an attempt */
} dkv_used_key;

/* Transactions by their number of conflicts, and then by age. */
typedef struct dkv_queue {
    struct dkv_transaction *first, *last;
} dkv_queue;

typedef struct dkv_transaction {
    task task;                                   /* first. The timer is the deadline */
    struct dkv_transaction *next_of_all, **link; /* in dkv_transactions.all */
    dkv_kept_request kept;                       /* its slices are stored after the struct */
    size_t len_bytes;                            /* of these */
    uint64_t age;
    uint64_t token;     /* of its meeting key */
    dkv_used_key *keys; /* the receipt comes first; those that it does not name, last */
    size_t n_keys, n_named, keys_cap;
    size_t names_len, named_len; /* bytes of these keys */
    int forwarded_to;            /* a member; -1: this node coordinates it */
    dkv_queue *queue;            /* of its gate, line or attempt; NULL: it is in none */
    struct dkv_transaction *next, *previous;
    struct dkv_attempt *attempt;
    struct dkv_gate *gate; /* at which it waits, or which it has passed; NULL: none */
    bool is_cautious;      /* it peeks before it locks */
    bool is_alone;         /* it shares no attempt */
    uint8_t use;    /* a dkv_use: by its commands, or by its latest run that has changed a key */
    bool has_hot;   /* other transactions have lately named one of its keys */
    bool is_large;  /* see rule 19 */
    bool has_stem;  /* as its meeting key */
    bool is_apart;  /* it belongs in the line of its meeting key */
    bool has_tried; /* an attempt has failed for it, so it waits for its keys without guesses */
    dkv_version noticed; /* the attempt whose notice its entry node has confirmed; none: none */
    dkv_version passed;  /* at a node between: the latest one whose confirmation it has passed on */
    bool has_left;       /* a failed coordinator */
    bool has_early_doubt; /* so it confirms no further notice */
    bool is_in_doubt;     /* it ends, and that attempt may have committed it */
    unsigned collisions;  /* see collisions.c */
    unsigned losses;      /* checks that have failed */
    unsigned failures;    /* steps that have failed */
    uint64_t seed;        /* so that each run in an attempt gives the same result */
    uint64_t time_us;     /* likewise: the TIME of its first script; the next ones are reserved */
    uint64_t lost_work;   /* of runs in which it has lacked pages */
    unsigned blind_runs;  /* those in this attempt that have met a key which was not read yet */
    int64_t blind_ns;     /* when the latest of them was */
    int64_t blind_for_ns; /* since the first one, without stalls */
    dkv_stop stop;
    dkv_audience audience;
    task census; /* while it asks for that */
    /* The result of the latest run: */
    int err;
    const char *why; /* static, or in `stop`; NULL: `answers` has this text */
    uint8_t reason;  /* a dkv_reason */
    bool has_changed, is_repeated, is_too_large, hands_over;
    dkv_buf answers;
    dkv_buf long_answers; /* of a heavy request without an error; they count in the pool */
} dkv_transaction;

typedef struct dkv_line {
    task task;                        /* first */
    uint64_t id;                      /* in dkv_transactions.lines */
    bool is_shared;                   /* by many meeting keys */
    bool has_collided, has_succeeded; /* its latest attempt */
    int64_t attempt_ns;               /* how long that one took */
    int64_t merges_ns;                /* not before; see rule 25 */
    dkv_queue waiting;
    struct dkv_attempt *attempt; /* until its outcome is known */
    int64_t held_until_ns;       /* no attempt begins before, unless ... */
    uint32_t awaited;            /* ... this is not 0, and one with so many conflicts comes */
} dkv_line;

typedef enum dkv_attempt_phase {
    DKV_ATTEMPT_READS,
    DKV_ATTEMPT_CHECKS,
    DKV_ATTEMPT_COMMITS,
    DKV_ATTEMPT_RESOLVES,
    DKV_ATTEMPT_UNLOCKS,
    DKV_ATTEMPT_RESTS,
    DKV_ATTEMPT_FINISHES,
} dkv_attempt_phase;

/* Why an attempt cannot go on. */
typedef struct dkv_setback {
    const dkv_slot *slot; /* whose step has failed; NULL: there is no setback */
    dkv_step_kind result; /* NONE: an error */
    dkv_version holder;   /* with HELD */
    int err;
    bool is_unknown, restarting;
    char why[DKV_DETAIL_MAX];
} dkv_setback;

typedef struct dkv_attempt {
    task task; /* first */
    dkv_version id;
    uint64_t age;
    dkv_attempt_phase phase;
    dkv_line *line; /* NULL: it has left the line, or resolves for another coordinator */
    dkv_queue members;
    dkv_level level;
    bool awaits_long; /* a member has `awaits_all` without `awaits_briefly` */
    bool awaits_all, is_cautious, locks_all;
    bool guesses, has_guesses; /* it may; some slots have one */
    bool recalls;              /* its guesses may come from memos */
    bool has_stem;             /* a member has */
    bool has_guessed;          /* some slots have had one */
    bool has_run;              /* on states that steps have read */
    bool has_results;     /* the latest run counts, if the remaining reads find the states it saw */
    bool folds;           /* the COMMIT has the checks */
    bool is_large;        /* see rule 19 */
    bool has_lost_member; /* since it has sent the COMMIT */
    bool holds_line;      /* collisions.c, rule 2 */
    bool is_committed;
    bool is_replicated; /* by rule 29, unless a replica is `missing` */
    bool is_resolver;
    bool is_of_heavy; /* it resolves some keys of a heavy attempt, and must not finish that */
    bool is_listed;   /* in dkv_transactions.finishers */
    uint64_t read_ms; /* see dkv_field_clock; only a heavy attempt may lack a check */
    dkv_time now;     /* for all runs */
    int64_t begun_ns;
    int64_t run_ns;           /* when `now` was taken */
    int64_t until_ns;         /* failed steps are repeated until then, but ... */
    int64_t pauses_ns;        /* ... not before this time */
    int64_t notices_until_ns; /* see notices.c, rule 2; 0: it does not wait yet */
    unsigned n_in_flight;
    unsigned n_yields;        /* to offers */
    unsigned n_guessing;      /* reads of the own store */
    int64_t guesses_until_ns; /* it waits no longer for them */
    size_t read_bytes, expected_bytes;
    uint64_t work;      /* of the latest run */
    dkv_budget *budget; /* not NULL: the attempt is heavy, and its memory counts in the pool */
    size_t slots_bytes; /* there */
    dkv_workspace workspace;
    const dkv_slot *loads_for; /* one of the keys whose pages it loads ... */
    int64_t loads_until_ns;    /* ... until this time at most */
    dkv_setback setback;
    dkv_kept_names missing; /* replicas that may lack a lock, and so return the former value */
    dkv_slot *decision;     /* its `kept` has the changes */
    size_t shared_keys_max;
    size_t n_steps_max;          /* in flight */
    size_t n_read, largest_read; /* how many results of reads it has kept, and their most bytes */
    size_t n_unseen;             /* of these: keys that were only taken for absent */
    dkv_slot **slots;
    size_t n_slots, slots_cap;
    dkv_map slots_by_token; /* one slot for each token */
    size_t n_read_in_time;  /* `n_read` when `now` was set */
    unsigned n_moves;       /* of `now`, see one_time.c */
} dkv_attempt;

static inline uint64_t dkv_attempt_key(dkv_version id) {
    return id.hlc ^ id.origin;
}

/* A producer in a group must not follow a worker into the reserve. */
static inline uint8_t dkv_transaction_use(const dkv_transaction *t, dkv_writes writes) {
    if (t->kept.asked.peer.is_group && !DKV_PLANTED(GROUP_IN_RESERVE)) return DKV_USE_ADD;
    return (uint8_t)dkv_writes_use(writes, t->kept.asked.peer.paid);
}

static inline int64_t dkv_own_busy_ns(const dkv_replica *replica) {
    return dkv_peers_busy_ns(replica->options.peers, replica->options.placement->self);
}

/* Only at its entry node. */
static inline bool dkv_transaction_is_awaited(const dkv_moment *at, const dkv_transaction *t) {
    return at->effects->is_awaited(at->effects->user, t->kept.to.id);
}

/* A Redis client that still waits has not written the keys again (DKV_BEGIN_MS). */
static inline void dkv_transaction_renew_begin(const dkv_moment *at, dkv_transaction *t) {
    if (!t->kept.to.link && t->kept.asked.local.waits_long && dkv_transaction_is_awaited(at, t))
        t->kept.asked.begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
}

/* ---- meeting_key.c ---- */

static inline bool dkv_has_stems(const dkv_replica *replica) {
    return dkv_has(replica->options.features->level, DKV_FEATURE_STEMS);
}

/* Counts the uses of a new transaction's keys, and sets its `token`, `has_hot` and `has_stem`. */
void dkv_meeting_key_choose(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                            bool is_script);

/* Who coordinates it. With several teams, a stem chooses the first of its replicas.
 * Otherwise one member of each team would run all its scripts. */
dkv_homes dkv_meeting_key_homes(const dkv_replica *replica, const dkv_transaction *t);

/* ---- collisions.c ---- */

/* Call these while the attempt still has its members and its line. */
void dkv_collisions_note_abort(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);
void dkv_collisions_note_success(dkv_replica *replica, const dkv_attempt *a);

/* The steps of an attempt with `holds_line` have ended. */
void dkv_collisions_release_line(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

/* How many transactions an attempt may take from this line at once. */
unsigned dkv_collisions_members_max(const dkv_replica *replica, const dkv_line *line);

/* Another node uses the keys of a script with a stem; whether that has happened lately. */
void dkv_collisions_expect(dkv_replica *replica, const dkv_moment *at);
bool dkv_collisions_are_expected(const dkv_replica *replica, const dkv_moment *at);

/* ---- notices.c ---- */

static inline bool dkv_transaction_needs_notice(const dkv_transaction *t) {
    return t->kept.to.link && t->kept.asked.ticket.hlc;
}

/* For a new transaction, and one that ends. NO_MEMORY. */
int dkv_notices_expect(dkv_replica *replica, dkv_transaction *t);
void dkv_notices_forget(dkv_replica *replica, const dkv_transaction *t);

void dkv_notices_send(const dkv_moment *at, dkv_transaction *t, dkv_version attempt);

/* The first member that waits for its confirmation, or NULL. */
dkv_transaction *dkv_notices_find_unconfirmed(const dkv_attempt *a);

/* A NOTICE has come for a transaction that this node has forwarded. */
void dkv_notices_receive(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                         uint16_t peer, dkv_version attempt);

/* ---- bundles.c ---- */

/* Begins the step of the slot, in a bundle if possible (rule 22). */
void dkv_slot_gather(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot,
                     const dkv_request *asked);

/* An offer that is about to leave would spoil the guess of its key. Returns true if the attempt
 * lets it go first, and goes on in the node's next step. */
bool dkv_attempt_yields_to_offer(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

/* Marks all slots as checked if a bundle has done that. Returns whether it has. */
bool dkv_attempt_check_by_bundle(dkv_attempt *a);

/* ---- census.c ---- */

/* Whether a member has guessed a number of subscribers. */
bool dkv_census_is_due(const dkv_attempt *a);

/* The same, but it also asks for these numbers. Their arrival wakes a light attempt. */
bool dkv_census_await(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

void dkv_census_end(dkv_replica *replica, dkv_transaction *t);

/* ---- guess.c ---- */

/* Guesses the slots that are not read, if that may save a step. Some may need the disk: then
 * a->n_guessing is not 0, and dkv_guess_read gets the records. */
void dkv_guesses_begin(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

/* Guesses a slot that is not read, if the attempt may, and needs no disk for it. */
void dkv_guess_at_once(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot);

/* Takes a slot that is not read for absent, in a run that only finds keys (rule 17). */
void dkv_guess_absent(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot);

/* The slots with `is_assumed` must be read before the next run. Returns false if there are none. */
bool dkv_guesses_drop_assumed(dkv_attempt *a);

void dkv_guess_read(dkv_replica *replica, const dkv_moment *at, task *self,
                    const dkv_store_event *event);

/* ---- stage.c ---- */

/* For dkv_pages.find. It also looks among the memos. */
dkv_slice dkv_attempt_find_page(void *replica, uint64_t token, uint64_t id);

/* Loads the pages that the run has lacked, and wakes the attempt then. */
void dkv_attempt_load(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

/* How many bytes of changes a decision can have. */
#define DKV_DECISION_BYTES_MAX (DKV_TRANSACTION_BYTES_FORMER + (128u << 10))

/* Whether the key's lock has room for a new value of this length. */
static inline bool dkv_slot_can_stage(const dkv_replica *replica, const dkv_slot *slot,
                                      size_t len) {
    return slot->found.state.bytes.len + len <= dkv_staged_bytes_max(replica);
}

/* After the last run: chooses the values that are left out of the decision (rules 16 and 18). */
void dkv_attempt_choose_staged(const dkv_replica *replica, dkv_attempt *a);

bool dkv_slot_needs_stage(const dkv_slot *slot);

/* The step borrows from `list`, which the caller frees. Errors of the own store; NO_MEMORY. */
int dkv_slot_make_stage(dkv_replica *replica, dkv_slot *slot, dkv_buf *list, dkv_step *out);

/* Call it when a step of the slot has ended. */
void dkv_slot_release_pages(dkv_replica *replica, dkv_slot *slot);

/* ---- lines.c ---- */

/* Takes the transaction out of its queue, and puts it into `queue`, unless that is NULL. */
void dkv_transaction_move(dkv_transaction *t, dkv_queue *queue);

/* The key with this hash; NULL if the transaction has none. */
dkv_used_key *dkv_transaction_key(const dkv_transaction *t, dkv_key_hash hash);

/* NULL if the transaction may have this further key; otherwise a static sentence. */
const char *dkv_transaction_why_no_key(const dkv_replica *replica, const dkv_transaction *t,
                                       dkv_slice key);

/* Whether a light transaction would be too large with this further key. */
bool dkv_transaction_outgrows(const dkv_replica *replica, const dkv_transaction *t, dkv_slice key);

/* NO_MEMORY. */
int dkv_transaction_add_key(dkv_transaction *t, dkv_used_key key);

/* "r", the database, the length of the user's name, that name, the id. */
#define DKV_RECEIPT_KEY_MAX (3 + UINT8_MAX + DKV_TRANSACTION_ID_MAX)

/* The key of the receipt for a request with an id. It borrows `room`, which has that many bytes. */
dkv_slice dkv_receipt_key(const dkv_request *asked, uint8_t *room);

/* The transaction leaves its attempt, and waits in the line again. */
void dkv_transaction_return(dkv_replica *replica, dkv_transaction *t, dkv_line *line);

/* The reply with the result of its latest run. Borrows. */
dkv_reply dkv_transaction_result(const dkv_replica *replica, const dkv_transaction *t);

/* These answer the client and free the transaction: with `reply`, with the result of its latest
 * run, or with an error before anything has changed. */
void dkv_transaction_end(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                         const dkv_reply *reply);
void dkv_transaction_answer(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t);
void dkv_transaction_refuse(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t, int err,
                            const char *why);
void dkv_transaction_refuse_large(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t);

/* Counts its keys as read (replica/touches.h). */
void dkv_transaction_touch(dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t);

#define DKV_TRANSACTION_INDEX_FULL \
    ("the transaction has changed nothing: the index is full; " DKV_CURE_INDEX)

/* With DEADLINE and `why`, unless it is a worker's write for which this node has no room. Steps can
 * wait for room beyond the deadline, and the own store stands for those of their replicas. A
 * limit that its run has reached comes before both. */
void dkv_transaction_refuse_late(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                                 const char *why);

void dkv_transaction_del(dkv_replica *replica, task *self);

/* ---- attempt.c ---- */

/* Begins an attempt with the transactions that wait in the line. */
void dkv_attempt_begin(dkv_replica *replica, const dkv_moment *at, dkv_line *line);

/* Answers a member of an attempt whose deadline has passed. */
void dkv_attempt_time_out(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t);

/* ---- members.c ---- */

/* Takes transactions from the line, with at most so many further keys. If that is none, the keys
 * are read, and it is too late for a notice. */
void dkv_attempt_take_members(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a,
                              size_t room);

/* Rule 20. */
uint8_t dkv_attempt_use(const dkv_replica *replica, const dkv_attempt *a);

/* ---- slots.c ---- */

/* NULL if there is no memory. */
dkv_slot *dkv_slot_new(dkv_attempt *a, uint8_t database, dkv_slice key, dkv_key_hash hash);

/* The same for the decision of the attempt, which has its id. */
dkv_slot *dkv_slot_of_decision(dkv_attempt *a);

/* Like dkv_replica_issue_id, but by rule 30. */
dkv_version dkv_attempt_draw_id(dkv_replica *replica, const dkv_moment *at);

static inline bool dkv_slot_needs_read(const dkv_slot *slot) {
    return !slot->is_guess && !(slot->wants_lock ? slot->is_locked : slot->is_read);
}

/* How many bytes a read of the slot will probably bring. */
size_t dkv_slot_expect_bytes(const dkv_replica *replica, const dkv_slot *slot);

/* Keeps a result whose bytes are needed. Returns false if there is no room. */
bool dkv_slot_keep(dkv_replica *replica, dkv_slot *slot, const dkv_step *result);

/* The same for the result of a read. Unlike dkv_slot_keep, it leaves `has_results` set if the
 * latest run has seen this state. */
bool dkv_slot_keep_read(dkv_replica *replica, dkv_slot *slot, const dkv_step *result);

dkv_slot *dkv_attempt_find(const dkv_attempt *a, dkv_key_hash hash);

/* Finds the slot of a key, or adds one. NULL if there is no memory or no room. */
dkv_slot *dkv_attempt_slot(dkv_replica *replica, dkv_attempt *a, uint8_t database, dkv_slice key,
                           dkv_key_hash hash);

bool dkv_attempt_is_full(const dkv_attempt *a);

/* Frees all slots, and the decision. */
void dkv_attempt_free_slots(dkv_replica *replica, dkv_attempt *a);

/* ---- attempt_run.c ---- */

/* Runs all members on the states that were found. Returns false if the results are not final:
 * pages are lacking, or slots were added, were guessed, or want a lock now. Members for which there
 * is no room return to the line, and light ones that are too large end. */
bool dkv_attempt_run(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

/* ---- one_time.c ---- */

/* Call it when all slots are read or guessed. If it moves `now`, earlier results no longer count.
 */
void dkv_attempt_settle_time(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

/* Whether the value that was found has expired by the attempt's time. */
bool dkv_slot_has_ended(const dkv_slot *slot);

/* After `now` was set: reserves a TIME for each script of each member. */
void dkv_attempt_give_times(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

#endif
