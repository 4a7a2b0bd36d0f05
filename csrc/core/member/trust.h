/* Decides whether this node's store can prove that a key does not exist.
 *
 * A store is *in sync* on a share (ring/shares.h) if it has lost nothing there that it ever
 * confirmed. If a store comes up empty while a peer remembers a different store of this node, it
 * has replaced that store: everything is lost. The store of a node in a new cluster has lost
 * nothing either, but it cannot know that on its own: its peers must *vouch* for it.
 *
 * Rules:
 * 1. Each node durably remembers the store id of every peer, beginning with the first store of that
 *    peer that it meets. It answers a HELLO only when what it remembers is durable.
 * 2. A peer vouches for this store by saying, in its HELLO_REPLY or in a PING, that it remembers
 *    exactly this store. The peer then has never met another store of this node, and will not
 *    forget this one.
 * 3. A share of a new store becomes in sync when all its other replicas vouch for the store. If an
 *    earlier store of this node had confirmed a write there together with another replica, that
 *    replica would remember the earlier store.
 *    Until some member remembers a store of this node, the node coordinates no writes: no peer
 *    would notice if they were lost.
 *    A store that has replaced another one cannot vouch, because it does not know which stores its
 *    predecessor had met. Nor can a store that has lost what it remembered. If a peer's store is
 *    not in sync, they remember DKV_STORE_FORMER for it.
 * 4. A share with a damaged record is no longer in sync. If the place of the damage is unknown, no
 *    share is in sync.
 * 5. A lost share is in sync again when it has been compared with every other replica
 *    (heal/heal.h).
 * 6. If a peer comes with a different store than the remembered one, the new store is remembered in
 *    its place only when it is in sync on all its shares, although it has heard which store and
 *    which position (rule 9) are remembered.
 * 7. An operator may declare a peer lost: the store that it had is gone for good. Shares that were
 *    not in sync at that time then need neither a comparison with that peer nor its vouching.
 *    Shares that are lost later do, because by then the peer may have a new store with writes that
 *    this store has lost. If the declared store itself comes back before a share has been compared
 *    with the other replicas, the share must be compared with it after all.
 * 8. If a store comes back although it was declared lost, its peers tell it during the handshake,
 *    and it marks all its shares as lost, because nobody has waited for it. A declaration is
 *    identified by its time, so that the store acts on it only once. The peers forget the
 *    declaration when the store reports that it has acted on it, or when another store takes its
 *    place (rule 6).
 * 9. Each node also remembers how far the log of every peer has come (dkv_position), whichever
 *    store the peer has, and writes it to disk within a second. It learns this from HELLO_REPLY and
 *    later messages, not from HELLO: by then the peer has heard what this node remembers. A store
 *    that has not reached the position that a peer remembers was restored from an old copy, has
 *    lost its end, or has come back after another one had taken its place. It marks all its shares
 *    as lost before it answers. Only a new store does not: it has to fetch everything anyway.
 *    Positions of another store count only if they come from the other replicas, because the rest
 *    may not have met the latest store. If a peer remembers a later position of the current run,
 *    the machine was set back to an earlier state while the process ran: the node ends, and the
 *    next start is another run.
 *    Limits: if every node that knew the position is gone, nobody notices. Peers may not know the
 *    last second of a log, so writes of that second may be missing unnoticed if nothing else is.
 * 10. After a start, a share proves absence only when each of its other replicas has been
 *     consulted: it has said what it remembers, or it cannot be reached.
 * 11. The facts belong to one cluster map. With another map the store would lack keys of its new
 *     shares without knowing it, so the facts are converted first (dkv_trust_adopt).
 * 12. The others may purge deletions without a member that is away (node/absence.h). Its *mark*
 *     says up to which time. Marks only grow, and belong to the member, not to one of its stores.
 *     Every handshake states them with the horizons, so an emptied node or a new member knows them
 *     too. A store that hears of a later mark for its own node marks all its shares as lost, and
 *     adds DKV_LEFT_HEARD to the mark. That tells the others that it was back. */
#ifndef DKV_MEMBER_TRUST_H
#define DKV_MEMBER_TRUST_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "model/message.h"
#include "ring/placement.h"

#define DKV_STORE_FORMER 1u /* in place of a store id: an unknown earlier store */
#define DKV_LEFT_HEARD 1u   /* in a mark (rule 12); no closed time has this bit */

