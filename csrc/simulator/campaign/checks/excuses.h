/* What a campaign could not check, because its faults are beyond dkv's promises. An excuse can hide
 * a bug, so each one is counted, and has a limit. */
#ifndef DKV_CAMPAIGN_EXCUSES_H
#define DKV_CAMPAIGN_EXCUSES_H

#include <stdbool.h>
#include <stdint.h>

/* X(NAME, limit, "the cases", "what is excused"). The limit is the largest share of the cases, in
 * thousandths, for many campaigns with all kinds of faults. */
#define DKV_EXCUSE_MAP(X)                                                                       \
    X(STUCK_CHANGE, 20, "campaigns",                                                            \
      "lost disks have stopped or undone a change of the cluster, so healing is not checked")   \
    X(LOST_COPIES, 300, "keys", "all copies of a write may be lost, so reads may miss it")      \
    X(UNPROVEN_HORIZON, 200, "keys behind the horizon",                                         \
      "a replica has lost data, so it may lack a record that the horizon has passed")           \
    X(RENEWED_COPY, 5, "keys with copies",                                                      \
      "a replica has lost the value, and a copy of it has become a new write")                  \
    X(LOST_MAJORITY, 30, "keys with conditional writes",                                        \
      "most replicas have lost data, or one unnoticed, and later answers do not fit")           \
    X(LOST_ACCOUNTS, 360, "branches with transactions",                                         \
      "most replicas of an account or a decision may have lost data; later answers are not "    \
      "checked")                                                                                \
    X(LOST_QUEUE, 350, "job queues",                                                            \
      "most replicas of a key or a decision may have lost data, so the queue has no audit")     \
    X(UNKNOWN_POP, 3, "jobs", "a pop has got UNKNOWN, and its job is lost")                     \
    X(FAILED_CONNECTION, 15, "jobs", "a connection has failed in a pop, and its job is lost")   \
    X(NEW_VERSION, 30, "keys with conditional writes",                                          \
      "the version has changed without a write, so if_version may fail")                        \
    X(FAILED_WATCH, 30, "requests after WATCH",                                                 \
      "the request has failed although no other one has written or locked the key")             \
    X(DELETED_BY_COMMAND, 10, "keys with a deleted put",                                        \
      "only a command can have made the tombstone, so only the answers are checked")            \
    X(FORGOTTEN_UNSEEN, 40, "keys with commands",                                               \
      "the only replica may have forgotten a deletion that no message has shown")               \
    X(WATCHED_LOSS, 60, "watched keys",                                                         \
      "a watcher went back after most replicas had lost data, or a clock had been wrong")       \
    X(UNREAD_WATCH, 150, "campaigns with watchers",                                             \
      "the cluster stayed at feature level 1, or a watched key cannot be read any more")        \
    X(EARLY_EXPIRY, 50, "keys with a time to live",                                             \
      "a node could not find out that its clock is wrong, so the key may expire early")         \
    X(LATE_EXPIRY, 350, "keys with a time to live",                                             \
      "nodes may have had too few clocks to tell the wrong one, so the key may expire late")    \
    X(FAILED_ENTRY, 25, "requests at quorum",                                                   \
      "the client's own node has failed, or has only just started")                             \
    X(SECOND_FAILURE, 4, "requests at quorum",                                                  \
      "a second node or link has failed, or the first one has left no majority")                \
    X(RACE_IN_CHANGE, 1, "requests at quorum",                                                  \
      "the outcome is unknown after a race in a change with a failure, or below level 7")       \
    X(RACE_OF_THREE, 1, "requests at quorum",                                                   \
      "the outcome is unknown after a race of three requests beside a failed replica")          \
    X(PURGED_OUTCOME, 1, "requests at quorum",                                                  \
      "the outcome is unknown because the tombstones of its time have been purged")             \
    X(SHORT_TIMEOUT, 3, "requests at quorum", "the client's timeout was too short")             \
    X(OLD_LEVEL, 4, "requests at quorum",                                                       \
      "a node or the client was at a feature level that does not promise the outcome")          \
    X(SLOW_OUTCOME, 1, "requests at quorum",                                                    \
      "the outcome is unknown after lost messages, or something slow has used up the time")     \
    X(DISTURBED_PUT, 100, "puts at all, or in single calls",                                    \
      "the outcome is unknown after a fault, an old feature level or a put at one")             \
    X(SKIPPED_DRILLS, 120, "campaigns with drills",                                             \
      "the cluster has lost data for good, or is stuck in a change or at an old feature level") \
    X(UNFIT_DRILL, 90, "drills",                                                                \
      "the drill needs another cluster, such as one with three replicas")                       \
    X(DROPPED_DRILL, 80, "drills that fit",                                                     \
      "a request that prepares the drill has failed, or the drill has missed its moment")

typedef enum dkv_excuse {
#define DKV_EXCUSE_ENUM(name, limit, cases, sentence) DKV_EXCUSE_##name,
    DKV_EXCUSE_MAP(DKV_EXCUSE_ENUM)
#undef DKV_EXCUSE_ENUM
        DKV_EXCUSES
} dkv_excuse;

_Static_assert(DKV_EXCUSES <= 32, "dkv_excused has a bit for each kind");

typedef struct dkv_excuses {
    uint32_t cases[DKV_EXCUSES];
    uint32_t excused[DKV_EXCUSES]; /* of these */
} dkv_excuses;

/* The excuses of one key or campaign: a bit 1 << dkv_excuse for each kind. */
typedef struct dkv_excused {
    uint32_t cases;
    uint32_t excused; /* of these */
} dkv_excused;

/* Notes that this is a case of `kind`, and returns `is_excused`. An excuse stays. */
static inline bool dkv_excused_note(dkv_excused *one, dkv_excuse kind, bool is_excused) {
    one->cases |= 1u << kind;
    one->excused |= (uint32_t)is_excused << kind;
    return is_excused;
}

static inline void dkv_excuses_add(dkv_excuses *all, dkv_excused one) {
    for (unsigned kind = 0; kind < DKV_EXCUSES; kind++) {
        all->cases[kind] += one.cases >> kind & 1;
        all->excused[kind] += one.excused >> kind & 1;
    }
}

static inline void dkv_excuses_merge(dkv_excuses *all, const dkv_excuses *more) {
    for (unsigned kind = 0; kind < DKV_EXCUSES; kind++) {
        all->cases[kind] += more->cases[kind];
        all->excused[kind] += more->excused[kind];
    }
}

#endif
