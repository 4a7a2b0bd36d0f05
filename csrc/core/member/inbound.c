/* Links that peers open to this node: the peer sends HELLO, this node answers, then requests
 * follow. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "member/internal.h"

static void close_accepted(dkv_peers *peers, const dkv_moment *at, inbound *in) {
    at->effects->close(at->effects->user, in->link);
    dkv_peers_inbound_closed(peers, at, in->link);
}

/* The oldest link on which no HELLO was accepted; NULL if there is none. */
static inbound *oldest_without_hello(const dkv_peers *peers) {
    inbound *oldest = NULL;
    if (!peers->n_unknown) return NULL;
    for (size_t i = 0; i < peers->inbound.cap; i++) {
        inbound *in = peers->inbound.slots[i].value;
        if (!in || in->peer >= 0) continue;
        if (!oldest || in->accepted_ns < oldest->accepted_ns) oldest = in;
    }
    return oldest;
}

void dkv_peers_link_accepted(dkv_peers *peers, const dkv_moment *at, dkv_link link) {
    bool is_full = peers->inbound.len >= DKV_LINKS_ACCEPTED_MAX;
    inbound *oldest = is_full ? oldest_without_hello(peers) : NULL;
    if (oldest) close_accepted(peers, at, oldest);
    inbound *in = peers->inbound.len < DKV_LINKS_ACCEPTED_MAX ? calloc(1, sizeof *in) : NULL;
    if (!in || dkv_map_set(&peers->inbound, link, in)) {
        free(in);
        at->effects->close(at->effects->user, link);
        return;
    }
    in->link = link;
    in->accepted_ns = at->now_ns;
    in->peer = -1;
    peers->n_unknown++;
    dkv_peers_wake_at(peers, at, at->now_ns + dkv_ns_of_ms(peers->options.timing.silence_ms));
}

/* A peer uses one link at a time, so an older one is dead: only its end has not been reported
 * yet. */
static void close_older(dkv_peers *peers, const dkv_moment *at, inbound *in) {
    peer *p = &peers->all[in->peer];
    if (p->inbound && p->inbound != in) close_accepted(peers, at, p->inbound);
    p->inbound = in;
}

/* Logs that a node which is not in the map sent HELLO. Only once, because it may try for ever. */
static void log_unknown_node(dkv_peers *peers, const dkv_moment *at, const dkv_hello *hello) {
    if (peers->unknown_logged) return;
    peers->unknown_logged = true;
    char line[DKV_PEERS_WHY_MAX], id[DKV_NAME_MAX + 1];
    snprintf(id, sizeof id, "%.*s", (int)hello->node_id.len, (const char *)hello->node_id.data);
    if (dkv_peers_is_of_other_cluster(peers, hello)) {
        snprintf(line, sizeof line,
                 "node %s of another cluster was refused; check the addresses, `cluster` and "
                 "`cluster_id` in its configuration file (logged only once)",
                 id);
    } else {
        snprintf(line, sizeof line,
                 "node %s was refused: it is not in this node's cluster map, which has %u nodes; "
                 "to add it, start it with --join, and run `dkv plan add` (logged only once)",
                 id, peers->options.map->n_members);
    }
    dkv_notice_field field = {.key = "peer", .text = id};
    at->effects->log(at->effects->user, &(dkv_notice){DKV_LOG_WARN, "stranger_refused", line,
                                                      .fields = &field, .n_fields = 1});
}

static void send_refusal(dkv_peers *peers, const dkv_moment *at, const inbound *in, int err) {
    dkv_message reply = {.kind = DKV_MSG_HELLO_REPLY,
                         .hello = dkv_peers_hello_to(peers, at, peers->options.self)};
    reply.hello.err = err;
    at->effects->send(at->effects->user, in->link, &reply);
}

static void refuse_hello(dkv_peers *peers, const dkv_moment *at, const inbound *in, int index,
                         const dkv_hello *hello, int err) {
    send_refusal(peers, at, in, err);
    if (index >= 0) {
        dkv_peers_log_mismatch(peers, at, (uint16_t)index, hello, err);
    } else {
        log_unknown_node(peers, at, hello);
    }
}

static void answer_hello(dkv_peers *peers, const dkv_moment *at, inbound *in) {
    if (in->peer < 0 || in->replied || in->await_changes > peers->durable_changes) return;
    in->replied = true;
    dkv_message reply = {.kind = DKV_MSG_HELLO_REPLY,
                         .hello = dkv_peers_hello_to(peers, at, (uint16_t)in->peer)};
    in->told = reply.hello.remembers;
    at->effects->send(at->effects->user, in->link, &reply);
}

/* The peer has sent HELLO. If it was DOWN, connects to it again, or forgets that it was DOWN. */
static void note_alive(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    if (p->reach != DKV_REACH_DOWN || p->link) return;
    if (dkv_peers_is_needed(p)) {
        p->retry_ns = at->now_ns;
        dkv_peers_open_links(peers, at);
    } else {
        dkv_peers_close_unneeded(peers, at, index);
    }
}

