/* The node's effects: messages, replies, disk jobs, log notices and fatal errors.
 *
 * The node must not be called during a step. So a disk job that completes inside dkv_effects.disk
 * is kept in inline_done and returned to the node after the step, and so is a blocking sync. */
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "host/faults.h"
#include "host/internal.h"
#include "redis/redis.h"
#include "store/sync_choice.h"

static void on_log(void *user, const dkv_notice *notice) {
    dkv_host *host = user;
    /* A stopping node that has closed its links hears from no peer, however healthy they are. */
    if (host->closing && strcmp(notice->event, "peer_down") == 0) return;
    dkv_activity_noticed(host, notice);
    host->log(host->log_user, notice);
}

/* ---- subscribers ---- */

static uint32_t on_deliver(void *user, const dkv_publication *publication) {
    const dkv_host *host = user;
    if (!host->redis) return 0;
    dkv_redis_channels *channels = &host->redis->channels;
    if (publication->kind == DKV_PUBLICATION_NOTIFIES) channels->notified_ns = host->now_ns;
    if (publication->kind == DKV_PUBLICATION_GAP)
        channels->has_notifications = dkv_node_has_notifications(host->node, channels->notified_ns);
    return dkv_redis_deliver(host->redis, publication);
}

static void on_miss(void *user) {
    const dkv_host *host = user;
    if (host->redis) dkv_redis_miss(host->redis);
}

static bool has_subscribers(void *user) {
    const dkv_host *host = user;
    return host->redis && host->redis->channels.n_subscriptions;
}

static int on_question(void *user, dkv_slice question, dkv_buf *to) {
    const dkv_host *host = user;
    return host->redis ? dkv_redis_answer_question(host->redis, question, to) : DKV_OK;
}

/* ---- tracking clients ---- */

static void on_report(void *user, dkv_slice reports) {
    const dkv_host *host = user;
    if (host->redis) dkv_redis_tracking_report(host->redis, reports);
}

static void on_reset(void *user) {
    const dkv_host *host = user;
    if (host->redis) dkv_redis_tracking_reset(host->redis);
}

static bool has_trackers(void *user) {
    const dkv_host *host = user;
    return host->redis && host->redis->tracking.n_clients;
}

static void on_names(void *user, dkv_slice names) {
    const dkv_host *host = user;
    if (host->redis) dkv_redis_tracking_names(host->redis, names);
}

static bool has_prefixes(void *user) {
    const dkv_host *host = user;
    return host->redis && host->redis->tracking.with_prefixes;
}

/* ---- disk jobs ---- */

/* Keeps a job that is done until the next call of dkv_host_finish_jobs. */
static void keep_done(dkv_host *host, dkv_disk_job *job) {
    dkv_disk_job **grown = dkv_grow(host->inline_done, host->n_inline_done, &host->cap_inline_done,
                                    sizeof(dkv_disk_job *));
    if (!grown) {
        dkv_host_fatal(host, DKV_ERR_NO_MEMORY, "out of memory for a disk job");
        return;
    }
    host->inline_done = grown;
    host->inline_done[host->n_inline_done++] = job;
}

/* Whether this thread performs a sync. The owner thread may do so if the plain thread goes on
 * meanwhile, and if nobody waits for quick answers through gRPC (links.c). That saves two context
 * switches, and writes that other nodes send meanwhile gather for the next sync. */
static bool may_block(const dkv_host *host, const dkv_disk_job *job) {
    if (job->blocking) return true;
    bool is_quiet = host->now_ns >= host->helper_until_ns;
    return job->is_short && is_quiet && host->plain && dkv_host_is_owner(host);
}

static void on_disk(void *user, dkv_disk_job *job) {
    dkv_host *host = user;
    host->jobs_in_flight++;
    dkv_host_note_job_begun(host, job);
    job->blocking = may_block(host, job);
    if (dkv_disk_submit(host->disk, job)) keep_done(host, job);
}

bool dkv_host_sync(dkv_host *host) {
    bool releases_lock = host->plain && dkv_host_is_owner(host);
    if (releases_lock) host->waits_until_ns = INT64_MAX; /* leaves timers to the plain thread */
    dkv_disk_job *job = dkv_disk_sync_blocking(host->disk, releases_lock ? &host->lock : NULL);
    if (releases_lock) host->waits_until_ns = 0;
    if (job) keep_done(host, job);
    return job != NULL;
}

static void return_job(dkv_host *host, dkv_disk_job *job) {
    host->jobs_in_flight--;
    dkv_host_note_job_done(host, job);
    bool has_stalled = job->blocking && job->took_us > DKV_SYNC_STALL_US;
    if (has_stalled) dkv_host_use_helper(host, job->took_us * 100000LL);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_DISK_DONE, .job = job});
}

static void finish_job(dkv_host *host, dkv_disk_job *job) {
    if (!host->faults || !dkv_delays_keep_job(host, job)) return_job(host, job);
}

void dkv_host_finish_jobs(dkv_host *host) {
    /* These steps may complete further jobs inline; the next call returns those. */
    size_t n = host->n_inline_done;
    for (size_t i = 0; i < n; i++) finish_job(host, host->inline_done[i]);
    host->n_inline_done -= n;
    for (size_t i = 0; i < host->n_inline_done; i++) {
        host->inline_done[i] = host->inline_done[n + i];
    }
    dkv_disk_job *job;
    while ((job = dkv_disk_next_done(host->disk))) finish_job(host, job);
    while (host->faults && (job = dkv_delays_next_job(host))) return_job(host, job);
}

dkv_effects dkv_host_effects(dkv_host *host) {
    return (dkv_effects){
        .user = host,
        .connect = dkv_host_connect,
        .close = dkv_host_close,
        .send = dkv_host_send,
        .reply = dkv_host_reply,
        .is_awaited = dkv_host_is_awaited,
        .note_waiting = dkv_host_note_waiting,
        .disk = on_disk,
        .ask_registry = dkv_host_ask_registry,
        .log = on_log,
        .fatal = dkv_host_fatal,
        .report = on_report,
        .reset = on_reset,
        .has_trackers = has_trackers,
        .report_names = on_names,
        .has_prefixes = has_prefixes,
        .deliver = on_deliver,
        .miss = on_miss,
        .has_subscribers = has_subscribers,
        .answer = on_question,
    };
}
