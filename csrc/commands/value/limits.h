/* How much the commands of one request may do. That depends on its weight (model/weight.h).
 *
 * A heavy request has a *budget* in place of most limits. Its commands tell the budget of their
 * work and memory, and the owner of the budget lets the node do other things in between. So
 * commands borrow nothing from the store. */
#ifndef DKV_VALUE_LIMITS_H
#define DKV_VALUE_LIMITS_H

#include "base/bytes.h"
#include "model/weight.h"

/* Work is counted as in dkv_value. */
typedef struct dkv_limits {
    size_t answer_bytes;   /* of one encoded answer */
    size_t answers_bytes;  /* of all of them */
    size_t pages_bytes;    /* that the request reads; it may make as many */
    size_t edits;          /* items of a tree that a command inserts, removes one by one or sorts */
    size_t keys;           /* of a light transaction */
    size_t changed_bytes;  /* that commands allocate for the values of several keys */
    uint64_t command_work; /* of one whose work grows with its keys or pages */
    uint64_t request_work; /* no command begins after so much */
    uint64_t script_steps; /* see script/script.h, like the rest */
    uint64_t script_cpu_us;
    size_t script_bytes, block_bytes;
} dkv_limits;

#define DKV_FIXED_PAGES_BYTES ((size_t)16 << 20)

/* By dkv_weight. */
extern dkv_limits dkv_limits_by_weight[DKV_WEIGHT_TINY + 1];

/* For tests: halves the limits of answers, pages, steps and strings so many times, so that small
 * values reach them. That holds for the whole process, but not for the weight of heavy requests.
 * Only the first call counts, and it comes before any command runs. */
void dkv_limits_halve(unsigned times);

/* A limit that is the same for all weights, after dkv_limits_halve. */
size_t dkv_shrunk(size_t limit);

#define DKV_BYTES_PER_NEW_WORK 2u /* of memory that is written for the first time */

typedef struct dkv_budget {
    /* Sets `work` to 0, counts the pause, and may set `why`. May return much later. */
    void (*pause)(struct dkv_budget *budget);
    uint64_t slice_work; /* after which commands call `pause` */
    uint64_t max_bytes;  /* the memory can never be more */
    const char *why;     /* not NULL: the run must end, and its results are useless */

    uint64_t work; /* since the last pause */
    uint64_t n_pauses;
    /* The memory of the run, without its pages and its answers: */
    size_t command_bytes, script_bytes, values_bytes;
    /* Those of the run, and that to the command which a script calls. Each may be NULL: */
    const dkv_buf *answers, *call_answer;
} dkv_budget;

/* Returns whether the run may go on. Accepts NULL. */
static inline bool dkv_budget_spend(dkv_budget *budget, uint64_t work) {
    if (!budget) return true;
    budget->work += work;
    if (budget->work >= budget->slice_work && !budget->why) budget->pause(budget);
    return !budget->why;
}

#endif
