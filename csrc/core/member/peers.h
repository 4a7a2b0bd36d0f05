/* The other members as this node sees them: links, handshakes and liveness.
 *
 * This node opens a link to a peer when it needs one, and starts the handshake with HELLO. The peer
 * is UP when its HELLO_REPLY has arrived and what this node remembers of it is durable (trust.h).
 * It goes DOWN when a link fails, or when it owes an answer and has sent none for `silence_ms`.
 * After `ping_ms` of silence this node sends a PING, so that a busy peer can show that it is alive.
 *
 * Long before a peer is DOWN, requests avoid it as *suspected* or *slow* (suspicion.c).
 *
 * There are no regular heartbeats. Only these peers are pinged although they are not silent: a peer
 * whose link is in use, or whose clock differs, once a second to compare clocks; a peer that
 * refuses writes, every `ping_ms` until it accepts them again; a peer that keeps owing answers,
 * and then those with new links, to find out whether it is slow.
 *
 * A link is needed while requests use it (*wanted*) or healing works with the peer (*held*). A link
 * that no request has used for `idle_ms` is closed, unless it is held. While a DOWN peer is needed,
 * this node tries it again on a timer, and at once when the peer sends HELLO. When it is no longer
 * needed, this node forgets that it was DOWN. So a node without requests has neither links nor
 * timers.
 *
 * A new store needs an answer from all members (trust.h). It asks a few at a time, the nearest in
 * the map first, and closes each link when both sides have said which store they remember. One link
 * therefore serves two new stores.
 *
 * A node doubts itself first: an answer may have arrived that it has not handled yet, because it
 * was stopped, lacks CPU time or has a long queue. So it measures silences in *listening time*.
 * While a peer owes an answer, this node ticks every quarter of `ping_ms`. The time before a late
 * tick does not count. While other events wait, time counts half. A busy peer may send nothing
 * before its PONG, which has `silence_ms` less `ping_ms` to be handled. So a node can only be wrong
 * if it is behind with its events by twice that time, or more.
 *
 * If the link to an UP peer breaks, the peer may have started again. If a link cannot be opened
 * and this node was stopped or had a long queue meanwhile, it may have missed a time limit. In both
 * cases this node opens another link, and the peer is DOWN only if that fails too. */
#ifndef DKV_MEMBER_PEERS_H
#define DKV_MEMBER_PEERS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/rand.h"
#include "member/trust.h"
#include "model/effects.h"
#include "model/pace.h"

/* Links from peers open at once. A further one replaces the oldest link on which no HELLO has
 * arrived; if there is none, the further one is closed. */
#define DKV_LINKS_ACCEPTED_MAX 4096u

typedef enum dkv_reach {
    DKV_REACH_UNKNOWN,    /* no link, because none was needed */
    DKV_REACH_CONNECTING, /* a link is being opened for the first time, or will be soon because this
                             store is new */
    DKV_REACH_UP,
    DKV_REACH_DOWN, /* the link was refused or broke, or the peer is silent */
} dkv_reach;

typedef struct dkv_peers dkv_peers;

/* Called when a peer comes UP or goes DOWN, but never from inside dkv_peers_want or
 * dkv_peers_send. */
typedef void (*dkv_peers_changed)(void *user, const dkv_moment *at, uint16_t peer);

typedef struct dkv_peers_options {
    const dkv_cluster_map *map; /* borrows; must outlive the peers */
    uint16_t self;
    dkv_timing timing; /* without zeros */
    uint64_t seed;
    dkv_trust *trust; /* borrows */
    dkv_hlc newest;   /* the latest time of the records in this node's store, see clocks.c */
    dkv_peers_changed changed;
    dkv_peers_changed avoided; /* this node has found a peer silent or slow. May be NULL */
    /* What this node would answer to a put of a new key now: 0, BUSY, NO_SPACE or NO_MEMORY. */
    int (*write_err)(void *user);
    /* As dkv_hello.first_use. */
    uint8_t (*first_use)(void *user);
    /* See model/caches.h. May be NULL. */
    uint32_t (*pressure)(void *user);
    /* How far the log of this node's store has come, and whether it has reached the position that
     * `peer` remembers. If not, the node has marked what it may lack as lost when this returns. */
    dkv_position (*position)(void *user);
    void (*check_position)(void *user, const dkv_moment *at, uint16_t peer, const dkv_hello *hello);
    /* What this node says about feature levels, and what a peer with the same map has said. */
    dkv_told_features (*features)(void *user);
    void (*features_heard)(void *user, const dkv_moment *at, uint16_t peer, dkv_told_features told);
    /* The cluster map, encoded for a peer with an earlier one. */
    dkv_slice (*encoded_map)(void *user);
    void *user;
} dkv_peers_options;

/* *out is owned by the caller. NO_MEMORY. */
int dkv_peers_new(const dkv_peers_options *options, dkv_peers **out);

/* Accepts NULL. */
void dkv_peers_del(dkv_peers *peers);

