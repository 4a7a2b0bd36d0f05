/* A node's copy of the cluster's settings (model/settings.h). node/settings.c reads them, and tells
 * the modules of each read that has ended. */
#ifndef DKV_REPLICA_SETTINGS_H
#define DKV_REPLICA_SETTINGS_H

#include "base/units.h"
#include "model/settings.h"

typedef struct dkv_settings_copy {
    dkv_cluster_settings values; /* of the latest read that has succeeded; the defaults before it */
    bool is_known;               /* there was such a read, ... */
    int64_t begun_ns;            /* ... which began then */
    bool is_first;               /* no earlier one has succeeded since the node's start */
    /* Reads are numbered from 1 on, and run one at a time. So a read with a number above the
     * present `n_begun` begins later than now. */
    uint64_t n_begun, n_ended;
    bool has_failed; /* read number `n_ended` has */
    bool is_wanted;  /* see the two functions below */
    bool is_urgent;
    bool has_stored; /* a record, since the latest read has begun (node/settings.h, rule 1) */
} dkv_settings_copy;

/* Whether no change of the settings has been confirmed since the copy was read. */
static inline bool dkv_settings_are_fresh(const dkv_settings_copy *copy, int64_t now_ns) {
    return copy->is_known && now_ns < copy->begun_ns + dkv_ns_of_ms(DKV_FRESH_MS);
}

/* Asks for another read, half a second after the start of the latest one. Each write of a client
 * does so. Below feature level 4, and in a node that stops, none begins. */
static inline void dkv_settings_want(dkv_settings_copy *copy) {
    copy->is_wanted = true;
}

/* The same for a read at the next tick after the running one. It is not hurried after a failure. */
static inline void dkv_settings_want_now(dkv_settings_copy *copy) {
    copy->is_wanted = copy->is_urgent = true;
}

#endif
