/* Tells the operator when the disk hangs.
 *
 * The disk hangs if syncs wait, and none of them ends during several checks in a row. Counting
 * checks instead of seconds keeps a process that was merely paused from blaming its disk. */
#include "host/internal.h"

#define CHECK_MS 1000 /* from one check to the next, at least */

static bool is_sync(const dkv_disk_job *job) {
    return job->op == DKV_DISK_SYNC || job->op == DKV_DISK_SYNC_DIR;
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

void dkv_host_check_disk(dkv_host *host) {
    if (host->now_ns < host->disk_state.checks_ns) return;
    host->disk_state.checks_ns = host->now_ns + dkv_ns_of_ms(CHECK_MS);
    check_syncs(host);
    dkv_trouble_check(host);
}
