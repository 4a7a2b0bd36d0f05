/* The links to peers that this node opens, and whether the peers are UP or DOWN. */
#include <stdio.h>

#include "member/internal.h"
#include "member/stalls.h"
#include "model/settings.h"

#define BACKOFF_MAX 4u           /* times retry_ms */
#define BACKOFF_UNNEEDED_MAX 32u /* the same for a peer that only a new store needs */

/* The number of a link that this node opens is, from the lowest bit: 1, the peer's number, a
 * count. */
enum { LINK_PEER_SHIFT = 1, LINK_PEER_BITS = 16 };
_Static_assert(DKV_NUMBERS_MAX < 1u << LINK_PEER_BITS, "a member's number fits into a link");

peer *dkv_peers_of_link(dkv_peers *peers, dkv_link link, uint16_t *index) {
    *index = (link >> LINK_PEER_SHIFT) & ((1u << LINK_PEER_BITS) - 1);
    if (*index >= peers->options.map->n_numbers) return NULL;
    peer *p = &peers->all[*index];
    return p->link == link ? p : NULL;
}

void dkv_peers_wake_at(dkv_peers *peers, const dkv_moment *at, int64_t when_ns) {
    if (when_ns < at->now_ns) when_ns = at->now_ns;
    if (when_ns < peers->next_ns) peers->next_ns = when_ns;
}

void dkv_peers_log(const dkv_peers *peers, const dkv_moment *at, dkv_log_level level,
                   const char *event, uint16_t index, const char *what) {
    const char *id = dkv_peers_name(peers, index);
    char line[DKV_PEERS_WHY_MAX + DKV_NAME_MAX];
    snprintf(line, sizeof line, "node %s %s", id, what);
    dkv_notice_field field = {.key = "peer", .text = id};
    at->effects->log(at->effects->user,
                     &(dkv_notice){level, event, line, .fields = &field, .n_fields = 1});
}

/* ---- links of our own ---- */

dkv_link dkv_peers_next_link(dkv_peers *peers, uint16_t index) {
    uint64_t count = ++peers->links_opened;
    return count << (LINK_PEER_SHIFT + LINK_PEER_BITS) | (uint64_t)index << LINK_PEER_SHIFT | 1;
}

void dkv_peers_open_link(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    p->link = dkv_peers_next_link(peers, index);
    dkv_peers_activate(peers, index);
    p->begun_ns = at->now_ns;
    p->begun_listened_ns = p->silent_since_ns = dkv_peers_listened(peers, at);
    p->handshake_done = false;
    p->other_maps = 0;
    p->confirmed = false;
    p->outstanding = 0;
    p->pinged = false;
    if (p->reach == DKV_REACH_UNKNOWN) p->reach = DKV_REACH_CONNECTING;
    p->sampled = false;
    dkv_peers_wake_at(peers, at, at->now_ns + dkv_peers_tick_ns(peers));
    at->effects->connect(at->effects->user, index, p->link);
}

static void drop_link(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    if (p->link) at->effects->close(at->effects->user, p->link);
    p->link = 0;
    p->suspicion = (suspicion){0};
    p->sampled = false;
}

void dkv_peers_close_unneeded(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    drop_link(peers, at, index);
    peers->all[index].reach = DKV_REACH_UNKNOWN;
    peers->all[index].wanted = false;
    peers->all[index].failures = 0;
    dkv_peers_wake_at(peers, at, at->now_ns); /* another link may be opened now */
}

void dkv_peers_come_up(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    bool was_down = p->reach == DKV_REACH_DOWN;
    p->reach = DKV_REACH_UP;
    p->suspicion.is_silent = false;
    if (p->run != p->leaving_run) p->restarts_until_ns = 0;
    if (p->is_greeted) p->wanted = p->is_greeted = false;
    p->mismatch_logged = p->refuses_us = false;
    peers->refusal.holds = false;
    p->unlogged_reason = NULL;
    p->failures = 0;
    p->silent_since_ns = dkv_peers_listened(peers, at);
    if (p->tell_remembered) dkv_peers_ping(peers, at, index);
    p->tell_remembered = false;
    dkv_peers_wake_at(peers, at, at->now_ns); /* another link may be opened now */
    if (was_down) {
        dkv_peers_log(peers, at, dkv_peers_is_needed(p) ? DKV_LOG_INFO : DKV_LOG_DEBUG, "peer_up",
                      index, "is back");
    }
    peers->options.changed(peers->options.user, at, index);
}

void dkv_peers_log_down(const dkv_peers *peers, const dkv_moment *at, uint16_t index,
                        const char *why) {
    peer *p = &peers->all[index];
    bool is_needed = dkv_peers_is_needed(p);
    dkv_peers_log(peers, at, is_needed ? DKV_LOG_WARN : DKV_LOG_DEBUG, "peer_down", index, why);
    p->unlogged_reason = is_needed ? NULL : why;
}

bool dkv_peers_may_be_stalled(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].may_be_stalled;
}

