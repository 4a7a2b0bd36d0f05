/* Steps nodes: gives them an event, performs their effects, and ends their process if it fails. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/hash.h"
#include "node/departure.h"
#include "node/origin.h"
#include "sim/port_state.h"
#include "store/usage.h"

#define TICK_PAUSE_NS 1000 /* time passes even if a node's timer stays overdue */

/* ---- effects ---- */

static void on_connect(void *user, uint16_t peer, dkv_link link) {
    dkv_sim_link_connect(user, peer, link);
}

static void on_close(void *user, dkv_link link) {
    dkv_sim_link_close(user, link);
}

static void on_send(void *user, dkv_link link, const dkv_message *message) {
    dkv_sim_link_send(user, link, message);
}

static void on_reply(void *user, uint64_t handle, const dkv_reply *reply) {
    dkv_sim_node *sn = user;
    if (handle == DKV_SIM_DECLARATION) {
        if (!sn->declare_why) return; /* accepted earlier; it is durable now */
        sn->declare_err = reply->err;
        snprintf(sn->declare_why, DKV_DETAIL_MAX, "%.*s", (int)reply->detail.len,
                 (const char *)reply->detail.data);
    } else if (handle == DKV_SIM_CHANGE) {
        sn->world->change_err = reply->err;
        if (!sn->world->change_why) return; /* nobody waits for it any more */
        snprintf(sn->world->change_why, DKV_DETAIL_MAX, "%.*s", (int)reply->detail.len,
                 (const char *)reply->detail.data);
        sn->world->change_why = NULL;
    } else if (handle == DKV_SIM_LISTING) {
        dkv_sim_page_answered(sn->world, reply);
    } else if (handle >> 32 == DKV_SIM_SNAPSHOT >> 32) {
        bool is_backup = handle & DKV_SIM_BACKUP_ID;
        sn->world->snapshot_answered[is_backup](sn->world->snapshot_user[is_backup],
                                                (uint32_t)handle, reply);
    } else if (handle >> 32 == DKV_SIM_BROADCAST >> 32) {
        const dkv_sim_observer *observer = &sn->world->observer;
        observer->broadcast_ended(observer->user, (uint32_t)handle, reply);
    } else if (dkv_sim_is_port_call(handle)) {
        dkv_sim_port_reply(sn->world, handle, reply);
    } else {
        dkv_sim_client_reply(user, handle, reply);
    }
}

static bool on_is_awaited(void *user, uint64_t handle) {
    const dkv_sim_node *sn = user;
    if (dkv_sim_is_port_call(handle)) return dkv_sim_port_is_awaited(sn->world, handle);
    return dkv_sim_client_waits(sn->world, handle);
}

static void schedule_done(dkv_sim_node *sn, dkv_disk_job *job, int64_t at) {
    dkv_sim_schedule(sn->world, (dkv_sim_event){.time_ns = at,
                                                .incarnation = sn->incarnation,
                                                .node = sn->index,
                                                .kind = DKV_SIM_DISK_DONE,
                                                .job = job});
}

static void count_read(dkv_sim_node *sn, int64_t delay_ns) {
    int64_t now = sn->world->now, from = sn->reads_until > now ? sn->reads_until : now;
    if (now + delay_ns <= from) return;
    sn->reads_until = now + delay_ns;
    sn->read_ns += sn->reads_until - from;
}

int64_t dkv_world_read_ns(const dkv_world *world, uint16_t node) {
    const dkv_sim_node *sn = &world->nodes[node];
    return sn->read_ns - (sn->reads_until > world->now ? sn->reads_until - world->now : 0);
}

static void on_disk(void *user, dkv_disk_job *job) {
    dkv_sim_node *sn = user;
    dkv_world *world = sn->world;
    dkv_sim_disk_submit(sn->disk, job);
    int64_t delay_ns = dkv_sim_disk_delay(sn, job->len_bytes);
    job->took_us = (uint32_t)(delay_ns / 1000);
    if (job->op == DKV_DISK_READ) count_read(sn, delay_ns);
    if (job->blocking) sn->blocking = job;
    schedule_done(sn, job, world->now + delay_ns);
}

static void on_ask_registry(void *user, uint64_t known, dkv_slice map) {
    dkv_sim_registry_ask(user, known, map);
}

static void observe_notice(const dkv_sim_node *sn, const char *text, bool fatal) {
    const dkv_sim_observer *observer = &sn->world->observer;
    if (observer->noticed) observer->noticed(observer->user, sn->index, text, fatal);
}

static void on_log(void *user, const dkv_notice *notice) {
    uint64_t hash = notice->level ^ dkv_checksum(dkv_slice_of(notice->text), 0);
    dkv_sim_note(user, DKV_TRACE_LOG, hash, notice->text);
    observe_notice(user, notice->text, false);
}

static void on_fatal(void *user, int err, const char *text) {
    dkv_sim_node *sn = user;
    dkv_sim_note(sn, DKV_TRACE_FATAL, (uint64_t)(uint32_t)err, text);
    sn->must_stop = true;
    sn->fatals++;
    observe_notice(sn, text, true);
}

