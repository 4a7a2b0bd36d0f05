/* The end of a round: when a thread has handled some events of its clients or of other nodes, it
 * returns finished disk jobs to the node and sends a TICK, which submits new jobs, until no job
 * completes at once. Then it sends the queued messages, so that everything for one stream leaves in
 * one message.
 *
 * After that it may perform a sync (store/sync_choice.h, effects.c). The next round handles what
 * has arrived meanwhile before it returns the job, so that the store can count these requests. */
#include <malloc.h>

#include "host/faults.h"
#include "node/readiness.h"
#include "rpc/lookup.h"
#include "server/internal.h"

#define DISK_MAX_NS 2000000   /* in one round: merges and large reads must not delay other events */
#define FREED_ENTRIES 100000u /* of the index: their memory is worth returning */

/* Returns true if disk jobs are left for the next round. */
static bool run_disk(dkv_host *host) {
    dkv_host_refresh_clock(host);
    int64_t until_ns = host->now_ns + DISK_MAX_NS;
    while (host->now_ns < until_ns) {
        dkv_host_finish_jobs(host);
        dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_TICK, .is_behind = host->is_behind});
        if (host->failure) return false;
        if (!host->n_inline_done) return false;
        dkv_host_refresh_clock(host);
    }
    return true;
}

static bool has_index_shrunk(dkv_host *host) {
    uint64_t entries = dkv_store_index_entries(dkv_node_store(host->node));
    if (entries > host->most_entries) host->most_entries = entries;
    if (entries > host->most_entries / 4 || host->most_entries < entries + FREED_ENTRIES)
        return false;
    host->most_entries = entries;
    return true;
}

static bool has_pool_turned_over(dkv_host *host) {
    const dkv_pool *pool = dkv_node_pool(host->node);
    if (pool->used_bytes < host->pool_used) host->pool_freed += host->pool_used - pool->used_bytes;
    host->pool_used = pool->used_bytes;
    if (host->pool_freed < pool->max_bytes / 32) return false;
    host->pool_freed = 0;
    return true;
}

/* The heap keeps what is freed, for the next values. But most of an index goes only when large
 * collections or many keys have been deleted, so that memory returns to the kernel. So do the pages
 * of heavy requests: long answers do not fit into their gaps, and would double the pool. */
static void return_memory(dkv_host *host) {
    if (has_index_shrunk(host) || has_pool_turned_over(host)) malloc_trim(0);
}

/* A node with a host name may have come back at another IP address, which members learn from its
 * HELLO (rpc/names.h). Those that share keys with it get one while it catches up. A probe reaches
 * all others. */
static void announce_address(dkv_host *host) {
    const dkv_trust *trust = dkv_node_trust(host->node);
    const char *address = dkv_node_map(host->node)->members[trust->self].address;
    bool may_have_moved = trust->restarted && address && dkv_lookup_is_needed(address);
    if (may_have_moved && dkv_readiness_obstacle(host->node)) return;
    if (may_have_moved) dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_PROBE});
    host->has_announced = true;
}

bool dkv_host_end_round(dkv_host *host) {
    bool jobs_left = run_disk(host);
    if (host->failure) return false;
    if (!host->has_announced) announce_address(host);
    dkv_host_check_disk(host);
    return_memory(host);
    dkv_watches_check(host);
    bool answered = host->plain && dkv_plain_flush(host->plain);
    if (host->faults) dkv_delays_release(host);
    dkv_connections_flush(host);
    bool synced = dkv_host_sync(host);
    bool resumed = dkv_connections_resume(host);
    /* A connection may have ended while it sent. */
    bool ended = host->plain && host->plain->native.active;
    return resumed || ended || jobs_left || synced || answered;
}

int64_t dkv_host_next_timer(const dkv_host *host) {
    int64_t node_ns = dkv_node_next_timer(host->node);
    int64_t delay_ns = host->faults ? dkv_delays_next_timer(host->faults) : INT64_MAX;
    if (delay_ns < node_ns) node_ns = delay_ns;
    if (!host->plain) return node_ns;
    int64_t alarm_ns = dkv_timers_next(&host->plain->alarms);
    int64_t notice_ns = dkv_timers_next(&host->plain->redis.tracking.timers);
    if (notice_ns < alarm_ns) alarm_ns = notice_ns;
    int64_t master_ns = dkv_plain_master_due_ns(host->plain);
    if (master_ns < alarm_ns) alarm_ns = master_ns;
    int64_t line_ns = dkv_plain_line_due_ns(host->plain);
    if (line_ns < alarm_ns) alarm_ns = line_ns;
    return alarm_ns < node_ns ? alarm_ns : node_ns;
}
