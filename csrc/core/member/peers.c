#include "member/peers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "member/internal.h"

static size_t active_words(const dkv_cluster_map *map) {
    return map->n_numbers / 64u + 1;
}

int dkv_peers_new(const dkv_peers_options *options, dkv_peers **out) {
    dkv_peers *peers = calloc(1, sizeof *peers);
    if (!peers) return DKV_ERR_NO_MEMORY;
    peers->all = calloc(options->map->n_numbers, sizeof *peers->all);
    peers->active = calloc(active_words(options->map), sizeof *peers->active);
    if (!peers->all || !peers->active) {
        dkv_peers_del(peers);
        return DKV_ERR_NO_MEMORY;
    }
    peers->options = *options;
    peers->rand.state = options->seed;
    peers->reached = options->newest;
    peers->map_digest = dkv_cluster_map_digest(options->map);
    peers->all[options->self].reach = DKV_REACH_UP;
    *out = peers;
    return DKV_OK;
}

void dkv_peers_del(dkv_peers *peers) {
    if (!peers) return;
    for (size_t i = 0; i < peers->inbound.cap; i++)
        dkv_peers_inbound_del(peers->inbound.slots[i].value);
    dkv_map_free(&peers->inbound);
    free(peers->all);
    free(peers->active);
    free(peers);
}

/* The step JOINS has ended. This node may have tried the new members, which begin at `first`,
 * before they started. Requests need them from now on, and must wait for their links instead of
 * failing. After a cancellation, the last step must wait for those that run. */
static void expect_new_members(dkv_peers *peers, const dkv_moment *at, uint16_t first) {
    const dkv_cluster_map *map = peers->options.map;
    if (map->returns && DKV_PLANTED(DISMISS_UNTRIED)) return;
    for (uint16_t i = first; i < map->n_numbers; i++) {
        peer *p = &peers->all[i];
        bool is_trying = p->link && p->opened_ns < p->begun_ns; /* perhaps too early as well */
        if (is_trying && map->returns) {
            at->effects->close(at->effects->user, p->link);
            dkv_peers_open_link(peers, at, i);
        }
        if (p->reach != DKV_REACH_DOWN || DKV_PLANTED(NEW_MEMBER_DOWN)) continue;
        p->reach = p->link || dkv_peers_is_needed(p) ? DKV_REACH_CONNECTING : DKV_REACH_UNKNOWN;
        if (!p->unlogged_reason && !map->returns)
            dkv_peers_log(peers, at, DKV_LOG_INFO, "peer_up", i, "has started");
    }
}

int dkv_peers_adopt(dkv_peers *peers, const dkv_moment *at, const dkv_cluster_map *map) {
    uint16_t n = peers->options.map->n_numbers;
    peer *all = realloc(peers->all, map->n_numbers * sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    if (map->n_numbers > n) memset(all + n, 0, (map->n_numbers - n) * sizeof *all);
    peers->all = all;
    size_t words = active_words(peers->options.map), new_words = active_words(map);
    uint64_t *active = realloc(peers->active, new_words * sizeof *active);
    if (!active) return DKV_ERR_NO_MEMORY;
    if (new_words > words) memset(active + words, 0, (new_words - words) * sizeof *active);
    peers->active = active;
    if (peers->options.map->n_members == 1 && map->n_members > 1) dkv_peers_keep_time(peers, at);
    const dkv_cluster_map *before = peers->options.map;
    bool ends_joins =
        before->move == DKV_MOVE_JOINS && (map->move == DKV_MOVE_FILLS || map->returns);
    uint16_t first_new = ends_joins ? before->former->n_numbers : 0;
    peers->options.map = map;
    peers->map_digest = dkv_cluster_map_digest(map);
    for (uint16_t i = 0; i < n; i++) {
        peer *p = &peers->all[i];
        if (dkv_peers_is_gone(peers, i)) {
            bool was_awaited = p->reach == DKV_REACH_UP || p->reach == DKV_REACH_CONNECTING;
            if (p->link) dkv_peers_close_unneeded(peers, at, i);
            *p = (peer){.was_removed = was_awaited};
        } else if (p->link && !p->handshake_done && p->opened_ns > p->begun_ns) {
            dkv_peers_send_hello(peers, at, i); /* with the new epoch */
        }
    }
    if (ends_joins) expect_new_members(peers, at, first_new);
    if (map->n_members == 1) dkv_peers_forget_time(peers, at);
    /* The fence: a change does not wait for these members, which may still write. */
    if (!DKV_PLANTED(SKIP_FENCE)) dkv_peers_close_gone(peers, at);
    dkv_peers_wake_at(peers, at, at->now_ns);
    return DKV_OK;
}

void dkv_peers_report_gone(dkv_peers *peers, const dkv_moment *at) {
    for (uint16_t i = 0; i < peers->options.map->n_numbers; i++) {
        if (!peers->all[i].was_removed) continue;
        peers->all[i].was_removed = false;
        peers->options.changed(peers->options.user, at, i);
    }
}

uint64_t dkv_peers_run(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].latest_run;
}

