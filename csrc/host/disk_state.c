/* Tells the operator when the disk is full or hangs.
 *
 * The disk hangs if syncs wait, and none of them ends during several checks in a row. Counting
 * checks instead of seconds keeps a process that was merely paused from blaming its disk. */
#include "host/internal.h"

#define CHECK_MS 1000 /* from one check to the next, at least */
#define HANG_CHECKS 4u

static bool is_sync(const dkv_disk_job *job) {
    return job->op == DKV_DISK_SYNC || job->op == DKV_DISK_SYNC_DIR;
}

bool dkv_host_disk_hangs(const dkv_host *host) {
    return host->disk_state.silent_checks == HANG_CHECKS;
}

void dkv_host_note_job_begun(dkv_host *host, const dkv_disk_job *job) {
    host->disk_state.syncs += is_sync(job);
}

void dkv_host_note_job_done(dkv_host *host, const dkv_disk_job *job) {
    if (!is_sync(job)) return;
    if (dkv_host_disk_hangs(host)) {
        dkv_host_log(host, DKV_LOG_INFO, "disk_answers", "the disk answers again");
    }
    host->disk_state.syncs--;
    host->disk_state.silent_checks = 0;
}

static void check_syncs(dkv_host *host) {
    if (!host->disk_state.syncs || dkv_host_disk_hangs(host)) return;
    host->disk_state.silent_checks++;
    if (!dkv_host_disk_hangs(host)) return;
    dkv_host_log(host, DKV_LOG_WARN, "disk_hangs",
                 "the disk has not finished a sync for several seconds: this node cannot write, "
                 "and other nodes may seem to be down; check this disk");
}

static void check_space(dkv_host *host) {
    bool is_full = dkv_store_is_almost_full(dkv_node_store(host->node));
    if (is_full == host->disk_state.is_full) return;
    host->disk_state.is_full = is_full;
    if (is_full) {
        dkv_host_log(host, DKV_LOG_WARN, "disk_full",
                     "the disk is almost full, so this node refuses new values: delete keys, free "
                     "space on this disk, or add nodes");
    } else {
        dkv_host_log(host, DKV_LOG_INFO, "disk_has_room", "the disk has room for new values again");
    }
}

void dkv_host_check_disk(dkv_host *host) {
    if (host->now_ns < host->disk_state.checks_ns) return;
    host->disk_state.checks_ns = host->now_ns + dkv_ns_of_ms(CHECK_MS);
    check_syncs(host);
    check_space(host);
}
