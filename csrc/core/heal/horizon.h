/* The horizon: how deletions are forgotten for good, so that no deleted key returns.
 *
 * The record of a deletion (a tombstone) protects the key from older records of it, which may still
 * be somewhere. When there are none any more, it can be forgotten. The *horizon* is the time up to
 * which this is so: all replicas had the same records up to then. It only grows. The nodes agree on
 * it in three steps (node/horizon.c):
 *
 * 1. Each node *closes* a time some minutes ago: from now on it takes no new write with a version
 *    up to that time. This is durable.
 * 2. Then each node compares all its records with all other replicas, while it is in sync.
 * 3. When all members have done so, this time is the horizon of all keys. If a member stays away,
 *    the horizon moves only for keys that have no replica there. So different ranges of tokens can
 *    have different horizons (model/horizons.h).
 *
 * Why this is right: a write up to this time was taken by some replica before that replica closed
 * the time. So the comparison, which came later, has brought it to all others. "All were identical
 * up to this time" stays true for ever, also when the keys move to other nodes. So a node may use
 * the horizon as soon as it hears of it from anybody, and needs no second phase. The rule does not
 * depend on clocks. The time lies some minutes back because closing it makes writes in flight with
 * earlier versions fail.
 *
 * A record is *old* if its version is not later than the horizon of its key. Rules:
 *
 * 1. A node that is in sync and does not have the key of an old record has forgotten its deletion.
 *    If another node sends the record to repair it, the answer is FORGOTTEN. The sender replaces
 *    the record by a tombstone if it is not in sync itself: for example, its disk was restored from
 *    an old copy, or it was a replica of the key long ago.
 * 2. But the receiver takes the record if the sender is in sync too. One of the two is wrong
 *    without knowing it, for example because its disk has lost a record silently. If in doubt, the
 *    record stays.
 * 3. A node that is not in sync may have lost the record itself, so it takes the record from
 *    anybody. If the sender is not in sync either, the receiver compares the share with all
 *    replicas again before it is in sync. One of them may answer FORGOTTEN. If none can, because
 *    all have lost something, the record stays.
 * 4. Reads and conditional writes do not believe an old record of a replica that is not in sync, if
 *    another one is.
 * 5. A new write gets a version later than the closed time, whatever the clock of its coordinator
 *    shows. If the client has chosen an earlier one, it must send the write again without it. If a
 *    copy from a backup is old and its key was forgotten, it becomes a new write.
 * 6. A tombstone at one replica, and nothing at another, is no difference if the tombstone is old.
 *    Nodes forget at different moments.
 * 7. A node forgets tombstones only in the shares on which it is in sync.
 * 8. An old value that had expired by the horizon is forgotten, too: each store removes it at some
 *    time. If another node still has it, the answer is FORGOTTEN, even if both are in sync, and
 *    that node replaces the value by a tombstone.
 * 9. Whenever two nodes compare their records, the answer states the horizon. Suppose a node with
 *    an empty disk compares with one that has forgotten a deletion. It gets no tombstone. If it
 *    did not hear of the horizon either, it would take the deleted value from a third node.
 *
 * A member that cannot be reached stops the horizon of its keys, so it finds all their tombstones
 * when it is back. There is no grace period that could be too short. The horizon goes on when the
 * node is back, with the old disk or a new one, when it was removed from the cluster, or when the
 * others leave it behind (node/absence.h). Then it is not in sync when it returns, so rules 1 and 4
 * apply to its records.
 *
 * While keys move to other nodes, no time is closed. New replicas fill from all former ones, and
 * are not in sync until then. */
#ifndef DKV_HEAL_HORIZON_H
#define DKV_HEAL_HORIZON_H

#include "replica/state.h"

/* What to do with a record that another node has sent to repair this one. */
typedef enum dkv_verdict {
    DKV_TAKE,      /* apply it; the newest version wins */
    DKV_TAKE_ALSO, /* apply it, and compare the share with all replicas again (rule 3) */
    DKV_FORGET,    /* its key was deleted, and the deletion forgotten (rule 1) */
    DKV_ASK_LATER, /* this node has just started, and will soon know whether it is in sync */
    DKV_NEEDLESS,  /* a deletion that this node has forgotten */
} dkv_verdict;

/* `late`: whether the sender is in sync. If it has not heard of a horizon that all members know, it
 * counts as unsure. */
dkv_verdict dkv_horizon_judge(const dkv_replica *replica, dkv_key_hash hash,
                              const dkv_record *record, dkv_late late);

/* The same for the own store, which applies the record if it needs it. Like dkv_store_apply, but
 * an event follows only if dkv_verdict_takes(*verdict). */
int dkv_horizon_apply(dkv_replica *replica, const dkv_record *record, dkv_late late,
                      uint64_t cookie, dkv_verdict *verdict, dkv_store_applied *out);

static inline bool dkv_verdict_takes(dkv_verdict verdict) {
    return verdict == DKV_TAKE || verdict == DKV_TAKE_ALSO;
}

static inline dkv_hlc dkv_horizon_at(const dkv_replica *replica, uint64_t token) {
    return dkv_horizons_at(&replica->options.trust->horizons, token);
}

static inline bool dkv_horizon_is_old(const dkv_replica *replica, uint64_t token,
                                      dkv_version version) {
    return version.hlc <= dkv_horizon_at(replica, token);
}

/* Whether this is an old record from a replica that is not in sync (rule 4). That replica may know
 * a later horizon than this node. */
static inline bool dkv_horizon_is_doubtful(const dkv_replica *replica, uint64_t token,
                                           const dkv_fetched *answer) {
    dkv_version version = answer->record.version;
    return !answer->in_sync &&
           (version.hlc <= answer->horizon || dkv_horizon_is_old(replica, token, version));
}

/* Whether a value had expired by the horizon (rule 8). */
static inline bool dkv_horizon_has_ended(const dkv_replica *replica, uint64_t token,
                                         dkv_version version, uint64_t expires_ms) {
    return expires_ms && dkv_end_ms(expires_ms) <= dkv_hlc_ms(dkv_horizon_at(replica, token)) &&
           dkv_horizon_is_old(replica, token, version);
}

/* Whether the difference between this entry and nothing does not count (rule 6). */
static inline bool dkv_horizon_ignores(const dkv_replica *replica, uint64_t token,
                                       dkv_version version, dkv_kind kind) {
    return kind == DKV_KIND_TOMBSTONE && dkv_horizon_is_old(replica, token, version);
}

/* Whether this node may call itself in sync when it shows a record that it has read from disk.
 * During the read it may have erased the record (rule 1), and got in sync. */
bool dkv_horizon_vouches(const dkv_replica *replica, dkv_key_hash hash, const dkv_record *record);

/* What this node says about itself when it repairs another one at this token. As long as no time
 * was ever closed, it says nothing, and nobody needs it. */
dkv_late dkv_horizon_late(const dkv_replica *replica, uint64_t token);

/* Whether a new write with this version comes too late. It does not if the store has the record
 * already, or a newer one. */
bool dkv_horizon_is_closed(const dkv_replica *replica, dkv_key_hash hash, dkv_version version);

/* The version of a copied write whose key was forgotten: the earliest one that is possible, so that
 * it replaces no newer value that this node may have missed. */
dkv_version dkv_horizon_renew(dkv_replica *replica);

/* The tombstone that replaces a forgotten record. All nodes make the same one. */
dkv_record dkv_horizon_tombstone(const dkv_record *forgotten);

#endif
