/* Planned restarts, which clients do not notice. A write at level ALL cannot be confirmed while one
 * of its replicas is down. So a restart becomes a pause without errors: writes in flight end before
 * the node stops, and new ones wait until it is back. These rules decide only when a request
 * begins, so no promise depends on them. Each wait has a time limit, after which the restart is
 * like a crash. The messages need feature level 2.
 *
 * The phases of a node that leaves, and the functions that change them:
 *
 *   STAYS -> DRAINS        dkv_replica_leave
 *   DRAINS -> ANNOUNCES    announce: its own requests have ended, or half of DKV_LEAVE_MS is over
 *   ANNOUNCES -> LEFT      go_on_leaving: all peers have answered, or DKV_LEAVE_MS is over
 *
 * Rules:
 * 1. A node that drains refuses new requests with dkv_reply.restarting. It still serves as a
 *    replica. Its peers retry their updates at it meanwhile. So if the drain *drags*, it takes
 *    those that can do without it again, and passes them on like a slow node (meeting.h).
 * 2. Then it sends LEAVING to the peers that have a link to it, and repeats it in each handshake.
 * If it will return, it tells all members. In a large cluster that would take too long, so it tells
 * the other replicas of its keys, which coordinate the writes that need it. Until a peer has heard
 * LEAVING, it forwards updates to this node, which refuses them. So the next replica begins no
 * round while this node has one.
 * 3. A peer that has heard LEAVING begins no write with this node. Writes that have begun go on,
 *    also with a second version.
 * 4. The peer answers when these writes have ended, and the transactions that it has forwarded to
 *    this node. Reads need no such care: they can be repeated.
 * 5. If only restarting replicas prevent a request, its refusal has dkv_reply.restarting. The
 *    request waits at the edge, where somebody knows whether the client is still there: in dkv's
 *    client, or in the node that has the client's connection (retry.h). If a coordinator kept it,
 *    a write that its client has given up could replace a later one.
 * 6. While a node is away, the next home coordinates its updates (meeting.h). So before its first
 *    round with a later replica, a node that has started sends RETURNED to that one. The peer
 *    answers when it has a link to the node, and its rounds for the node's keys have ended.
 * 7. Nodes that are no replicas of these keys may not know yet that the node is back. So for a
 *    while, the peer passes on the updates that they forward to it.
 *
 * A fixed pause before the links are closed would not do: a slow peer still has records in flight.
 * Nor would a stand-in replica: the node would return in sync, but without confirmed writes. */
#ifndef DKV_COORDINATOR_RESTART_H
#define DKV_COORDINATOR_RESTART_H

#include "replica/state.h"

struct request;

/* Makes room for the members of the current placement. NO_MEMORY. */
int dkv_restart_grow(dkv_replica *replica);

/* Whether the feature level allows these messages, and dkv_reply.restarting between nodes. */
bool dkv_restart_is_understood(const dkv_replica *replica);

/* Like dkv_peers_want for a new write, for which a peer that is away counts as DOWN (rule 3). */
static inline dkv_reach dkv_restart_want(dkv_replica *replica, const dkv_moment *at,
                                         uint16_t peer) {
    dkv_reach reach = dkv_peers_want(replica->options.peers, at, peer);
    return dkv_peers_is_away(replica->options.peers, at, peer) ? DKV_REACH_DOWN : reach;
}

/* Whether a round does without the peer, if its first update began at this time (rule 3). */
bool dkv_restart_spares(const dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                        int64_t begun_ns);

/* Whether the request would have enough replicas if those that restart were back (rule 5). */
bool dkv_restart_prevents(const dkv_replica *replica, const dkv_moment *at,
                          const struct request *r);

/* Whether this update has to wait before this node begins a round for it (rule 6). */
bool dkv_restart_defers(dkv_replica *replica, const dkv_moment *at, const struct request *r);

/* Whether another node has forwarded this update, and this one passes it on (rule 7). */
bool dkv_restart_passes_on(const dkv_replica *replica, const dkv_moment *at,
                           const struct request *r);

/* Makes the peer connect to this node, by sending RETURNED. Sends nothing if one is unanswered. If
 * the peer is not UP, only wants a link to it. Needs the feature level of that message. */
void dkv_restart_invite(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* LEAVING, RETURNED, or a reply to one of them. */
void dkv_restart_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message);

void dkv_restart_peer_changed(dkv_replica *replica, uint16_t peer);

/* Begins to leave. Returns false if the feature level does not allow the messages. */
bool dkv_restart_leave(dkv_replica *replica, const dkv_moment *at, bool returns);

void dkv_restart_tick(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_restart_next_timer(const dkv_replica *replica);

#endif