typedef enum dkv_share_state {
    DKV_SHARE_NEW,     /* the store is new, as far as it knows */
    DKV_SHARE_IN_SYNC, /* has lost nothing that it confirmed */
    DKV_SHARE_LOST,    /* may have lost something */
} dkv_share_state;

/* Why a node needs to hear from a member. */
typedef enum dkv_need {
    DKV_NEED_NOTHING,
    DKV_NEED_REPLICA,  /* it is another replica of some share */
    DKV_NEED_VOUCHING, /* a share has no other replica, so all members must vouch */
} dkv_need;

typedef struct dkv_trust {
    const dkv_cluster_map *map; /* borrows */
    const dkv_shares *shares;   /* borrows: of this node */
    uint16_t self;
    uint64_t store_id; /* id of this node's store */
    bool is_running;   /* false only in a trust that is made to write the facts of a first start */
    bool restarted;    /* a node has run on this store before */
    uint8_t *states;   /* by share: dkv_share_state */
    uint32_t n_in_sync, n_new;
    uint16_t *waived;     /* by share: mask of places in its preference list that need no comparison
                             (rule 7) */
    uint64_t *remembered; /* by member: id of its store (rule 1); 0: never met */
    uint64_t *lost_ms; /* by member: when the remembered store was declared lost; 0: it was not. For
                          this node: the latest declaration that peers have reported */
    bool *is_gone;     /* by member: it was declared lost, and no store of it was met since then */
    bool has_waived;   /* a comparison was waived (rule 7), and has not been made up for */
    dkv_hlc *left;     /* by member: its mark (rule 12); 0: none */
    dkv_position *positions; /* by member: the latest known one of its log (rule 9) */
    bool *consulted;         /* by member: rule 10 */
    uint16_t n_unconsulted;  /* other replicas of some share that are not consulted yet */
    uint8_t *needed;         /* by member: dkv_need */
    bool *heard_from;        /* by member: it has said which store of this node it remembers */
    bool *vouches;           /* by member: it remembers this store */
    bool is_known;           /* some peer remembers a store of this node */
    bool replaced;    /* a peer remembers a different store, which this new one has replaced */
    bool replacement; /* durable: `replaced` was true in this or an earlier run on this store, or
                         the store has lost these facts */
    dkv_horizons horizons; /* durable: deletions up to these times may be forgotten, see
                              heal/horizon.h */
    dkv_hlc closed;      /* durable: this node takes no new writes up to this time; not earlier than
                            any horizon */
    uint64_t map_digest; /* digest of the map */
    uint64_t changes;    /* number of changes so far to what must be durable */
    uint64_t own_loss; /* `changes` when this run accepted a declaration that this store is lost */
    uint64_t moves;    /* number of changes to `positions`, which may become durable later */
} dkv_trust;

/* Restores what an earlier run on this store remembered from `facts` (empty for a new store).
 * `placement` must outlive the trust. Errors: PROTOCOL if the facts cannot be read; EPOCH if they
 * belong to another map; NO_MEMORY. */
int dkv_trust_init(dkv_trust *trust, const dkv_placement *placement, uint64_t store_id,
                   dkv_slice facts);

/* Continues with another map of the same cluster. Ranges that this node did not hold before are
 * lost, until they have been compared with all their former replicas. So are ranges that it gets
 * back, if it has missed a map: it may have missed writes too. If it returns NO_MEMORY,
 * nothing has changed. */
int dkv_trust_adopt(dkv_trust *trust, const dkv_placement *placement);

/* Processes what `peer` said in a HELLO or HELLO_REPLY. This does not make the peer vouch for this
 * store: what it remembers may not be durable yet, except in a HELLO_REPLY (see
 * dkv_trust_peer_remembers). If the peer reports a new declaration that this very store is lost,
 * lost_ms of this node changes and all shares are lost; the caller must then start their
 * comparison. */
void dkv_trust_handle_hello(dkv_trust *trust, uint16_t peer, const dkv_hello *hello);

/* `peer` has reported this position of its store, after it has heard what this node remembers. */
void dkv_trust_note_position(dkv_trust *trust, uint16_t peer, dkv_position position);

/* `peer` cannot be reached: this store need not wait for what it remembers (rule 10). */
void dkv_trust_give_up(dkv_trust *trust, uint16_t peer);

