/* Checks that a simulated world keeps dkv's promises. The check uses only the clients' requests and
 * replies, the messages between nodes, and the contents of the disks; it does not trust a node's
 * own view. Only faults that the world injected excuse a loss, and a flipped bit excuses only the
 * loss of the record that it hit. The check computes itself when a key may expire, and whether a
 * write has replaced a value. It uses three things that nodes choose, and has a rule for each: the
 * ends of keys (WRONG_END), the versions of tombstones (FALSE_DELETION), and the horizons
 * (EARLY_HORIZON). campaign/checks/excuses.h counts the larger parts that were not checked.
 *
 * Each write must have a different value, and `dkv_check_on_message` must see every message. */
#ifndef DKV_CAMPAIGN_CHECK_H
#define DKV_CAMPAIGN_CHECK_H

#include "campaign/checks/excuses.h"
#include "sim/world.h"

/* X(NAME, "sentence"): the name says what went wrong, the sentence what should hold.
 * ARCHITECTURE.md defines the promises P1 to P10; these rules check them:
 *   P1  TOO_FEW_REPLICAS, LOST_WRITE, FALSE_DELETION
 *   P2  FALSE_NOT_FOUND, UNAVAILABLE, STAYS_FULL, SERVES_OLD
 *   P3  FALSE_IN_SYNC, FALSE_NOT_FOUND, JOINS_EARLY
 *   P4  FALSE_NOT_APPLIED, WRONG_ANSWERS, INVENTED_VALUE, REPEATED_WRITE
 *   P5  NOT_CONVERGED, UNREADABLE_RECORD
 *   --  WRONG_LIST, WRONG_END, GOES_BACK, STAYS_BEHIND, NOT_SERIAL, STAYS_LOCKED, FALSE_CONFLICT
 *   --  DELIVERED_TWICE, LOST_JOB, HALF_DONE, NOT_WOKEN, TORN_TREE, KEEPS_PAGES
 *   --  NEEDLESS_UNKNOWN, NEEDLESS_ERROR, WRONG_SNAPSHOT, KEEPS_SNAPSHOT, WRONG_BACKUP, TWIN_SERVES
 *   P6  WRITE_ORDER, LATE_WRITE, STALE_READ, READ_ORDER, REUSED_VERSION
 *   P7  STALE_READ, READ_ORDER, LOST_WRITE, EARLY_HORIZON
 *   P8  LOST_WRITE, FALSE_ALARM, UNREADABLE_RECORD
 *   --  HELD_UP, FALSE_DOWN, NOT_LINEAR, ABOVE_LEVEL, WRONG_LEVEL, NOTICED_RESTART, WRONG_TEAM
 *
 * A write is *confirmed* if its outcome is APPLIED. A node has *confirmed* a write if a reply
 * names it among the nodes that hold the record. Damage (a new disk, a lost file, a record hit by
 * a flipped bit) excuses a node from what it confirmed before, see dkv_world_lost_at.
 * FALSE_NOT_FOUND and STALE_READ still hold while one of the nodes that confirmed the write is
 * undamaged, with two exceptions: a read at level one may return an older value, and silent damage
 * excuses everything (dkv_world_lost_silently_at). If the levels do not overlap, FALSE_NOT_FOUND
 * holds for answers that name no replica as unreachable. */