/* The peer has another map of the same cluster. The later one is sent to the other node. Then the
 * peer says HELLO again. */
static void exchange_maps(dkv_peers *peers, const dkv_moment *at, const inbound *in,
                          const dkv_hello *hello) {
    if (hello->epoch < peers->options.map->epoch) {
        dkv_peers_send_map(peers, at, in->link);
    } else {
        send_refusal(peers, at, in, DKV_ERR_EPOCH);
    }
}

static void free_callback(callback *call) {
    if (!call) return;
    dkv_horizons_free(&call->hello.horizons);
    dkv_buf_free(&call->marks);
    free(call);
}

/* Copies the marks that `hello` borrows. NO_MEMORY. */
static int keep_marks(callback *call, const dkv_hello *hello) {
    dkv_slice bytes = {(const uint8_t *)hello->left.times, hello->left.n * sizeof(dkv_hlc)};
    call->marks.len = 0;
    return dkv_buf_append(&call->marks, bytes);
}

/* Keeps the HELLO, and calls its sender back (twins.h). */
static void hold_hello(dkv_peers *peers, const dkv_moment *at, inbound *in, uint16_t index,
                       const dkv_hello *hello) {
    dkv_horizons horizons = {0};
    if (!in->callback && in->peer < 0) {
        in->callback = calloc(1, sizeof *in->callback);
        if (in->callback) dkv_twins_call_back(peers, at, in->callback, index);
    }
    callback *call = in->callback;
    if (!call || call->peer != index || keep_marks(call, hello) ||
        dkv_horizons_merge(&horizons, &hello->horizons)) {
        close_accepted(peers, at, in);
        return;
    }
    dkv_horizons_free(&call->hello.horizons);
    call->hello = *hello;
    call->hello.horizons = horizons;
    call->hello.left.times = (const dkv_hlc *)(const void *)call->marks.data;
    call->hello.cluster = call->hello.node_id = call->hello.settings = (dkv_slice){0};
    snprintf(call->id, sizeof call->id, "%s", dkv_peers_name(peers, index));
}

static void cancel_callback(const dkv_moment *at, inbound *in) {
    if (in->callback) at->effects->close(at->effects->user, in->callback->link);
    free_callback(in->callback);
    in->callback = NULL;
}

/* A message on this link shows that the peer can connect to this node (company.h). */
static void note_reached(dkv_peers *peers, const inbound *in) {
    peers->all[in->peer].has_connected = true;
    peers->all[in->peer].is_awaited = false;
    peers->refusal.holds = false;
    peers->company.is_sure = true;
    peers->company.doubt_ends_ns = 0;
}

static void on_hello(dkv_peers *peers, const dkv_moment *at, inbound *in, const dkv_hello *hello) {
    int index;
    if (dkv_peers_has_other_epoch(peers, hello)) {
        exchange_maps(peers, at, in, hello);
        return;
    }
    int err = dkv_peers_check_hello(peers, hello, &index);
    if (err) {
        refuse_hello(peers, at, in, index, hello, err);
        return;
    }
    if (dkv_twins_needs_callback(peers, (uint16_t)index, hello)) {
        hold_hello(peers, at, in, (uint16_t)index, hello);
        return;
    }
    cancel_callback(at, in);
    if (in->peer < 0) peers->n_unknown--;
    in->peer = index;
    in->run = hello->position.run;
    note_reached(peers, in);
    close_older(peers, at, in);
    dkv_peers_note_run(peers, at, (uint16_t)index, in->run, in->accepted_ns);
    bool has_heard = in->told && in->told == peers->options.trust->remembered[index];
    dkv_peers_handle_hello(peers, at, (uint16_t)index, hello, has_heard);
    in->await_changes = peers->options.trust->changes;
    answer_hello(peers, at, in);
    note_alive(peers, at, (uint16_t)index);
}

/* The link whose HELLO waits for the callback on `link`; NULL if there is none. */
static inbound *awaiting(const dkv_peers *peers, dkv_link link) {
    for (size_t i = 0; peers->n_unknown && i < peers->inbound.cap; i++) {
        inbound *in = peers->inbound.slots[i].value;
        if (in && in->callback && in->callback->link == link) return in;
    }
    return NULL;
}

void dkv_peers_callback_opened(dkv_peers *peers, const dkv_moment *at, dkv_link link) {
    const inbound *in = awaiting(peers, link);
    if (in) dkv_twins_ask(peers, at, in->callback);
}

void dkv_peers_callback_ended(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                              const dkv_hello *answer) {
    inbound *in = awaiting(peers, link);
    if (!in) return;
    callback *call = in->callback;
    in->callback = NULL;
    if (answer) at->effects->close(at->effects->user, link);
    int err = dkv_twins_judge(peers, at, call, answer);
    if (err) {
        send_refusal(peers, at, in, err);
    } else {
        call->hello.cluster = dkv_slice_of(peers->options.map->cluster);
        call->hello.node_id = dkv_slice_of(call->id);
        on_hello(peers, at, in, &call->hello);
    }
    free_callback(call);
}

