/* The memory of heavy requests (heavy.h, rule 8). */
#include <stdio.h>

#include "base/err.h"
#include "base/text.h"
#include "transaction/heavy_state.h"

#define POLL_MS 5u /* while younger attempts make room */

static uint64_t waiting_bytes(const dkv_heavy *h) {
    return sizeof *h + h->t.len_bytes;
}

static uint64_t commands_bytes(const dkv_replica *replica) {
    uint64_t bytes = 0;
    for (const dkv_heavy *h = replica->transactions->heavies; h; h = h->next) {
        bytes += waiting_bytes(h);
    }
    return bytes;
}

void dkv_heavy_count(dkv_heavy *h) {
    const dkv_attempt *a = &h->attempt;
    const dkv_budget *b = &h->budget;
    uint64_t bytes = waiting_bytes(h) + h->t.long_answers.len + a->slots_bytes + a->read_bytes +
                     a->workspace.pages.bytes + a->workspace.pages.wanted_bytes;
    bytes += b->command_bytes + b->script_bytes + b->values_bytes;
    bytes += (b->answers ? b->answers->len : 0) + (b->call_answer ? b->call_answer->len : 0);
    h->replica->pool->used_bytes += bytes - h->counted_bytes;
    h->counted_bytes = bytes;
}

/* What the request can have while all others wait. */
static uint64_t most_for(const dkv_heavy *h) {
    uint64_t others = commands_bytes(h->replica) - waiting_bytes(h);
    uint64_t all = h->replica->pool->max_bytes;
    return others < all ? all - others : 0;
}

static void fail(dkv_heavy *h) {
    char why[DKV_DETAIL_MAX], count[DKV_COUNT_TEXT];
    snprintf(why, sizeof why,
             "the request needs more than %s MiB of memory; nothing was changed: raise "
             "limits.heavy_memory, or work on fewer items at once",
             dkv_count_text(h->replica->pool->max_bytes >> 20, count));
    dkv_heavy_stop(h, DKV_FAILS, &(dkv_reply){.err = DKV_ERR_INVALID, .detail = dkv_slice_of(why)});
}

/* The youngest request that still has the memory of an attempt, from this one on. */
static dkv_heavy *find_youngest(dkv_heavy *from) {
    dkv_heavy *youngest = from;
    for (dkv_heavy *h = from; h; h = h->next) {
        if (h->phase != DKV_HEAVY_WAITS) youngest = h;
    }
    return youngest;
}

bool dkv_heavy_find_room(dkv_heavy *h) {
    const dkv_pool *pool = h->replica->pool;
    dkv_heavy_count(h);
    while (h->phase == DKV_HEAVY_WORKS && !h->budget.why && pool->used_bytes > pool->max_bytes) {
        dkv_heavy *youngest = find_youngest(h);
        if (h->counted_bytes > most_for(h)) {
            fail(h);
        } else if (youngest != h || !DKV_PLANTED(WAIT_WITH_LOCKS)) {
            dkv_heavy_stop(youngest, DKV_MAKES_ROOM, &(dkv_reply){.err = DKV_ERR_BUSY});
            dkv_replica_task_wake(h->replica, &youngest->task, h->at.now_ns);
            if (youngest->verdict == DKV_MAKES_ROOM && youngest->phase == DKV_HEAVY_WORKS)
                youngest->needed_bytes = 2 * youngest->counted_bytes;
        }
        dkv_heavy_sleep(h, POLL_MS);
    }
    return dkv_heavy_goes_on(h);
}

bool dkv_heavy_has_turn(const dkv_heavy *h) {
    const dkv_pool *pool = h->replica->pool;
    for (const dkv_heavy *older = h->replica->transactions->heavies; older != h;
         older = older->next) {
        if (older->phase == DKV_HEAVY_WAITS || h->needed_bytes) return false;
    }
    uint64_t most = most_for(h), needed = h->needed_bytes < most ? h->needed_bytes : most;
    return pool->used_bytes - h->counted_bytes + needed <= pool->max_bytes;
}
