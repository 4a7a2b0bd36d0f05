/* The owner thread's main loop, and shutdown. Each round waits for a completion from gRPC, a timer
 * or a wake from the disk, handles a few completions, each of which may step the node, and ends as
 * round.c describes.
 *
 * The end of a round costs a sync and a packet to each peer, however little the round has done. So
 * a node that gets many messages first takes in all others that have arrived. It never waits for
 * more. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "host/faults.h"
#include "node/departure.h"
#include "rpc/clock.h"
#include "server/internal.h"

#define COMPLETIONS_MAX 16u  /* gRPC completions in one poll: their answers wait for its end */
#define BUSY_MESSAGES 8u     /* from peers in one poll: the round takes in all other input, ... */
#define DRAIN_MS 4u          /* ... for so much CPU time at most */
#define WAIT_MS 1000u        /* the longest wait, so that a gap of DKV_STOPPED_MS shows a stop */
#define LOOK_MS 20u          /* between two looks at the connections that a stop waits for */
#define STOP_WARN_MS 250u    /* how long a stop waits until the others name another master, ... */
#define STOP_POPS_MS 500u    /* ... waits for blocking pops that take an item, ... */
#define STOP_REDIS_MS 5000u  /* ... serves the pipelines of Redis clients, ... */
#define STOP_REFUSE_MS 2000u /* ... answers their rest with errors, ... */
#define STOP_JOBS_MS 3000u   /* ... and, after DKV_LEAVE_MS, waits for disk jobs */

uint16_t dkv_host_port(const dkv_host *host) {
    return host->port;
}

const char *dkv_host_plain(const dkv_host *host) {
    return host->plain ? host->plain->address : "";
}

/* ---- loop ---- */

static int64_t cpu_ns(void) {
    struct timespec used;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    return (int64_t)used.tv_sec * 1000000000 + used.tv_nsec;
}

/* Returns false if input is left. The limit is CPU time, because a node that gets only a part of a
 * core needs large batches most. */
static bool drain(dkv_host *host) {
    int64_t until_ns = cpu_ns() + dkv_ns_of_ms(DRAIN_MS);
    for (int64_t left_ns = dkv_ns_of_ms(DRAIN_MS); left_ns > 0; left_ns = until_ns - cpu_ns()) {
        if (dkv_rpc_loop_drain(host->loop, dkv_monotonic_ns() + left_ns)) return true;
    }
    return false;
}

/* Returns true if the next round must not wait. */
static bool run_round(dkv_host *host, int64_t until_ns) {
    host->waits_until_ns = until_ns;
    host->n_messages = 0;
    unsigned handled = dkv_rpc_loop_poll(host->loop, until_ns, COMPLETIONS_MAX);
    host->waits_until_ns = 0;
    host->is_behind = handled == COMPLETIONS_MAX;
    if (host->n_messages >= BUSY_MESSAGES) host->is_behind = !drain(host);
    dkv_host_adopt_users(host);
    return dkv_host_end_round(host);
}

static int64_t min(int64_t a, int64_t b) {
    return a < b ? a : b;
}

/* Runs rounds until `done` returns true or until `until_ns`. Returns the result of `done`. */
static bool run_until(dkv_host *host, bool (*done)(const dkv_host *), int64_t until_ns) {
    bool more = true;
    while (!host->failure && !done(host) && host->now_ns < until_ns) {
        int64_t next_ns = min(dkv_host_next_timer(host), host->now_ns + dkv_ns_of_ms(WAIT_MS));
        more = run_round(host, more ? 0 : min(until_ns, next_ns));
    }
    return !host->failure && done(host);
}

static bool is_stop_requested(const dkv_host *host) {
    return atomic_load(&host->stop_requested);
}

static bool is_idle(const dkv_host *host) {
    return dkv_node_idle(host->node) && host->jobs_in_flight == 0 && !host->paused;
}

static bool has_taken_items(const dkv_host *host) {
    return !host->redis->pops.n_taking && host->redis->pops.n_taken == host->plain->n_taken_items;
}

static bool has_stayed(const dkv_host *host) {
    return host->now_ns >= host->plain->stays_until_ns;
}

/* Blocking pops take no more items, and their clients get time to note those that they have. */
static void pause_pops(dkv_host *host) {
    host->redis->pops.is_paused = true;
    dkv_host_refresh_clock(host);
    run_until(host, has_taken_items, host->now_ns + dkv_ns_of_ms(STOP_POPS_MS));
    run_until(host, has_stayed, host->plain->stays_until_ns);
}

static bool has_served_redis(const dkv_host *host) {
    return dkv_plain_is_closing(host->plain);
}

static void serve_redis(dkv_host *host, unsigned ms) {
    dkv_host_refresh_clock(host);
    int64_t until_ns = host->now_ns + dkv_ns_of_ms(ms);
    do {
        dkv_plain_finish(host->plain); /* each connection checks again whether it may close */
    } while (!run_until(host, has_served_redis, host->now_ns + dkv_ns_of_ms(LOOK_MS)) &&
             !host->failure && host->now_ns < until_ns);
}

static bool has_warned(const dkv_host *host) {
    return !host->plain->master.is_warning;
}

/* See plain/restarts.c. No request of the peers waits meanwhile: they get LEAVING only later. */
static void end_pipelines(dkv_host *host) {
    pause_pops(host);
    dkv_plain_resign(host->plain);
    run_until(host, has_warned, host->now_ns + dkv_ns_of_ms(STOP_WARN_MS));
    serve_redis(host, DKV_PLANTED(CUT_PIPELINE) ? 0 : STOP_REDIS_MS);
    host->plain->refuses = true;
    serve_redis(host, DKV_PLANTED(CUT_PIPELINE) ? 0 : STOP_REFUSE_MS);
}