#define DKV_RULE_MAP(X)                                                                            \
    X(LOST_WRITE,                                                                                  \
      "a node holds each write that it confirmed, or a newer one, unless its disk was damaged")    \
    X(FALSE_IN_SYNC,                                                                               \
      "a node that lacks a write that it confirmed does not report that it is in sync")            \
    X(TOO_FEW_REPLICAS,                                                                            \
      "an applied write was confirmed by as many replicas as its level requires")                  \
    X(INVENTED_VALUE, "every value that is read, sent or stored was written by a client")          \
    X(FALSE_DELETION, "a tombstone replaces a confirmed put only after a delete or an expiry")     \
    X(EARLY_HORIZON, "the horizon passes a record only when all replicas have got it")             \
    X(FALSE_NOT_APPLIED, "a write reported as not applied never appears anywhere")                 \
    X(FALSE_NOT_FOUND,                                                                             \
      "a key with a confirmed put and no later delete is never reported as not found")             \
    X(STALE_READ, "a read is not older than a write confirmed before it, if their levels overlap") \
    X(REUSED_VERSION, "a version belongs to one write only")                                       \
    X(WRITE_ORDER, "a write is newer than earlier confirmed writes, if their levels overlap")      \
    X(WRONG_ANSWERS, "a running node answers each request exactly once, by its deadline")          \
    X(FALSE_ALARM, "no node stops, and no data is reported as damaged, without a disk fault")      \
    X(UNAVAILABLE, "after all faults have ended, reads and writes at level all succeed")           \
    X(HELD_UP, "one bad link, or one dead or slow replica, does not hold up the others' writes")   \
    X(FALSE_DOWN, "no node considers a peer dead that runs and can be reached")                    \
    X(STAYS_FULL, "deleting keys frees a full disk, and a node with a full disk can restart")      \
    X(WRONG_EVICTION, "nodes evict only old keys of caches, and only when they need room")         \
    X(OVERFULL, "a cache stays near its budget, and leaves room for other databases")              \
    X(REFUSES_HALFWAY,                                                                             \
      "a node with a full index refuses only new keys, and before anything is written")            \
    X(READ_ORDER, "a quorum read is not older than an earlier quorum read")                        \
    X(LATE_WRITE, "a write that its client gave up does not replace writes that begin later")      \
    X(REPEATED_WRITE, "a write takes effect only once")                                            \
    X(NOT_CONVERGED, "after all faults have ended, all replicas of a key become identical")        \
    X(WRONG_LIST, "a list of keys contains every key of its part of the ring exactly once")        \
    X(UNREADABLE_RECORD, "after scrubbing and healing, every record in an index is readable")      \
    X(NOT_LINEAR,                                                                                  \
      "the operations on a key with conditional writes have an order that explains them")          \
    X(NOT_SERIAL,                                                                                  \
      "transactions and the other operations on their keys have an order that explains them")      \
    X(FALSE_CONFLICT, "without faults, a WATCH fails only after a write or a lock of its key")     \
    X(STAYS_LOCKED, "after all faults have ended, no lock stays, and all decisions have an end")   \
    X(DELIVERED_TWICE, "at most one pop gets a job")                                               \
    X(LOST_JOB, "a job reaches a consumer, unless a pop is unknown or its connection fails")       \
    X(HALF_DONE, "a MULTI or a script is atomic, so a job has its body until it is finished")      \
    X(NOT_WOKEN, "after all faults have ended, no consumer sleeps on next to a job")               \
    X(WRONG_EVENTS, "a subscriber gets each event that is meant for it once, or is closed")        \
    X(TORN_TREE, "a replica has all pages of each root that it stores, and a read gets these")     \
    X(KEEPS_PAGES, "after all faults have ended, all dead pages are freed")                        \
    X(JOINS_EARLY,                                                                                 \
      "a new replica is complete only when it has what each former replica had confirmed")         \
    X(TWO_MAPS, "nodes with the same epoch have the same cluster map")                             \
    X(TWIN_SERVES, "only the process at the address of a member acts as that member")              \
    X(WRONG_TEAM, "a team shares its tokens, and is spread over the zones if there are enough")    \
    X(SERVES_OLD, "a node that was away serves no old value, and says when it has caught up")      \
    X(ABOVE_LEVEL, "no node receives or stores anything that its release does not support")        \
    X(WRONG_LEVEL, "only `finish` raises the feature level, and ends the chance to go back")       \
    X(NOTICED_RESTART, "with planned restarts as the only fault, no request fails")                \
    X(WRONG_END, "a key can be read until its end, not afterwards, and all copies have this end")  \
    X(WRONG_EXPIRED, "`expired` comes once, soon after the end of a key, or there is a gap")       \
    X(GOES_BACK, "a watcher gets only states that are later than those that it has seen")          \
    X(STAYS_BEHIND, "after all faults have ended, a watcher soon has the latest state")            \
    X(STALE_CACHE, "a client that caches a key gets a notice soon after a change, and then rests") \
    X(NEEDLESS_UNKNOWN, "an update or a transaction is unknown only in the cases of the manual")   \
    X(NEEDLESS_ERROR, "with one fault at a time, no command of a healthy node's client fails")     \
    X(NEEDLESS_WORK, "a healthy cluster spends no needless repair, forward or round")              \
    X(WRONG_SNAPSHOT, "a snapshot has the state of one moment, for as long as it is renewed")      \
    X(KEEPS_SNAPSHOT, "a snapshot ends with a new map, and when nobody renews it")                 \
    X(WRONG_BACKUP, "each moment of a backup equals its snapshot, and a healed cluster has one")   \
    X(KEEPS_DELETED, "after all faults have ended, all deletions are forgotten")

typedef enum dkv_rule {
#define DKV_RULE_ENUM(name, sentence) DKV_RULE_##name,
    DKV_RULE_MAP(DKV_RULE_ENUM)
#undef DKV_RULE_ENUM
} dkv_rule;

