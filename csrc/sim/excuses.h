/* What a campaign could not check, because its faults are beyond dkv's promises. An excuse can hide
 * a bug, so each one is counted, and has a limit. */
#ifndef DKV_SIM_EXCUSES_H
#define DKV_SIM_EXCUSES_H

#include <stdbool.h>
#include <stdint.h>

/* X(NAME, limit, "the cases", "what is excused"). The limit is the largest share of the cases, in
 * thousandths, for many campaigns with all kinds of faults. */
#define DKV_EXCUSE_MAP(X)                                                                     \
    X(STUCK_CHANGE, 20, "campaigns",                                                          \
      "lost disks have stopped or undone a change of the cluster, so healing is not checked") \
    X(LOST_COPIES, 300, "keys", "all copies of a write may be lost, so reads may miss it")    \
    X(LOST_MAJORITY, 160, "keys with conditional writes",                                     \
      "most replicas have lost data, or one unnoticed; later answers are not checked")        \
    X(NEW_VERSION, 30, "keys with conditional writes",                                        \
      "the version has changed without a write, so if_version may fail")                      \
    X(EARLY_EXPIRY, 50, "keys with a time to live",                                           \
      "a node could not find out that its clock is wrong, so the key may expire early")       \
    X(LATE_EXPIRY, 350, "keys with a time to live",                                           \
      "nodes may have had too few clocks to tell the wrong one, so the key may expire late")

typedef enum dkv_excuse {
#define DKV_EXCUSE_ENUM(name, limit, cases, sentence) DKV_EXCUSE_##name,
    DKV_EXCUSE_MAP(DKV_EXCUSE_ENUM)
#undef DKV_EXCUSE_ENUM
        DKV_EXCUSES
} dkv_excuse;

typedef struct dkv_excuses {
    uint32_t cases[DKV_EXCUSES];
    uint32_t excused[DKV_EXCUSES]; /* of these */
} dkv_excuses;

/* Counts one case, and returns `is_excused`. */
static inline bool dkv_excuses_count(dkv_excuses *all, dkv_excuse kind, bool is_excused) {
    all->cases[kind]++;
    all->excused[kind] += is_excused;
    return is_excused;
}

#endif
