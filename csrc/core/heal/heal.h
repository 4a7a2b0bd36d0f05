/* Healing makes this node and each of its peers identical on the shares that both hold, whatever
 * failed, and without any request by a client.
 *
 * For each peer the node knows where the two may differ: *hints* are single tokens of writes that
 * the peer may have missed, and *dirty* shares (ring/shares.h) may differ anywhere. Neither
 * contains records: the newest record is read when it is sent. If there are too many hints, their
 * shares become dirty instead. All this is only in memory. A node that starts again marks all its
 * shares as dirty, which costs a few digests if nothing differs. So does a node whose store was
 * replaced, and each node does it from time to time (a *round*).
 *
 * A *repair* works with one peer through everything that is dirty between the two, in both
 * directions. It asks the peer for the number and the digest of its records in ranges of tokens. It
 * cuts ranges that differ into equal parts and asks again. Where few records are left, it asks for
 * their versions. Then it fetches the records that are newer at the peer, and sends those that the
 * peer lacks. (Meyer, "Range-based set reconciliation", SRDS 2023; with a tree of digests: DeCandia
 * et al., "Dynamo", SOSP 2007, section 4.7.) The peer keeps no state for this. A share is done when
 * in all its ranges the records are equal, or were transferred and are on disk at the receiver. If
 * anything failed, the share is dirty again.
 *
 * If the peer cannot be reached, this node asks it or the other replicas to compare (missed.c).
 *
 * Invariants:
 * 1. If this node coordinated a write of its own share and a replica has not confirmed it, there is
 *    a hint for that replica, a dirty share, or a running repair of the share. If a relay
 *    coordinated a write, the replicas that got it compare the share within DKV_HEAL_RELAYED_MS.
 *    They do the same after a change has taken the share from its coordinator.
 * 2. A lost share is in sync again (member/trust.h) only after complete comparisons with every
 *    other replica, except those declared lost meanwhile. Each comparison must have started after
 *    the loss, and must end while a full disk holds back none of this node's records.
 * 3. If both nodes would transfer a record, the node that lacks it fetches it. While the peer runs
 *    its own repair with this node, this node does not send what the peer lacks. It looks again
 *    when the peer has stopped asking, or after DKV_HEAL_YIELD_MAX_MS. Records of hints are sent in
 *    any case. A new replica may need hours to fill, so a former one that is in sync does not
 *    compare their share at all meanwhile. The share stays dirty until the next step of the change.
 * 4. The records in flight are limited in number and bytes. While clients are served, by this node
 *    or by a peer with which it compares, the limit is low, and so is the speed of all
 *    repairs together (replica/speed.h). But see rule 4 of catch_up.c.
 * 5. No value is transferred to a node whose disk is full, because that would use up the space that
 *    deletions need. Tombstones are, and the node fetches values that replace larger ones. A node
 *    with a full index fetches new keys into its reserve.
 * 6. After a repair has transferred a record, this node compares the share with the other replicas.
 *    But a *fresh* record, which is younger than DKV_HEAL_FRESH_MS, is probably a write in flight,
 *    and with a hot key each comparison would find another one. So that comparison waits for up to
 *    DKV_HEAL_REST_MS, unless the record is from the closed time (horizon.h). Nor is a fresh record
 *    left to the peer (invariant 3). A read that meets one leaves no hint, but the same comparison.
 */
#ifndef DKV_HEAL_HEAL_H
#define DKV_HEAL_HEAL_H

#include "model/effects.h"
#include "store/store.h"

#define DKV_HINTS_MAX 131072u         /* hints in one node; more become dirty shares */
#define DKV_HEAL_REPAIRS_MAX 8u       /* repairs running at a time */
#define DKV_HEAL_TRANSFERS_MAX 4096u  /* records in flight in one repair ... */
#define DKV_HEAL_TRANSFERS_BUSY 512u  /* ... while clients are served */
#define DKV_HEAL_BYTES_MAX (4u << 20) /* bytes of these records, unless it is only one */
#define DKV_HEAL_RECORD_MIN 4096u     /* bytes that a small record counts towards the speed */
#define DKV_HEAL_YIELD_MS 500u        /* the peer's own repair is over after this silence */
#define DKV_HEAL_YIELD_MAX_MS 10000u  /* longest time to wait for a peer that keeps asking */
#define DKV_HEAL_STALL_MS 30000u      /* a repair without any answer for so long is abandoned */
#define DKV_HEAL_RELAYED_MS 30000u    /* until shares with relayed writes are compared */
#define DKV_HEAL_FRESH_MS 1000u       /* a younger record may be a write in flight ... */
#define DKV_HEAL_REST_MS 5000u        /* ... so its share is compared again only after this */
#define DKV_HEAL_TELL_MS 250u         /* until others hear what a DOWN peer has missed ... */
#define DKV_HEAL_RETELL_MS 5000u      /* ... and until they hear it again */
#define DKV_HEAL_COMPARE_MS 5000u     /* least time between two rounds that others have asked for */
#define DKV_HEAL_RETRY_MS 1000u       /* pause after a failed repair, doubled each time ... */
#define DKV_HEAL_RETRY_MAX_MS 30000u  /* ... up to this */

struct dkv_replica;

typedef struct dkv_heal dkv_heal;

/* Creates the healing part of `replica`. `hints_max`: 0 means DKV_HINTS_MAX. *out is owned by the
 * caller. NO_MEMORY. */
int dkv_heal_new(struct dkv_replica *replica, uint64_t seed, uint32_t hints_max, dkv_heal **out);

/* Takes over from the healing part `from` of the former placement, which stops. */
void dkv_heal_inherit(dkv_heal *heal, const dkv_moment *at, dkv_heal *from);

