/* A *pass* reads all values of the own store in the background, because the index has neither their
 * keys nor their ends. It reads a few at a time, and pauses in between. */
#ifndef DKV_COORDINATOR_PASS_H
#define DKV_COORDINATOR_PASS_H

#include "replica/state.h"

typedef struct dkv_pass dkv_pass;

typedef struct dkv_pass_kind {
    uint32_t pause_ms;
    /* Whether the value of this entry is worth reading. NULL: always. */
    bool (*wants)(const dkv_replica *replica, dkv_key_hash hash, const dkv_store_entry *entry);
    /* Gets a record, which may have been replaced since. Returns whether it was of use. */
    bool (*met)(dkv_replica *replica, const dkv_moment *at, const dkv_record *record);
    /* The pass is freed afterwards. */
    void (*ended)(dkv_replica *replica, const dkv_moment *at, const dkv_pass *pass);
} dkv_pass_kind;

struct dkv_pass {
    task task; /* first: a task is cast to its pass */
    const dkv_pass_kind *kind;
    dkv_key_hash next;
    bool has_next;
    bool was_of_use;
    bool has_skipped;    /* some records could not be read */
    unsigned reads;      /* in flight */
    uint32_t step_bytes; /* read since the last pause */
};

/* Calls nothing of `kind` before it returns. NO_MEMORY. */
int dkv_pass_begin(dkv_replica *replica, const dkv_moment *at, const dkv_pass_kind *kind);

#endif
