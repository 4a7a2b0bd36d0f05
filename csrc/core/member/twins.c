/* The rules of twins.h. */
#include <stdio.h>

#include "base/err.h"
#include "base/plant.h"
#include "member/internal.h"

#define CALLBACK_EPOCH UINT64_MAX
#define SMALL_MAX 16u /* members of a cluster that can afford callbacks during its first start */

static const char *address_of(const dkv_peers *peers, uint16_t index) {
    return peers->options.map->members[index].address;
}

/* ---- which run is the member ---- */

bool dkv_twins_is_member(const dkv_peers *peers, uint16_t index, uint64_t run) {
    uint64_t reached = peers->all[index].reached_run;
    if (DKV_PLANTED(ACCEPT_TWIN)) return true;
    return run == (reached ? reached : peers->options.trust->positions[index].run);
}

bool dkv_twins_needs_callback(const dkv_peers *peers, uint16_t index, const dkv_hello *hello) {
    bool is_first = !peers->options.trust->remembered[index] && !peers->all[index].reached_run;
    bool are_new = hello->features.founds && peers->options.features(peers->options.user).founds;
    if (is_first && are_new && peers->options.map->n_members > SMALL_MAX) return false;
    return !dkv_twins_is_member(peers, index, hello->position.run);
}

/* This run has answered on a link that began at `begun_ns`. Returns false if a later link has
 * reached another one: then the answer may come from a process that has ended. */
static bool note_reached(peer *p, uint64_t run, int64_t begun_ns) {
    if (begun_ns < p->reached_ns) return run == p->reached_run;
    p->reached_run = run;
    p->reached_ns = begun_ns;
    return true;
}

static void reopen(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    at->effects->close(at->effects->user, peers->all[index].link);
    dkv_peers_open_link(peers, at, index);
}

/* Rule 4. The link to a former process may also look open because its machine has lost power: the
 * first write on it would be lost. */
static void close_former(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    if (!p->link || !p->handshake_done || p->run == p->reached_run) return;
    if (DKV_PLANTED(KEEP_LINK_TO_TWIN) || DKV_PLANTED(COUNT_FORMER_RUN)) return;
    if (!p->outstanding && !p->held) {
        dkv_peers_close_unneeded(peers, at, index);
    } else if (p->reach != DKV_REACH_UP) {
        reopen(peers, at, index);
    } else {
        at->effects->close(at->effects->user, p->link);
        dkv_peers_replace_link(peers, at, index);
    }
}

/* ---- callbacks ---- */

void dkv_twins_call_back(dkv_peers *peers, const dkv_moment *at, callback *call, uint16_t index) {
    call->peer = index;
    call->begun_ns = at->now_ns;
    call->link = dkv_peers_next_link(peers, index);
    at->effects->connect(at->effects->user, index, call->link);
}

void dkv_twins_ask(const dkv_peers *peers, const dkv_moment *at, const callback *call) {
    dkv_message question = {.kind = DKV_MSG_HELLO,
                            .hello = dkv_peers_hello_to(peers, at, call->peer)};
    question.hello.epoch = CALLBACK_EPOCH;
    at->effects->send(at->effects->user, call->link, &question);
}

/* Logs once for each run and reason, because the sender may try for ever. Returns `err`. */
static int log_refusal(dkv_peers *peers, const dkv_moment *at, const callback *call, int err) {
    peer *p = &peers->all[call->peer];
    const char *address = address_of(peers, call->peer);
    char what[DKV_PEERS_WHY_MAX];
    if (p->refused_run == call->hello.position.run && p->refused_err == err) return err;
    p->refused_run = call->hello.position.run;
    p->refused_err = err;
    if (err == DKV_ERR_LOCKED) {
        snprintf(what, sizeof what,
                 "runs twice: this node has refused a second process with this id; stop the "
                 "process that does not listen on %s",
                 address);
        dkv_peers_log(peers, at, DKV_LOG_ERROR, "peer_runs_twice", call->peer, what);
    } else {
        snprintf(what, sizeof what,
                 "cannot be used: a process with this id connects to this node, but does not "
                 "answer at its address, %s",
                 address);
        dkv_peers_log(peers, at, DKV_LOG_WARN, "peer_mismatch", call->peer, what);
    }
    return err;
}