/* All nodes have adopted the current map and have ended what they began earlier. While keys move,
 * this node now compares the shares for which the change waits (moves.c). */
void dkv_heal_settle(dkv_heal *heal, const dkv_moment *at);

/* Whether these comparisons have ended. */
bool dkv_heal_has_compared(const dkv_heal *heal);

/* Compares all shares with all other replicas. */
void dkv_heal_begin_rounds(dkv_heal *heal, const dkv_moment *at);

/* The same, because somebody has seen that replicas differ; not more often than every
 * DKV_HEAL_COMPARE_MS. */
void dkv_heal_compare(dkv_heal *heal, const dkv_moment *at);

/* True if all shares were compared with `peer` since dkv_heal_begin_rounds, and nothing else may
 * differ by now. Hints and transfers of records after the closed time do not count: the horizon
 * says nothing about these, and with hot keys there always are some. */
bool dkv_heal_round_ended(const dkv_heal *heal, uint16_t peer);

/* A seed for the healing part that takes over from this one. */
uint64_t dkv_heal_seed(dkv_heal *heal);

/* Accepts NULL. */
void dkv_heal_del(dkv_heal *heal);

/* The peer's record at `token` may differ from this node's. */
void dkv_heal_add_hint(dkv_heal *heal, uint16_t peer, uint64_t token);

/* `peer` has sent the record at `token`, which this node has stored. Perhaps no other replica has
 * it. If the peer is a replica, this node compares the share with the others when the peer goes
 * DOWN. If this node has no link to the peer, it would not notice that. If the peer is no replica,
 * it leaves no hints for replicas that miss the record. So in these two cases this node soon
 * compares the share anyway. */
void dkv_heal_note_sender(dkv_heal *heal, const dkv_moment *at, uint16_t peer, uint64_t token);

/* `sender` cannot reach a member, which may be this node, and asks for a comparison. */
void dkv_heal_missed(dkv_heal *heal, uint16_t sender, const dkv_missed *missed);

/* `peer` has sent a request that belongs to its own repair with this node. */
void dkv_heal_peer_asked(dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* Whether it has done so within DKV_HEAL_YIELD_MS. */
bool dkv_heal_peer_repairs(const dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* This node has lost the record at `token`, or may have lost records anywhere. */
void dkv_heal_record_lost(dkv_heal *heal, uint64_t token);
void dkv_heal_all_lost(dkv_heal *heal);

/* This node, which is not in sync, has taken an old record at `token` from another one that is not
 * either: soon it compares the share with all replicas again (horizon.h). */
void dkv_heal_doubt(dkv_heal *heal, uint64_t token);

/* A read has found that `peer` and this node differ. `newest`: the version that it has found. */
void dkv_heal_note_read(dkv_heal *heal, const dkv_moment *at, uint16_t peer, uint64_t token,
                        dkv_hlc newest);

/* The operator has declared `peer` lost. Shares that were compared with all other replicas are in
 * sync now. */
void dkv_heal_declared_lost(dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* ---- catching up, see catch_up.c ---- */

/* A repair has brought a record that this node lacked. */
void dkv_heal_note_repaired(dkv_heal *heal, const dkv_moment *at, uint64_t token);

/* Whether this node has reason to think that it has missed writes at `token`. */
bool dkv_heal_is_behind(const dkv_heal *heal, const dkv_moment *at, uint64_t token);

/* The same, but not merely because repairs bring some records, or after an unnoticed stall. */
bool dkv_heal_was_away(const dkv_heal *heal, const dkv_moment *at, uint64_t token);

/* Whether it has reason to think that it has missed writes anywhere. */
bool dkv_heal_may_lack_writes(const dkv_heal *heal, const dkv_moment *at);

/* Whether a majority of the replicas of some share is DOWN, and may be writing without it. */
bool dkv_heal_is_outvoted(const dkv_heal *heal);

/* Whether this node shares keys with many others, as in a large cluster without teams. If a hundred
 * such nodes run on one machine, they have no CPU time for links to all of them. */
bool dkv_heal_has_many_coreplicas(const dkv_heal *heal);

/* This node serves a get at level ONE or a listing, so it must notice if it is outvoted there. */
void dkv_heal_note_get(dkv_heal *heal, const dkv_moment *at, uint64_t token);

/* A peer has said that its writes do not wait for this node for a while. */
void dkv_heal_note_outrun(dkv_heal *heal, const dkv_moment *at);
bool dkv_heal_is_outrun(const dkv_heal *heal, const dkv_moment *at);

/* Whether it is in sync and not behind in the shares that it serves. */
bool dkv_heal_has_caught_up(const dkv_heal *heal);

/* ---- events ---- */

void dkv_heal_peer_changed(dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* The node is stopping: running repairs are abandoned, and no others start. */
void dkv_heal_stop(dkv_heal *heal);

/* Starts the repairs that can start. Cheap if nothing is due. */
void dkv_heal_tick(dkv_heal *heal, const dkv_moment *at);
int64_t dkv_heal_next_timer(const dkv_heal *heal);

/* ---- status ---- */

typedef struct dkv_heal_status {
    uint32_t hints; /* hints that are waiting, for all peers */
    uint32_t dirty; /* pairs of share and peer that may differ, including those being compared */
    bool has_caught_up;     /* see dkv_heal_has_caught_up */
    uint32_t repairs;       /* repairs that are running */
    uint64_t fetched, sent; /* records transferred since the start */
    uint64_t fetched_pages; /* likewise */
    uint64_t collections;   /* tokens that wait for pages, or have a hole */
    uint64_t bytes_per_s;   /* permitted while clients are served */
    int64_t round_ns; /* each peer was compared completely at this time or later; 0: some peer never
                         was */
} dkv_heal_status;

void dkv_heal_status_get(const dkv_heal *heal, dkv_heal_status *out);

#endif