static uint32_t on_deliver(void *user, const dkv_publication *publication) {
    const dkv_sim_node *sn = user;
    const dkv_sim_observer *observer = &sn->world->observer;
    return observer->deliver ? observer->deliver(observer->user, sn->index, publication) : 0;
}

static void on_miss(void *user) {
    const dkv_sim_node *sn = user;
    const dkv_sim_observer *observer = &sn->world->observer;
    if (observer->miss) observer->miss(observer->user, sn->index);
}

static bool on_has_trackers(void *user) {
    const dkv_sim_node *sn = user;
    return sn->world->trackers.report && sn->world->trackers.node == sn->index;
}

static void on_report(void *user, dkv_slice reports) {
    const dkv_sim_node *sn = user;
    if (on_has_trackers(user)) sn->world->trackers.report(sn->world->trackers.user, reports);
}

static void on_reset(void *user) {
    const dkv_sim_node *sn = user;
    if (on_has_trackers(user)) sn->world->trackers.reset(sn->world->trackers.user);
}

static bool on_has_prefixes(void *user) {
    const dkv_sim_node *sn = user;
    return on_has_trackers(user) && sn->world->trackers.report_names;
}

static void on_names(void *user, dkv_slice names) {
    const dkv_sim_node *sn = user;
    if (on_has_prefixes(user)) sn->world->trackers.report_names(sn->world->trackers.user, names);
}

static bool on_has_subscribers(void *user) {
    const dkv_sim_node *sn = user;
    const dkv_sim_observer *observer = &sn->world->observer;
    return observer->has_subscribers && observer->has_subscribers(observer->user, sn->index);
}

/* ---- the end of a process ---- */

void dkv_sim_foreign_ended(dkv_sim_node *sn) {
    dkv_sim_disk_del(sn->disk);
    sn->disk = sn->own_disk;
    sn->store_id = sn->own_store_id;
    sn->own_disk = NULL;
}

void dkv_sim_schedule_deferred(dkv_sim_node *sn) {
    for (size_t i = 0; i < sn->n_deferred; i++) {
        sn->deferred[i].time_ns = sn->world->now;
        sn->deferred[i].has_turn = false;
        dkv_sim_schedule(sn->world, sn->deferred[i]);
    }
    sn->n_deferred = 0;
}

void dkv_sim_process_died(dkv_sim_node *sn) {
    if (!sn->node) return;
    sn->disturbed_at = sn->world->now;
    sn->world->n_misses_alone += dkv_node_misses_alone(sn->node);
    sn->world->n_cut_heavy += dkv_node_heavy_commits(sn->node);
    dkv_sim_forget_trees(sn);
    if (!sn->own_disk) sn->rejoins = dkv_node_origin(sn->node)->real != NULL;
    dkv_sim_port_died(sn);
    dkv_node_del(sn->node);
    sn->node = NULL;
    sn->must_stop = false;
    sn->stopping = sn->leaves = false;
    sn->blocking = NULL;
    if (sn->paused) sn->paused_ns += sn->world->now - sn->paused_since;
    sn->paused = false;
    sn->tick_at = INT64_MAX;
    dkv_sim_disk_kill(sn->disk);
    dkv_sim_links_died(sn);
    dkv_sim_clients_died(sn);
    dkv_sim_schedule_deferred(sn);
    if (sn->own_disk) {
        dkv_sim_foreign_ended(sn);
        return;
    }
    if (sn->rejoins || sn->world->options.durability == DKV_DURABILITY_MEMORY) {
        dkv_sim_disk_wipe(sn->disk);
        sn->damaged_at = sn->lost_all_at = sn->wiped_at = sn->world->now;
    }
}

int dkv_sim_close(dkv_sim_node *sn) {
    int err = dkv_node_close(sn->node, dkv_sim_disk_run, sn->disk);
    dkv_sim_note(sn, DKV_TRACE_STOP, (uint64_t)(uint32_t)err, "the process stopped cleanly");
    dkv_sim_process_died(sn);
    return err;
}

static bool has_left(const dkv_sim_node *sn) {
    dkv_leave_phase phase = dkv_node_leave_phase(sn->node);
    return (phase == DKV_LEAVE_STAYS || phase == DKV_LEAVE_LEFT) && dkv_node_idle(sn->node);
}

/* ---- steps ---- */

static void note_backlog(dkv_sim_node *sn) {
    dkv_store_stats stats;
    dkv_store_stats_get(dkv_node_store(sn->node), &stats);
    if (stats.unconfirmed_bytes > 2 * sn->world->options.unsynced_max_bytes)
        sn->backlog_at = sn->world->now;
}

int64_t dkv_world_backlog_at(const dkv_world *world, uint16_t node) {
    return world->nodes[node].backlog_at;
}