const char *dkv_rule_name(dkv_rule rule);
const char *dkv_rule_sentence(dkv_rule rule);

#define DKV_CHECK_NO_OP UINT64_MAX

typedef struct dkv_violation {
    dkv_rule rule;
    uint64_t ops[2]; /* the operations involved; DKV_CHECK_NO_OP: none */
    char text[512];  /* description of the violation */
} dkv_violation;

/* Fills in *out. Always returns false. */
bool dkv_check_fail(dkv_violation *out, dkv_rule rule, uint64_t op, uint64_t other,
                    const char *format, ...) __attribute__((format(printf, 5, 6)));

typedef struct dkv_check dkv_check;

/* What the check may assume about the faults of the world. */
typedef struct dkv_check_options {
    /* No fault keeps nodes from knowing each other's clocks. So keys must end in time although one
     * clock is wrong. Otherwise this is checked only if all clocks agreed. */
    bool clocks_known;
    /* Nothing fails or is slow. So a key without ordinary writes gets a new version only when it
     * is written, or when the rounds of two nodes collide (collisions.c). */
    bool is_calm;
    const dkv_world *world; /* tells when a message is sent */
} dkv_check_options;

/* *out is owned by the caller. NO_MEMORY. */
int dkv_check_new(const dkv_check_options *options, dkv_check **out);

/* Accepts NULL. */
void dkv_check_del(dkv_check *check);

/* For dkv_sim_observer.message, with the check as its user. */
void dkv_check_on_message(void *check, uint16_t from, uint16_t to, const dkv_message *message);

/* The same for dkv_sim_observer.taken. */
void dkv_check_on_record(void *check, const dkv_record *record);

/* How many updates and transactions nodes have forwarded, and the way of the latest one. */
typedef struct dkv_forwards {
    uint64_t n;
    uint16_t from, to;
} dkv_forwards;

dkv_forwards dkv_check_forwards(const dkv_check *check);

/* The following functions return false and fill in *out at the first violation. All calls must use
 * the same world. */

/* Checks LOST_WRITE, FALSE_IN_SYNC, JOINS_EARLY and EARLY_HORIZON for the index of every running
 * node. */
bool dkv_check_running(dkv_check *check, dkv_world *world, dkv_violation *out);

/* Checks FALSE_DOWN for every running node, if only processes have faults, not the network or the
 * disks. A node may be wrong if it is as far behind with its events as member/peers.h says.
 * `silence_ms` belongs to the nodes' timing. */
bool dkv_check_reach(dkv_check *check, const dkv_world *world, uint32_t silence_ms,
                     dkv_violation *out);

/* Whether the put with this version had ended by now, according to its record. */
bool dkv_check_has_ended(const dkv_check *check, const dkv_world *world, dkv_version version);

/* Whether a node has had a wrong clock, and could not find that out. */
bool dkv_check_was_misled(const dkv_check *check);

/* Checks TWO_MAPS. */
bool dkv_check_maps(dkv_check *check, const dkv_world *world, dkv_violation *out);

/* Whether lost disks have stopped a change of the cluster for good, or undone it. Call it once,
 * after all faults have ended. `must_upgrade`: an upgrade has to be finished, by a change too. */
bool dkv_check_is_change_stuck(dkv_check *check, const dkv_world *world, bool must_upgrade);

/* Checks LOST_WRITE, INVENTED_VALUE, FALSE_DELETION, FALSE_NOT_APPLIED and REUSED_VERSION for the
 * disk of a stopped node. Opens the store, as a start of the process would. */
bool dkv_check_disk(dkv_check *check, dkv_world *world, uint16_t node, dkv_violation *out);

/* Checks UNREADABLE_RECORD, INVENTED_VALUE, FALSE_DELETION, FALSE_NOT_APPLIED and REUSED_VERSION
 * for every record of every running node, read from its disk. Together with NOT_CONVERGED this
 * shows that replicas are identical byte by byte. Afterwards LOST_WRITE treats every durable record
 * found here as newly confirmed. */
bool dkv_check_whole(dkv_check *check, dkv_world *world, dkv_violation *out);

/* Checks NOT_CONVERGED. */
bool dkv_check_converged(const dkv_check *check, dkv_world *world, dkv_violation *out);

/* Checks the rules for the history of operations. All requests must have been answered. */
bool dkv_check_history(dkv_check *check, dkv_world *world, dkv_violation *out);

/* What the calls so far have excused. A key counts once, however many calls have excused it. */
dkv_excuses dkv_check_excuses(const dkv_check *check);

#endif