void dkv_peers_go_down(dkv_peers *peers, const dkv_moment *at, uint16_t index, const char *why) {
    peer *p = &peers->all[index];
    dkv_trust_give_up(peers->options.trust, index);
    p->refuses_us = false;
    if (peers->refusal.by == index) peers->refusal.holds = false;
    dkv_reach was = p->reach;
    p->may_be_stalled = at->now_ns - p->begun_ns >= dkv_timing_suspect_ns(&peers->options.timing);
    drop_link(peers, at, index);
    p->reach = DKV_REACH_DOWN;
    if (p->failures < (dkv_peers_is_needed(p) ? BACKOFF_MAX : BACKOFF_UNNEEDED_MAX)) p->failures++;
    if (at->now_ns < p->restarts_until_ns) p->failures = 1; /* it is back soon */
    int64_t pause = dkv_ns_of_ms(peers->options.timing.retry_ms) * p->failures;
    /* Up to a quarter more, so that not all members try a returning node at the same moment. */
    pause += (int64_t)dkv_rand_below(&peers->rand, (uint64_t)pause / 4 + 1);
    p->retry_ns = at->now_ns + pause;
    dkv_peers_wake_at(peers, at, at->now_ns); /* another link may be opened now */
    if (was == DKV_REACH_DOWN) return;
    dkv_peers_note_trouble(peers, at);
    if (why) dkv_peers_log_down(peers, at, index, why);
    peers->options.changed(peers->options.user, at, index);
}

static void count(peer *p, const dkv_message *message) {
    dkv_message_kind kind = message->kind;
    if (kind == DKV_MSG_FETCH && dkv_is_settings_key(message->fetch.database, message->fetch.key))
        return; /* no client has asked for that */
    bool compares = kind == DKV_MSG_SUMS || kind == DKV_MSG_LIST;
    p->sent_comparisons += compares;
    p->sent_requests += !compares && dkv_message_is_request(kind) && kind != DKV_MSG_BROADCAST &&
                        kind != DKV_MSG_FOLLOW && kind != DKV_MSG_CANCEL;
}

/* Whether a message states the horizon: those that compare and repair records. */
static bool states_horizon(const dkv_message *message) {
    return message->kind == DKV_MSG_SUMS || message->kind == DKV_MSG_LIST ||
           message->kind == DKV_MSG_CLOSE || message->late ||
           (message->kind == DKV_MSG_FETCH && !message->fetch.key.len);
}

bool dkv_peers_send(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                    const dkv_message *message) {
    peer *p = &peers->all[index];
    if (p->reach != DKV_REACH_UP) return false;
    dkv_message_role role = dkv_messages[message->kind].role;
    bool is_answered = role != DKV_ROLE_ONE_WAY && role != DKV_ROLE_NEWS;
    if (is_answered && p->outstanding++ == 0) {
        p->suspicion.owes_since_ns = p->silent_since_ns = dkv_peers_listened(peers, at);
        dkv_peers_wake_at(peers, at, at->now_ns + dkv_peers_tick_ns(peers));
    }
    count(p, message);
    dkv_message stated = *message;
    stated.log_end = peers->options.position(peers->options.user).end;
    if (states_horizon(message)) stated.horizon = peers->options.trust->horizons.least;
    at->effects->send(at->effects->user, p->link, &stated);
    return true;
}

bool dkv_peers_tell(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                    const dkv_message *message) {
    const peer *p = &peers->all[index];
    dkv_link link = p->inbound && p->inbound->replied ? p->inbound->link : 0;
    if (p->reach == DKV_REACH_UP) link = p->link;
    if (link) at->effects->send(at->effects->user, link, message);
    return link != 0;
}

void dkv_peers_ping(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    const dkv_trust *trust = peers->options.trust;
    dkv_message ping = {.kind = DKV_MSG_PING};
    if (trust->changes <= peers->durable_changes) ping.ping.remembers = trust->remembered[index];
    ping.ping.is_slow = p->suspicion.is_told =
        p->suspicion.is_slow && dkv_peers_suspects_early(peers);
    p->suspicion.pinged_listened_ns = dkv_peers_listened(peers, at);
    p->pinged = true;
    p->pinged_ns = p->repeated_ns = at->now_ns;
    dkv_peers_send(peers, at, index, &ping);
}

void dkv_peers_repeat_ping(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    int64_t first_ns = p->pinged_ns,
            patience_ns = 4 * dkv_ns_of_ms(peers->options.timing.silence_ms);
    if (!p->pinged || at->now_ns - p->repeated_ns < patience_ns) return;
    if (p->outstanding) p->outstanding--;
    dkv_peers_ping(peers, at, index);
    p->pinged_ns = first_ns; /* the next PONG may be old, so its time must not count */
}

void dkv_peers_note_log_end(dkv_peers *peers, uint16_t index, uint64_t run, uint64_t log_end) {
    if (log_end) dkv_trust_note_position(peers->options.trust, index, (dkv_position){run, log_end});
}