void dkv_sim_step(dkv_sim_node *sn, dkv_event *event) {
    dkv_effects effects = {.user = sn,
                           .connect = on_connect,
                           .close = on_close,
                           .send = on_send,
                           .reply = on_reply,
                           .is_awaited = on_is_awaited,
                           .disk = on_disk,
                           .ask_registry = on_ask_registry,
                           .log = on_log,
                           .report = on_report,
                           .reset = on_reset,
                           .has_trackers = on_has_trackers,
                           .report_names = on_names,
                           .has_prefixes = on_has_prefixes,
                           .fatal = on_fatal,
                           .deliver = on_deliver,
                           .miss = on_miss,
                           .has_subscribers = on_has_subscribers};
    if (sn->port) dkv_sim_port_take_effects(&effects);
    event->now_ns = sn->world->now + sn->origin_ns;
    event->wall_ms = dkv_sim_wall_ms(sn);
    event->was_stopped = sn->was_stopped;
    sn->was_stopped = false;
    sn->steps++;
    dkv_node_step(sn->node, event, &effects);
    if (sn->world->options.leaf_bytes) dkv_sim_check_trees(sn);
    if (sn->world->options.unsynced_max_bytes) note_backlog(sn);
    if (event->kind == DKV_EVENT_REQUEST && event->request.request->local.waits_long)
        sn->may_await_cache |= dkv_store_has_caches(dkv_node_store(sn->node));
    if (sn->world->options.has_heavy || sn->may_await_cache) dkv_sim_clients_note_long(sn);
}

void dkv_sim_end_step(dkv_sim_node *sn) {
    dkv_world *world = sn->world;
    dkv_sim_links_flush(world);
    if (sn->must_stop) {
        dkv_sim_process_died(sn);
        return;
    }
    dkv_sim_wake(
        sn, world->now + dkv_sim_between(world, 0, (int64_t)world->options.loop_max_us * 1000));
}

void dkv_sim_tick(dkv_sim_node *sn) {
    dkv_world *world = sn->world;
    dkv_trace_entry entry = {world->now, sn->index, DKV_TRACE_NOBODY, DKV_TRACE_TICK, 0, 0, NULL};
    dkv_trace_add(&world->trace, &entry, "tick");
    sn->tick_at = INT64_MAX;
    if (dkv_node_awaits_dismissal(sn->node))
        dkv_sim_step(sn, &(dkv_event){.kind = DKV_EVENT_DISMISSED});
    dkv_event event = {.kind = DKV_EVENT_TICK, .is_behind = sn->n_queued > 0};
    dkv_sim_step(sn, &event);
    dkv_sim_links_flush(world);
    if (sn->must_stop) {
        dkv_sim_process_died(sn);
        return;
    }
    if (sn->leaves && has_left(sn)) {
        dkv_sim_close(sn);
        return;
    }
    int64_t next = dkv_node_next_timer(sn->node);
    if (next == INT64_MAX) return;
    next -= sn->origin_ns;
    dkv_sim_wake(sn, next > world->now ? next : world->now + TICK_PAUSE_NS);
}

static void note_job(dkv_sim_node *sn, const dkv_disk_job *job) {
    static const char *const ops[] = {
        [DKV_DISK_READ] = "read",         [DKV_DISK_WRITE] = "write",
        [DKV_DISK_SYNC] = "sync",         [DKV_DISK_CREATE] = "create",
        [DKV_DISK_REMOVE] = "remove",     [DKV_DISK_TRUNCATE] = "truncate",
        [DKV_DISK_SYNC_DIR] = "sync_dir", [DKV_DISK_LIST] = "list",
        [DKV_DISK_SPACE] = "space",
    };
    dkv_trace_entry entry = {sn->world->now,
                             sn->index,
                             DKV_TRACE_NOBODY,
                             DKV_TRACE_DISK,
                             (uint64_t)job->op << 56 ^ (uint64_t)job->file.kind << 48 ^
                                 (uint64_t)job->file.number << 16 ^ (uint16_t)job->err,
                             job->offset ^ (uint64_t)job->len_bytes << 40,
                             NULL};
    dkv_trace_add(&sn->world->trace, &entry,
                  "%s file %d.%" PRIu32 " offset %" PRIu64 " bytes %" PRIu32 ": %s%s", ops[job->op],
                  (int)job->file.kind, job->file.number, job->offset, job->len_bytes,
                  dkv_err_name(job->err), job->blocking ? ", blocked the node" : "");
}

/* The process's own thread has performed a sync. Like host/, it handles the events that arrived
 * meanwhile before it returns the job to the node. */
static void unblock(dkv_sim_node *sn, dkv_disk_job *job) {
    sn->blocking = NULL;
    sn->paused_ns += (int64_t)job->took_us * 1000;
    dkv_sim_schedule_deferred(sn);
    schedule_done(sn, job, sn->world->now);
    sn->tick_at = INT64_MAX; /* its TICK may have been dropped */
}

void dkv_sim_disk_done(dkv_sim_node *sn, dkv_disk_job *job) {
    if (job == sn->blocking) {
        unblock(sn, job);
        return;
    }
    dkv_sim_disk_complete(sn->disk, job);
    note_job(sn, job);
    dkv_event event = {.kind = DKV_EVENT_DISK_DONE, .job = job};
    dkv_sim_step(sn, &event);
    dkv_sim_end_step(sn);
}