static bool stops_or_departs(const dkv_host *host) {
    return is_stop_requested(host) || dkv_node_awaits_dismissal(host->node);
}

static bool stops_or_stays(const dkv_host *host) {
    return stops_or_departs(host) || !dkv_node_departs(host->node);
}

/* See node/departure.h. Usually the node then leaves, but a recovery can keep it in the cluster. */
static void dismiss_clients(dkv_host *host) {
    dkv_plain *plain = host->plain;
    if (plain) end_pipelines(host);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_DISMISSED});
    run_until(host, stops_or_stays, INT64_MAX);
    if (!plain || is_stop_requested(host)) return;
    plain->is_finishing = plain->refuses = plain->master.stops = false;
    host->redis->pops.is_paused = false;
}

static bool may_close_links(const dkv_host *host) {
    dkv_leave_phase phase = dkv_node_leave_phase(host->node);
    return phase == DKV_LEAVE_STAYS ? is_idle(host) : phase == DKV_LEAVE_LEFT && !host->paused;
}

static bool is_drained(const dkv_host *host) {
    bool plain_is = !host->plain || dkv_plain_is_flushed(host->plain);
    return is_idle(host) && !host->connections && !host->watches && plain_is;
}

static bool has_no_jobs(const dkv_host *host) {
    return host->jobs_in_flight == 0;
}

static void close_store(dkv_host *host) {
    int err = dkv_node_close(host->node, dkv_disk_run_now, host->disk);
    if (err) {
        char text[DKV_DETAIL_MAX];
        snprintf(text, sizeof text,
                 "the store was not closed cleanly (%s): the next start has to recover it",
                 dkv_err_sentence(err));
        dkv_host_log(host, DKV_LOG_WARN, "not_closed", text);
    }
}

/* Answers the requests in flight, closes all connections and the store. */
static void shut_down(dkv_host *host) {
    dkv_host_log(host, DKV_LOG_INFO, "stopping", "stopping: answering the requests in flight");
    dkv_watches_finish(host);
    if (host->plain) end_pipelines(host);
    dkv_host_refresh_clock(host);
    host->stopping = true;
    dkv_host_step(host,
                  (dkv_event){.kind = DKV_EVENT_STOP, .returns = atomic_load(&host->returns)});
    int64_t limit_ns = host->now_ns + dkv_ns_of_ms(DKV_LEAVE_MS);
    run_until(host, may_close_links, limit_ns);
    dkv_links_end(host);
    dkv_connections_finish(host);
    run_until(host, is_drained, limit_ns);
    if (run_until(host, has_no_jobs, limit_ns + dkv_ns_of_ms(STOP_JOBS_MS))) {
        close_store(host);
    } else if (!host->failure) {
        dkv_host_log(host, DKV_LOG_WARN, "not_closed",
                     "the store was not closed cleanly, because the disk is busy: the next start "
                     "has to recover it");
    }
}

/* The plain thread shares the node with this one, see internal.h. */
static void start_plain(dkv_host *host) {
    if (!host->plain) return;
    dkv_rpc_loop_set_lock(host->loop, &host->lock);
    int err = dkv_plain_start(host->plain);
    if (err) dkv_host_fatal(host, err, "cannot start a thread");
}

int dkv_host_run(dkv_host *host) {
    dkv_lock_take(&host->lock);
    dkv_host_refresh_clock(host);
    host->was_stopped = false; /* opening the store may have taken long */
    start_plain(host);
    while (run_until(host, stops_or_departs, INT64_MAX) && !is_stop_requested(host)) {
        dismiss_clients(host);
    }
    if (!host->failure) shut_down(host);
    host->halted = true;
    if (host->plain) dkv_plain_stop(host->plain);
    dkv_rpc_loop_set_lock(host->loop, NULL);
    dkv_lock_release(&host->lock);
    if (host->failure) return host->failure;
    dkv_host_log(host, DKV_LOG_INFO, "stopped", "stopped");
    return DKV_OK;
}

void dkv_host_stop(dkv_host *host) {
    atomic_store(&host->stop_requested, true);
    dkv_rpc_loop_wake(host->loop);
}

void dkv_host_stop_to_restart(dkv_host *host) {
    atomic_store(&host->returns, true);
    dkv_host_stop(host);
}

void dkv_host_del(dkv_host *host) {
    if (!host) return;
    host->halted = true;
    host->stopping = true;
    dkv_host_drop_requests(host);
    dkv_logins_stop(host->logins);
    if (host->plain) dkv_plain_hang_up(host->plain);
    dkv_links_end(host);
    dkv_host_close_registry(host);
    dkv_disk_del(host->disk); /* before the loop, which its threads wake */
    dkv_rpc_server_del(host->server);
    dkv_rpc_loop_del(host->loop); /* calls the remaining callbacks */
    dkv_plain_del(host->plain);
    dkv_logins_del(host->logins);
    dkv_host_free_users(host);
    dkv_tls_del(host->tls);
    dkv_connections_flush(host); /* these two release the connections in their lists */
    dkv_connections_resume(host);
    dkv_node_del(host->node); /* after the disk: it owns the memory of disk jobs */
    dkv_faults_close(host);
    dkv_map_free(&host->link_lanes);
    dkv_map_free(&host->session_lanes);
    dkv_buf_free(&host->scratch);
    free(host->inline_done);
    dkv_lock_free(&host->lock);
    free(host);
}