int dkv_twins_judge(dkv_peers *peers, const dkv_moment *at, const callback *call,
                    const dkv_hello *answer) {
    if (!dkv_peers_name(peers, call->peer)) return DKV_OK; /* the sender gets the later map */
    dkv_slice id = dkv_slice_of(dkv_peers_name(peers, call->peer));
    if (!answer || dkv_peers_is_of_other_cluster(peers, answer) ||
        !dkv_slice_eq(answer->node_id, id)) {
        if (DKV_PLANTED(ACCEPT_UNREACHED))
            note_reached(&peers->all[call->peer], call->hello.position.run, call->begun_ns);
        if (dkv_twins_is_member(peers, call->peer, call->hello.position.run)) return DKV_OK;
        return log_refusal(peers, at, call, DKV_ERR_UNAVAILABLE);
    }
    if (!note_reached(&peers->all[call->peer], answer->position.run, call->begun_ns)) return DKV_OK;
    close_former(peers, at, call->peer);
    if (answer->position.run == call->hello.position.run) return DKV_OK;
    return log_refusal(peers, at, call, DKV_ERR_LOCKED);
}

/* ---- answers to this node's HELLO ---- */

/* Rule 2. */
static void stop(dkv_peers *peers, const dkv_moment *at, uint16_t by) {
    char text[2 * DKV_PEERS_WHY_MAX];
    const char *id = dkv_peers_name(peers, peers->options.self);
    snprintf(text, sizeof text,
             "another process is node %s: node %s has reached it at %s, so this one stops; to use "
             "this machine too, start it with another node id, an empty data directory and --join",
             id, dkv_peers_name(peers, by), address_of(peers, peers->options.self));
    peers->refusal = (refusal){true, by};
    at->effects->fatal(at->effects->user, DKV_ERR_PRECONDITION, text);
}

static bool has_company(const dkv_peers *peers) {
    DKV_EACH_MEMBER(m, peers->options.map) {
        const peer *p = &peers->all[m];
        if (m != peers->options.self && (p->reach == DKV_REACH_UP || p->inbound)) return true;
    }
    return false;
}

/* Rule 3. */
static void note_unreached(dkv_peers *peers, const dkv_moment *at, uint16_t by) {
    peer *p = &peers->all[by];
    char what[DKV_PEERS_WHY_MAX];
    if (!p->refuses_us) {
        snprintf(what, sizeof what,
                 "refuses this node, because it cannot reach it at its address, %s; check `listen` "
                 "and firewalls, run `dkv plan address` if this node has moved, or stop it if "
                 "another machine has its id",
                 address_of(peers, peers->options.self));
        dkv_peers_log(peers, at, DKV_LOG_WARN, "peer_mismatch", by, what);
    }
    p->was_refused = false;
    dkv_peers_go_down(peers, at, by, NULL);
    p->refuses_us = true;
    if (!has_company(peers)) peers->refusal = (refusal){!DKV_PLANTED(SERVE_REFUSED), by};
}

bool dkv_twins_handle_reply(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            const dkv_hello *reply) {
    peer *p = &peers->all[index];
    int sender;
    if (dkv_peers_check_hello(peers, reply, &sender) || sender != index) return false;
    bool is_unreached = reply->err == DKV_ERR_UNAVAILABLE;
    /* A node that was slow may have missed the callback. */
    if (!note_reached(p, reply->position.run, p->begun_ns) ||
        (is_unreached && dkv_peers_was_slow(peers, at, p))) {
        reopen(peers, at, index);
    } else if (is_unreached) {
        note_unreached(peers, at, index);
    } else if (reply->err == DKV_ERR_LOCKED) {
        stop(peers, at, index);
    } else {
        return false;
    }
    return true;
}