bool dkv_peers_is_dead(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].reach == DKV_REACH_DOWN && peers->all[index].was_refused;
}

dkv_reach dkv_peers_reach(const dkv_peers *peers, uint16_t index) {
    if (peers->options.map->members[index].lost) return DKV_REACH_DOWN;
    dkv_reach reach = peers->all[index].reach;
    bool will_open = reach == DKV_REACH_UNKNOWN && dkv_trust_awaits(peers->options.trust, index);
    return will_open ? DKV_REACH_CONNECTING : reach;
}

/* Returns the state of a peer that is needed now. If it was not needed before, tries to connect. */
static dkv_reach need(dkv_peers *peers, const dkv_moment *at, uint16_t index, bool was_needed) {
    peer *p = &peers->all[index];
    if (was_needed) return p->reach;
    if (p->reach == DKV_REACH_UNKNOWN) p->reach = DKV_REACH_CONNECTING;
    if (p->reach == DKV_REACH_DOWN) p->retry_ns = at->now_ns;
    if (p->reach == DKV_REACH_DOWN && p->unlogged_reason) {
        dkv_peers_log_down(peers, at, index, p->unlogged_reason);
    }
    dkv_peers_open_links(peers, at);
    return p->reach;
}

/* Nobody tries to reach a member that has gone. Returns false if it has not. */
static bool give_up_gone(dkv_peers *peers, uint16_t index) {
    if (!dkv_peers_is_gone(peers, index)) return false;
    dkv_trust_give_up(peers->options.trust, index);
    return true;
}

dkv_reach dkv_peers_want(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    if (give_up_gone(peers, index)) return DKV_REACH_DOWN;
    peer *p = &peers->all[index];
    bool was_needed = dkv_peers_is_needed(p);
    p->wanted_ns = at->now_ns;
    p->wanted = true;
    p->is_greeted = false;
    dkv_peers_activate(peers, index);
    return need(peers, at, index, was_needed);
}

dkv_reach dkv_peers_observe(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    dkv_reach reach = dkv_peers_want(peers, at, index);
    if (reach == DKV_REACH_UP)
        dkv_peers_wake_at(peers, at, dkv_peers_ping_due(peers, &peers->all[index]));
    return reach;
}

dkv_reach dkv_peers_hold(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    if (give_up_gone(peers, index)) return DKV_REACH_DOWN;
    peer *p = &peers->all[index];
    bool was_needed = dkv_peers_is_needed(p);
    p->held = true;
    dkv_peers_activate(peers, index);
    return need(peers, at, index, was_needed);
}

void dkv_peers_release(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peers->all[index].held = false;
    dkv_peers_wake_at(peers, at, at->now_ns);
}

bool dkv_peers_is_mismatched(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].mismatch_logged;
}

int dkv_peers_write_err(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].write_err;
}

uint32_t dkv_peers_pressure(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    const peer *p = &peers->all[index];
    if (!p->pressure || p->reach != DKV_REACH_UP) return 0;
    return dkv_peers_is_suspected(peers, at, index) ? 0 : p->pressure;
}

dkv_use dkv_peers_first_use(const dkv_peers *peers, uint16_t index) {
    const peer *p = &peers->all[index];
    if (p->write_err != DKV_ERR_NO_SPACE) return DKV_USE_ADD;
    return p->first_use ? p->first_use : DKV_USE_DELETE;
}