/* Continues with a later map of the same cluster, which must outlive the peers. Links to members
 * that have left or are lost are closed, and no others are opened. Call
 * dkv_peers_report_gone when the rest of the node has the map too. NO_MEMORY: nothing has
 * changed. */
int dkv_peers_adopt(dkv_peers *peers, const dkv_moment *at, const dkv_cluster_map *map);

/* Calls `changed` for members that have gone, so that no request waits for them. */
void dkv_peers_report_gone(dkv_peers *peers, const dkv_moment *at);

/* The state of `peer`, without side effects. This node itself is UP. */
dkv_reach dkv_peers_reach(const dkv_peers *peers, uint16_t peer);

/* Marks `peer` as wanted by a request, and opens a link unless that was tried already. Returns its
 * state. */
dkv_reach dkv_peers_want(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* Many requests are about to want different peers: for `connect_ms`, opens more links at once. */
void dkv_peers_hurry(dkv_peers *peers, const dkv_moment *at);

/* Keeps the link to `peer` open, and tries the peer again while it is DOWN, until
 * dkv_peers_release. Returns its state. After the release, the link is closed unless a request
 * wants it. */
dkv_reach dkv_peers_hold(dkv_peers *peers, const dkv_moment *at, uint16_t peer);
void dkv_peers_release(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* True if the last handshake with the peer failed because its cluster or its map is different. */
bool dkv_peers_is_mismatched(const dkv_peers *peers, uint16_t peer);

/* What a peer that is UP would answer to a put of a new key, as far as it has said: 0, BUSY,
 * NO_SPACE, or NO_MEMORY, which concerns only keys that it does not have. */
int dkv_peers_write_err(const dkv_peers *peers, uint16_t peer);

/* The first use that its disk admits. */
dkv_use dkv_peers_first_use(const dkv_peers *peers, uint16_t peer);

/* What the peer has said about its caches (model/caches.h); 0 unless it seems to be alive. */
uint32_t dkv_peers_pressure(const dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* Wants the peer, and pings it if it is UP. */
void dkv_peers_ask_pressure(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* The highest feature level that the build of a peer that is UP supports. */
uint32_t dkv_peers_highest_level(const dkv_peers *peers, uint16_t peer);

/* The feature level of the cluster, as far as this node knows. */
uint32_t dkv_peers_feature_level(const dkv_peers *peers);

/* True if the peer's store was not in sync at the last handshake. */
bool dkv_peers_lacks_records(const dkv_peers *peers, uint16_t peer);

/* True if there are other members that are not lost, and all of them are DOWN. */
bool dkv_peers_is_cut_off(const dkv_peers *peers);

/* Wants links, so that dkv_peers_is_cut_off soon has the right answer. */
void dkv_peers_look_for_company(dkv_peers *peers, const dkv_moment *at);

/* Whether this link, which a peer has opened, is still open. */
bool dkv_peers_has_accepted(const dkv_peers *peers, dkv_link link);

/* Sends a request that the peer must answer. Returns false, and sends nothing, if the peer is not
 * UP. */
bool dkv_peers_send(dkv_peers *peers, const dkv_moment *at, uint16_t peer,
                    const dkv_message *message);

/* Sends a message without a reply: on this node's link if the peer is UP, otherwise on the link
 * that the peer has opened. Returns false, and sends nothing, if there is neither. */
bool dkv_peers_tell(dkv_peers *peers, const dkv_moment *at, uint16_t peer,
                    const dkv_message *message);

/* How quickly the peer coordinates forwarded writes. Borrows until the next map. */
dkv_pace *dkv_peers_pace(dkv_peers *peers, uint16_t peer);

/* Whether the member, which may be this node, has probably missed writes: for DKV_LAGS_MS after
 * dkv_peers_note_missing has named it. This node also lags after dkv_peers_resume. */
bool dkv_peers_lags(const dkv_peers *peers, const dkv_moment *at, uint16_t member);
void dkv_peers_note_missing(dkv_peers *peers, const dkv_moment *at, const dkv_node_names *names);

/* Another member cannot reach the peer. See rule 2 of suspicion.c. */
void dkv_peers_suspect(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* Whether the peer has probably failed. Says nothing about one that is DOWN. */
bool dkv_peers_is_suspected(const dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* Whether several peers are suspected or down, and no other one was heard from lately. Then this
 * node is probably cut off. */
bool dkv_peers_are_all_silent(const dkv_peers *peers, const dkv_moment *at);

/* Whether the member, which may be this node, is suspected or slow. */
bool dkv_peers_is_avoided(const dkv_peers *peers, const dkv_moment *at, uint16_t member);

/* Whether some member has become suspected, slow or DOWN within the last `silence_ms`. */
bool dkv_peers_are_troubled(const dkv_peers *peers, const dkv_moment *at);

/* How long to wait for a peer if there is another way: 250 ms by default, plus four round trips. */
int64_t dkv_peers_patience_ns(const dkv_peers *peers);

/* What a short wait for a peer must add while the cluster is overloaded: at most 400 ms. */
int64_t dkv_peers_margin_ns(const dkv_peers *peers);

/* Pings the peer with this run (dkv_peers_run), if any, so that its silence will be noticed. */
void dkv_peers_probe(dkv_peers *peers, const dkv_moment *at, uint64_t run);

/* Wants the peer without a request. If this is repeated, the peer is pinged once a second, so it is
 * DOWN at most a second and `silence_ms` after it hangs. Returns its state. */
dkv_reach dkv_peers_observe(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* True if the peer is UP, and has sent something as lately as an observed one does. */
bool dkv_peers_is_heard(const dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* The random id of the latest run of `peer` that this node has met; 0: none. */
uint64_t dkv_peers_run(const dkv_peers *peers, uint16_t peer);

/* True if this node's wall clock differs by more than DKV_DRIFT_MAX_MS from the time of the
 * cluster, which is known (clocks.c). */
bool dkv_peers_clock_off(const dkv_peers *peers);

/* True if other clocks have shown whether this node's wall clock is right, and it has not jumped
 * since then. */
bool dkv_peers_has_verdict(const dkv_peers *peers, const dkv_moment *at);

/* The same moment, with the time of the cluster if this node's wall clock differs from it. */
dkv_moment dkv_peers_correct(const dkv_peers *peers, const dkv_moment *at);

/* The time of the cluster, in ms since 1970. The two times are the same, unless two clocks differ
 * and nothing tells which one is right. */
typedef struct dkv_time {
    uint64_t earliest_ms; /* decides whether a key has ended */
    uint64_t latest_ms;   /* the time to live of a new key begins then */
    bool is_guess;        /* no other member can be reached, and none has confirmed this clock */
} dkv_time;

/* Returns false if links are being opened to members whose clocks are needed; then the time may
 * soon be known better. */
bool dkv_peers_time(dkv_peers *peers, const dkv_moment *at, dkv_time *out);

/* True for up to `connect_ms` after dkv_peers_resume, until a peer has shown that it still counts
 * this node as a member. */
bool dkv_peers_is_resuming(const dkv_peers *peers);

/* The time of the latest dkv_peers_resume; 0 if there was none. */
int64_t dkv_peers_resumed_ns(const dkv_peers *peers);

/* ---- nodes that stop in order (coordinator/request/restart.h) ---- */

#define DKV_RESTART_MS 30000u /* for so long, a peer that has announced its return is expected */

/* From now on, each handshake of this node contains the announcement. */
void dkv_peers_leave(dkv_peers *peers, dkv_leaving leaving);

/* True if the peer is DOWN, and not merely silent: its latest link has failed at once. */
bool dkv_peers_is_dead(const dkv_peers *peers, uint16_t peer);

/* True if the peer has announced a restart, and has not been UP again since it stopped. */
bool dkv_peers_is_restarting(const dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* True if the peer takes no new writes: it is restarting, or it is still UP but about to stop. */
bool dkv_peers_is_away(const dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* True if the peer has a link to this node, on which it can send requests. */
bool dkv_peers_may_ask(const dkv_peers *peers, uint16_t peer);

/* For people who watch the cluster. */
typedef struct dkv_peer_activity {
    uint64_t requests;      /* sent to the peer for clients, since the start */
    uint64_t comparisons;   /* sent to it to make replicas identical */
    bool clock_known;       /* the peer has sent its time on the current link */
    int64_t clock_ahead_ms; /* its wall clock minus ours */
} dkv_peer_activity;

dkv_peer_activity dkv_peers_activity(const dkv_peers *peers, uint16_t peer);

/* Closes both links with `peer`, so that it hears what this node knows before they talk again. */
void dkv_peers_meet_anew(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

/* ---- events ---- */

void dkv_peers_link_opened(dkv_peers *peers, const dkv_moment *at, dkv_link link);
void dkv_peers_link_accepted(dkv_peers *peers, const dkv_moment *at, dkv_link link);

/* `trouble` is a constant text that follows "node ID " in the log. NULL: the connection was refused
 * or broke. */
void dkv_peers_link_closed(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                           const char *trouble);

/* Handles handshakes, pings and liveness. If the message is for another module (a request on a link
 * that the peer opened, or a reply on a link that this node opened), returns the member that sent
 * it. Otherwise returns −1: the message was handled here, or was not allowed. */
int dkv_peers_message(dkv_peers *peers, const dkv_moment *at, dkv_link link,
                      const dkv_message *message);

/* Everything that the trust module had recorded up to `changes` is durable now. */
void dkv_peers_durable(dkv_peers *peers, const dkv_moment *at, uint64_t changes);

/* The process was stopped for so long that the cluster may have gone on without it. Asks peers. */
void dkv_peers_resume(dkv_peers *peers, const dkv_moment *at);

/* Fires due timers. Cheap if none is due. `is_behind`: events that this node has received wait to
 * be handled. */
void dkv_peers_tick(dkv_peers *peers, const dkv_moment *at, bool is_behind);
int64_t dkv_peers_next_timer(const dkv_peers *peers);

#endif
