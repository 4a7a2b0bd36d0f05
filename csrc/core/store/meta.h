/* The file META: the identity of the store, the node's facts, and whether the last stop was clean.
 * It has two slots, little-endian:
 *
 *      0  magic "dkv-meta"       8
 *      8  format version         4   2 more than the feature level that the store has promised.
 *                                    Any other version gives PROTOCOL
 *     12  length of the facts    4
 *     16  sequence               8   below 2^63; the valid slot with the higher one counts
 *     24  store id               8
 *     32  clean end              8   0, or after a clean stop: the end of the log, plus 1
 *     40  names                130   as in log.h
 *    170  newest segment         4   the highest number of a segment that was durable by then
 *    174  damage                 4   damaged places found since the facts were set
 *    178  unsynced               4   0, or 1: the store confirms writes before they are durable
 *    182  boot id                8   of the machine that ran the store last
 *    190  run                    8   random id of the current or last run; 0: recovery has ended it
 *    198  number of past runs    2
 *    200  horizon                8   see dkv_store_set_horizons; this may be an earlier one
 *    208  promised               8   see dkv_store_promised, like the next field
 *    216  promised, far          8
 *    224  feature level          1   minus 1; see dkv_features, like the next two fields
 *    225  used feature level     1   minus 1
 *    226  founds                 1
 *    227  zeros                  5
 *    232  publisher              8   see dkv_store_publisher; 0 below feature level 5: the last run
 *    240  cluster id             8
 *    248  checksum               8   XXH3 of bytes 0..247, seeded with the XXH3 of all that follows
 *    256  past runs           1024   64 times run id and end (see dkv_position), oldest first
 *   1280  facts
 *
 * The slots are divided into parts of DKV_META_STRIDE bytes, and take turns in the file: part i of
 * slot s is at (2 * i + s) * DKV_META_STRIDE. Only the facts of large clusters need a second part.
 *
 * A change is written to the older slot and synced, which confirms it, and then also written to the
 * other slot. So a torn write leaves the previous state intact, and a slot that is damaged later
 * leaves the current state in the other slot. Opening the store writes all parts in full length. So
 * later changes, which write only as much as necessary, find space even on a full disk, unless they
 * need another part.
 *
 * A slot with a wrong checksum is damaged, unless it names another version, which may have another
 * checksum rule. If only that number is damaged, the checksum fits one of our versions. Version 1
 * is the first release's, and counts as no slot here: see node/migration.h.
 *
 * With the durability `interval`, the store confirms writes before their sync. If the next start
 * finds `unsynced` and another boot id, the machine has restarted, and the store knows that it may
 * have lost records. */
#ifndef DKV_STORE_META_H
#define DKV_STORE_META_H

#include "base/bytes.h"
#include "model/disk.h"
#include "model/features.h"
#include "store/log.h"

#define DKV_META_STRIDE 135168u
#define DKV_META_VERSION 3u /* at feature level 1; each promised level adds one */
#define DKV_META_VERSION_MAX (DKV_META_VERSION + DKV_FEATURE_LEVEL_MAX - 1)
#define DKV_META_HEADER_BYTES 1280u
#define DKV_META_RUNS_MAX 64u
#define DKV_META_WAITERS_MAX 4096u

typedef struct dkv_meta_waiter {
    uint64_t sequence;
    uint64_t cookie;
} dkv_meta_waiter;

typedef struct dkv_meta {
    dkv_store_identity identity;
    uint64_t sequence;  /* of the current state */
    uint64_t clean_end; /* 1 more than the end of the log (as in dkv_position) at a clean stop; 0:
                           the last stop was not clean */
    uint32_t newest_segment;
    uint32_t damage; /* damaged places; recovery and merge remove the evidence from the log */
    uint64_t damage_sequence; /* sequence of the first state that contains the latest damage */
    bool confirms_unsynced;   /* confirmed writes may not be durable yet */
    uint64_t boot_id;
    uint64_t run;                         /* 0 until the store is open */
    dkv_position past[DKV_META_RUNS_MAX]; /* where recovery found the end of each earlier run */
    uint32_t n_past;
    uint64_t publisher;          /* see dkv_store_publisher */
    uint64_t publisher_sequence; /* of the first state that contains it */
    dkv_hlc promised[2];         /* see dkv_store_promised */
    dkv_hlc horizon;             /* not worth a write of its own */
    dkv_features features;       /* zeros are stored as level 1 */
    dkv_buf facts;
    dkv_unknown unknown; /* why dkv_meta_load has returned PROTOCOL */

    uint32_t slot;       /* the slot to write next */
    bool whole;          /* write parts in full length */
    uint32_t copies_due; /* number of slots without the current state */
    uint64_t durable;    /* sequence of the newest durable state */
    uint8_t *image;      /* bytes of the slot being written */
    uint64_t image_sequence;
    uint32_t image_len, image_written;
    bool in_flight;
    bool stalled; /* no space; repeated after dkv_meta_retry */
    bool failed;
    dkv_disk_job job;
    dkv_meta_waiter *waiters; /* oldest first */
    size_t waiters_len;
    size_t waiters_cap;
} dkv_meta;

void dkv_meta_free(dkv_meta *meta);

/* The last run, if it has not been ended yet, ended at `end`. The caller stores the state, before
 * it changes the log, and sets `run` when the store is open. */
void dkv_meta_end_run(dkv_meta *meta, uint64_t end);

/* True if the log has reached `position`, as far as these runs show. Of all runs, the last 64 are
 * known. A store with an older position counts as one that has lost records. */
bool dkv_meta_has_reached(const dkv_meta *meta, dkv_position position);

/* From now on the log counts as having reached `position`. */
void dkv_meta_accept(dkv_meta *meta, dkv_position position);

/* Marks the state as changed, so that it is written to both slots, one after the other. */
void dkv_meta_touch(dkv_meta *meta);

/* Counts a damaged place. Each opening reports the damage until the facts are set again. */
void dkv_meta_note_damage(dkv_meta *meta);

/* True if the damage found so far, or facts that were set after it, are durable. */
static inline bool dkv_meta_damage_is_durable(const dkv_meta *meta) {
    return meta->durable >= meta->damage_sequence;
}

/* Replaces the facts. `cookie` waits until they are durable. NO_MEMORY, BUSY. */
int dkv_meta_set_facts(dkv_meta *meta, dkv_slice facts, uint64_t cookie);

/* Replaces one of `promised`. `cookie` waits until it is durable. NO_MEMORY, BUSY. */
int dkv_meta_set_promised(dkv_meta *meta, bool is_far, dkv_hlc upto, uint64_t cookie);

bool dkv_meta_next_result(dkv_meta *meta, uint64_t *cookie, int *err);

dkv_disk_job *dkv_meta_next_job(dkv_meta *meta);
void dkv_meta_job_done(dkv_meta *meta);
void dkv_meta_retry(dkv_meta *meta);

/* Reads the file. NOT_FOUND: no slot is valid. PROTOCOL, IO, NO_MEMORY. */
int dkv_meta_load(dkv_meta *meta, dkv_disk_run run, void *disk);

/* Writes the current state to both slots, one after the other, and syncs each. */
int dkv_meta_store(dkv_meta *meta, dkv_disk_run run, void *disk);

#endif