void dkv_peers_ask_pressure(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    if (dkv_peers_want(peers, at, index) == DKV_REACH_UP && !peers->all[index].pinged)
        dkv_peers_ping(peers, at, index);
}

uint32_t dkv_peers_highest_level(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].highest_level;
}

uint32_t dkv_peers_feature_level(const dkv_peers *peers) {
    return peers->options.features(peers->options.user).level;
}

bool dkv_peers_lacks_records(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].lacks_records;
}

dkv_pace *dkv_peers_pace(dkv_peers *peers, uint16_t index) {
    return &peers->all[index].pace;
}

bool dkv_peers_lags(const dkv_peers *peers, const dkv_moment *at, uint16_t member) {
    return at->now_ns < peers->all[member].lags_until_ns;
}

void dkv_peers_note_missing(dkv_peers *peers, const dkv_moment *at, const dkv_node_names *names) {
    for (unsigned i = 0; i < names->n && !DKV_PLANTED(TRUST_MISSING); i++) {
        char id[DKV_NAME_MAX + 1];
        snprintf(id, sizeof id, "%.*s", (int)names->ids[i].len, (const char *)names->ids[i].data);
        int member = dkv_cluster_map_find(peers->options.map, id);
        if (member >= 0) peers->all[member].lags_until_ns = at->now_ns + dkv_ns_of_ms(DKV_LAGS_MS);
    }
}

static void probe(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    if (dkv_peers_want(peers, at, index) == DKV_REACH_UP && !peers->all[index].pinged) {
        dkv_peers_ping(peers, at, index);
    }
}

void dkv_peers_suspect(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    int64_t unsure_ns = peers->all[index].sampled_ns + dkv_ns_of_ms(peers->options.timing.ping_ms);
    bool may_be_slow = at->now_ns >= unsure_ns && dkv_peers_suspects_early(peers);
    if (dkv_peers_note_rumour(peers, at, index) || may_be_slow) probe(peers, at, index);
}

void dkv_peers_probe(dkv_peers *peers, const dkv_moment *at, uint64_t run) {
    int64_t lately_ns = at->now_ns - dkv_peers_tick_ns(peers);
    DKV_EACH_MEMBER(m, peers->options.map) {
        const peer *p = &peers->all[m];
        if (m != peers->options.self && p->latest_run == run && p->sampled_ns < lately_ns)
            probe(peers, at, m);
    }
}

dkv_peer_activity dkv_peers_activity(const dkv_peers *peers, uint16_t index) {
    const peer *p = &peers->all[index];
    return (dkv_peer_activity){.requests = p->sent_requests,
                               .comparisons = p->sent_comparisons,
                               .clock_known = p->sampled,
                               .clock_ahead_ms = p->sampled ? p->offset_ms : 0};
}

/* ---- events ---- */

void dkv_peers_link_opened(dkv_peers *peers, const dkv_moment *at, dkv_link link) {
    uint16_t index;
    peer *p = dkv_peers_of_link(peers, link, &index);
    if (!p) {
        dkv_peers_callback_opened(peers, at, link);
        return;
    }
    p->opened_ns = at->now_ns;
    p->silent_since_ns = dkv_peers_listened(peers, at);
    dkv_peers_send_hello(peers, at, index);
}

/* The link has failed, which says little about the peer if it was UP and may have started again, or
 * if this node was slow and has missed a time limit. Then opens another link and returns true. */
static bool try_again(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    if (DKV_PLANTED(TRY_ONCE)) return false;
    if (p->reach == DKV_REACH_UP) {
        dkv_peers_replace_link(peers, at, index);
        return true;
    }
    if (p->reach == DKV_REACH_DOWN || !dkv_peers_was_slow(peers, at, p)) return false;
    /* A peer that has accepted the link and closed it has not been silent. Otherwise its silence
     * goes on, so that this node does not try again for ever. */
    bool was_open = p->opened_ns > p->begun_ns;
    int64_t silent_since_ns = p->silent_since_ns;
    dkv_peers_open_link(peers, at, index);
    if (!was_open || DKV_PLANTED(BLAME_ACCEPTING)) p->silent_since_ns = silent_since_ns;
    return true;
}