/* `peer` has said which store of this node it durably remembers (0: none). */
void dkv_trust_peer_remembers(dkv_trust *trust, uint16_t peer, uint64_t store_id);

/* True if this new store needs to know which store `peer` remembers, and has not heard it yet. */
bool dkv_trust_awaits(const dkv_trust *trust, uint16_t peer);

/* True while some share is neither vouched for nor lost. */
bool dkv_trust_is_new(const dkv_trust *trust);

/* True if a peer would notice that this store was replaced. */
bool dkv_trust_is_known(const dkv_trust *trust);

/* True if the store is in sync on all its shares. */
bool dkv_trust_in_sync(const dkv_trust *trust);

/* True if the store proves absence in all shares that have no replica on these members. */
bool dkv_trust_in_sync_without(const dkv_trust *trust, const uint32_t *members, uint32_t n);

/* True if the store is in sync on all the shares that it joins. If the number of copies goes down,
 * the same for those that it keeps: reads may soon have no other replica. */
bool dkv_trust_is_filled(const dkv_trust *trust);

/* True if the store is in sync at `token`: if it has no record there, no such record exists. */
bool dkv_trust_proves_absence(const dkv_trust *trust, uint64_t token);

/* The operator declares that the remembered store of `peer`, another member, is gone for good.
 * Returns the number of shares that no longer need a comparison with it, or its vouching. */
uint32_t dkv_trust_declare_lost(dkv_trust *trust, uint16_t peer, uint64_t wall_ms);

/* The store may have lost confirmed records anywhere. */
void dkv_trust_mark_all_lost(dkv_trust *trust);

/* The store has been used before, but the facts that it kept are lost. */
void dkv_trust_facts_lost(dkv_trust *trust);

/* The store has lost a record that it had confirmed at `token`. */
void dkv_trust_mark_lost(dkv_trust *trust, uint64_t token);

/* True if `share` cannot be in sync before it was compared with the replica at `place`, or this one
 * has vouched for a new store. A new replica ignores other new ones: it gets everything from the
 * former ones. But if one of those is lost, another new replica may have the only copy. */
bool dkv_trust_needs(const dkv_trust *trust, uint32_t share, unsigned place);

/* True if `share` may become in sync now that it has been compared with the replicas at the places
 * in the mask `compared`. */
bool dkv_trust_can_regain(const dkv_trust *trust, uint32_t share, unsigned compared);

/* The share is in sync from now on. */
void dkv_trust_regained(dkv_trust *trust, uint32_t share);

/* A member knows that the horizon of the tokens [first, last] is not earlier than `time`. NO_MEMORY
 * changes nothing: later messages say it again. */
int dkv_trust_learn_horizon(dkv_trust *trust, uint64_t first, uint64_t last, dkv_hlc time);
int dkv_trust_learn_horizons(dkv_trust *trust, const dkv_horizons *told);

/* The marks of all members, for a message. Borrows. */
dkv_left dkv_trust_left(const dkv_trust *trust);

/* The horizon may pass `member` up to `mark` (rule 12). If that is news about this node, all shares
 * are lost; the caller must then start their comparison. */
void dkv_trust_learn_mark(dkv_trust *trust, uint16_t member, dkv_hlc mark);

/* The same for the marks of a node with the same map. */
void dkv_trust_learn_left(dkv_trust *trust, dkv_left told);

/* Whether `member` was left behind, and has not been back since, as far as this node knows. */
static inline bool dkv_trust_is_left(const dkv_trust *trust, uint16_t member) {
    dkv_hlc mark = trust->left[member];
    return mark && !(mark & DKV_LEFT_HEARD) && mark >= trust->horizons.least;
}

/* The store was compared with all other replicas, also with those that were declared lost. */
void dkv_trust_compared_all(dkv_trust *trust);

/* Adds the horizons of the shares on which the store is in sync. There it can forget deletions.
 * NO_MEMORY. */
int dkv_trust_add_sure_horizons(const dkv_trust *trust, dkv_horizons *out);

/* Appends the facts to `out`; the caller stores them durably. NO_MEMORY. */
int dkv_trust_encode(const dkv_trust *trust, dkv_buf *out);

/* Accepts NULL. */
void dkv_trust_free(dkv_trust *trust);

#endif
