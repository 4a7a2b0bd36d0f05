/* Shared by the files of csrc/core/backup. The rules are those of round.h. */
#ifndef DKV_BACKUP_INTERNAL_H
#define DKV_BACKUP_INTERNAL_H

#include <stdlib.h>

#include "backup/round.h"
#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"
#include "ring/cluster_map.h"

#define UNKNOWN_COUNT UINT32_MAX

/* The nodes that can answer a question. */
typedef struct voters {
    uint8_t n;
    uint8_t needed; /* so many must agree. If that is one, only one is asked */
    uint16_t nodes[DKV_REPLICATION_MAX];
} voters;

/* An item of a future question. */
typedef struct job {
    dkv_backup_item item; /* first, for sorting */
    voters voters;
    uint8_t asked;         /* in this wave: a mask of places in `voters` */
    uint8_t height;        /* PAGES */
    uint32_t count;        /* VERSIONS: the number of entries by the sums, or UNKNOWN_COUNT */
    struct parent *parent; /* PAGES: holds a reference */
} job;

typedef struct jobs {
    job *all;
    size_t n, cap;
} jobs;

/* What a wave has brought for one job. */
typedef struct results {
    voters from;
    dkv_slice of[DKV_REPLICATION_MAX];
} results;

typedef struct witness {
    bool is_out;     /* rule 6 */
    bool is_awaited; /* in this wave */
    dkv_buf shares;  /* its answer to SHARES */
    dkv_buf question, answer;
    dkv_slice rest; /* of the answer */
} witness;

struct dkv_backup_round {
    dkv_backup_options options;
    bool has_begun;
    int action;                           /* the latest result of dkv_backup_round_next */
    jobs waiting[DKV_SNAPSHOT_PAGES + 1]; /* a stack for each action */
    jobs wave;                            /* ascending */
    double covered;
    dkv_buf entries, page_ids, records, pages, labels; /* the next batch */
    size_t cache_bytes;                                /* likewise */
    witness witnesses[];
};

static inline int dkv_backup_push(jobs *to, job one) {
    job *all = dkv_grow(to->all, to->n, &to->cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    to->all = all;
    all[to->n++] = one;
    return DKV_OK;
}

/* ---- coverage.c ---- */

/* Rule 1, for the nodes that are neither out nor awaited. Adds a job for each range to `out`,
 * unless that is NULL. */
int dkv_backup_cover(const dkv_backup_round *round, jobs *out);

/* ---- ranges.c: rules 2 to 4 ---- */

int dkv_backup_got_sums(dkv_backup_round *round, job *j, results *got);
int dkv_backup_got_versions(dkv_backup_round *round, job *j, results *got);

/* ---- saving.c: rules 4 and 5 ---- */

int dkv_backup_save_deletion(dkv_backup_round *round, dkv_key_hash hash);

/* For RECORDS and RESOLVE. */
int dkv_backup_got_record(dkv_backup_round *round, job *j, results *got);

/* Takes j->parent, or leaves it in the job after an error. */
int dkv_backup_got_page(dkv_backup_round *round, job *j, results *got);

/* Gives a reference back, and saves nothing. Accepts NULL. */
void dkv_backup_abandon(struct parent *parent);

/* Emits the batch, unless it is empty. */
int dkv_backup_flush(dkv_backup_round *round);

#endif