void dkv_peers_link_closed(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                           const char *trouble) {
    uint16_t index;
    if (!dkv_peers_is_own_link(link)) {
        dkv_peers_inbound_closed(peers, at, link);
    } else if (dkv_peers_of_link(peers, link, &index)) {
        peers->all[index].link = 0;
        if (!trouble) trouble = "is down: the connection was refused or broke";
        int64_t lasted_ns = at->now_ns - peers->all[index].begun_ns;
        peers->all[index].was_refused =
            lasted_ns < dkv_ns_of_ms(peers->options.timing.connect_ms) / 2;
        if (!try_again(peers, at, index)) dkv_peers_go_down(peers, at, index, trouble);
    } else {
        dkv_peers_callback_ended(peers, at, link, NULL);
    }
}

static int own_message(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                       const dkv_message *message) {
    uint16_t index;
    peer *p = dkv_peers_of_link(peers, link, &index);
    if (!p && message->kind == DKV_MSG_HELLO_REPLY)
        dkv_peers_callback_ended(peers, at, link, &message->hello);
    if (!p) return -1;
    /* A peer sends these also if it hears nothing of this node, so they replace no PONG. */
    bool is_news = message->kind == DKV_MSG_MISSED || message->kind == DKV_MSG_CHANGED;
    if (!is_news || !p->pinged) p->silent_since_ns = dkv_peers_listened(peers, at);
    dkv_peers_note_heard(p, at);
    if (message->kind == DKV_MSG_HELLO_REPLY) { /* a second one, if there were two HELLOs */
        if (!p->handshake_done && !dkv_twins_handle_reply(peers, at, index, &message->hello))
            dkv_peers_handle_hello_reply(peers, at, index, &message->hello);
        return -1;
    }
    if (p->reach != DKV_REACH_UP) return -1;
    dkv_peers_note_log_end(peers, index, p->run, message->log_end);
    if (message->kind == DKV_MSG_MISSED && message->missed.member == peers->options.self) {
        peers->company.is_sure = false;
    }
    dkv_message_role role = dkv_messages[message->kind].role;
    if (role == DKV_ROLE_NEWS || role == DKV_ROLE_PUSH) return index; /* it answers nothing */
    if (p->outstanding) p->outstanding--;
    if (message->kind != DKV_MSG_PONG) dkv_peers_repeat_ping(peers, at, index);
    switch (message->kind) {
    case DKV_MSG_PONG:
        p->pinged = false;
        p->write_err = message->pong.write_err;
        p->first_use = message->pong.first_use;
        p->pressure = message->pong.pressure;
        if (dkv_ns_of_ms(message->pong.busy_ms) > dkv_peers_busy_ns(peers, index))
            p->suspicion.busy = (fading){dkv_ns_of_ms(message->pong.busy_ms), at->now_ns};
        dkv_peers_sample_clock(peers, at, index, message->pong.time, p->pinged_ns);
        if (dkv_peers_judge_pong(peers, at, index) && !p->pinged) dkv_peers_ping(peers, at, index);
        dkv_peers_wake_at(peers, at, dkv_peers_due_up(peers, p));
        return -1;
    case DKV_MSG_APPLY_REPLY:
        p->write_err = message->apply_reply.write_err;
        p->first_use = message->apply_reply.first_use;
        p->pressure = message->apply_reply.pressure;
        if (p->write_err || p->pressure) dkv_peers_wake_at(peers, at, dkv_peers_due_up(peers, p));
        return index;
    default:
        if (role == DKV_ROLE_REPLY) return index;
        dkv_peers_go_down(peers, at, index, "was disconnected: it sent an invalid reply");
        return -1;
    }
}

int dkv_peers_message(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                      const dkv_message *message) {
    return dkv_peers_is_own_link(link) ? own_message(peers, at, link, message)
                                       : dkv_peers_inbound_message(peers, at, link, message);
}

void dkv_peers_durable(dkv_peers *peers, const dkv_moment *at, uint64_t changes) {
    peers->durable_changes = changes;
    dkv_peers_answer_hellos(peers, at);
    DKV_EACH_MEMBER(i, peers->options.map) {
        peer *p = &peers->all[i];
        if (p->link && p->handshake_done && p->reach != DKV_REACH_UP &&
            p->await_changes <= changes) {
            dkv_peers_come_up(peers, at, i);
        }
    }
}