void dkv_peers_close_gone(dkv_peers *peers, const dkv_moment *at) {
    for (size_t i = 0; i < peers->inbound.cap;) {
        inbound *in = peers->inbound.slots[i].value;
        if (in && in->peer >= 0 && dkv_peers_is_gone(peers, (uint16_t)in->peer)) {
            close_accepted(peers, at, in); /* another one may take this slot */
        } else {
            i++;
        }
    }
}

void dkv_peers_meet_anew(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    /* A HELLO_REPLY that is still to be sent will have the news. */
    if (p->inbound && p->inbound->replied) close_accepted(peers, at, p->inbound);
    if (!p->link) return;
    if (p->reach == DKV_REACH_DOWN) {
        dkv_peers_go_down(peers, at, index, NULL);
    } else {
        at->effects->close(at->effects->user, p->link);
        dkv_peers_replace_link(peers, at, index);
    }
}

void dkv_peers_answer_hellos(dkv_peers *peers, const dkv_moment *at) {
    for (size_t i = 0; i < peers->inbound.cap; i++) {
        if (peers->inbound.slots[i].value) answer_hello(peers, at, peers->inbound.slots[i].value);
    }
}

static void on_ping(dkv_peers *peers, const dkv_moment *at, const inbound *in,
                    const dkv_message *ping) {
    dkv_message pong = {.kind = DKV_MSG_PONG, .id = ping->id};
    pong.log_end = peers->options.position(peers->options.user).end;
    pong.pong.time = dkv_peers_tell_time(peers, at);
    pong.pong.write_err = peers->options.write_err(peers->options.user);
    pong.pong.first_use = peers->options.first_use(peers->options.user);
    if (peers->options.pressure) pong.pong.pressure = peers->options.pressure(peers->options.user);
    if (dkv_has(peers->options.features(peers->options.user).level, DKV_FEATURE_STEMS))
        pong.pong.busy_ms =
            (uint32_t)(dkv_peers_busy_ns(peers, peers->options.self) / DKV_NS_PER_MS);
    at->effects->send(at->effects->user, in->link, &pong);
    dkv_peers_note_verdict(peers, at, (uint16_t)in->peer, ping->ping.is_slow);
    if (ping->ping.remembers) {
        dkv_peers_peer_remembers(peers, at, (uint16_t)in->peer, ping->ping.remembers);
    }
}

int dkv_peers_inbound_message(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                              const dkv_message *message) {
    inbound *in = dkv_map_get(&peers->inbound, link);
    if (!in) return -1;
    if (in->peer >= 0 && !dkv_twins_is_member(peers, (uint16_t)in->peer, in->run) &&
        !DKV_PLANTED(KEEP_LINK_OF_TWIN)) { /* rule 4 of twins.h */
        close_accepted(peers, at, in);
        return -1;
    }
    if (message->kind == DKV_MSG_HELLO) { /* it may be repeated, see handshake.c */
        in->replied = false;
        on_hello(peers, at, in, &message->hello);
        return -1;
    }
    if (in->replied) note_reached(peers, in);
    if (in->replied) dkv_peers_note_heard(&peers->all[in->peer], at);
    if (in->replied) dkv_peers_note_log_end(peers, (uint16_t)in->peer, in->run, message->log_end);
    if (in->replied && message->kind == DKV_MSG_PING) {
        on_ping(peers, at, in, message);
        return -1;
    }
    if (in->replied && message->kind == DKV_MSG_LEAVING) {
        dkv_peers_note_leaving(peers, at, (uint16_t)in->peer, in->run, message->leaving);
    }
    bool asks =
        dkv_message_is_request(message->kind) || dkv_messages[message->kind].role == DKV_ROLE_NEWS;
    if (in->replied && asks) return in->peer;
    /* A request before HELLO_REPLY, or a reply: this breaks the protocol. */
    close_accepted(peers, at, in);
    return -1;
}

bool dkv_peers_has_accepted(const dkv_peers *peers, dkv_link link) {
    return dkv_map_get(&peers->inbound, link) != NULL;
}

void dkv_peers_inbound_del(inbound *in) {
    if (in) free_callback(in->callback);
    free(in);
}

void dkv_peers_inbound_closed(dkv_peers *peers, const dkv_moment *at, dkv_link link) {
    inbound *in = dkv_map_remove(&peers->inbound, link);
    if (!in) return;
    peers->resume.has_lost_link = true;
    if (in->peer < 0) peers->n_unknown--;
    if (in->peer >= 0 && peers->all[in->peer].inbound == in) peers->all[in->peer].inbound = NULL;
    cancel_callback(at, in);
    free(in);
}

int64_t dkv_peers_expire_inbound(dkv_peers *peers, const dkv_moment *at) {
    int64_t timeout_ns = dkv_ns_of_ms(peers->options.timing.silence_ms);
    inbound *in;
    while ((in = oldest_without_hello(peers))) {
        if (in->accepted_ns + timeout_ns > at->now_ns) return in->accepted_ns + timeout_ns;
        close_accepted(peers, at, in);
    }
    return INT64_MAX;
}
