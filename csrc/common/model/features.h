/* Feature levels, which let the nodes of a cluster run different releases.
 *
 * Each build reads all levels up to its highest one. It writes and sends only what the level of the
 * cluster allows, so an operator can replace the programs one by one, and put the former ones back.
 * node/upgrade.c raises the level; node/features.c has the rules of one node.
 *
 *   level   release   adds
 *   1       0.1.0     everything that is not listed below
 *   2       0.2.0     the messages UPGRADE and UPGRADE_REPLY; ClusterMap.feature_level; META 4;
 *                     the message MISSED
 *                     FetchReply.is_behind; Message.speed
 *                     key lists in catalogs (store/key_list.h)
 *                     LEASE, REVOKE and their replies; Fetch.is_first; FetchReply.is_final
 *                     maps that declare a member lost while a change runs (dkv_map_lose)
 *                     LEAVING, RETURNED and their replies; Error.restarting
 *                     (coordinator/request/restart.h) records with a type; requests with commands
 *                     (value/request.h) records, requests and FETCH with a database other than 0
 *                     waiting reads (model/wait.h); the messages WATCH and CHANGED
 *                     BROADCAST and its reply (pubsub/broadcast.h)
 *   3       0.3.0     META 5; answers with the publications of scripts
 *                     pages (store/pages.h), the messages about them, and their fields in APPLY
 *                     roots of collections (model/tree.h), and locks with roots
 *                     streams (value/stream.h); answers of the kind BY_KEY
 *                     the commands with level 3 in value/table.c
 *                     CommandReply.missing and Error.reason in replies to peers
 *                     homes (coordinator/request/meeting.h); tickets, Message.terms, TRACE, NOTICE
 *                     and their replies (coordinator/outcome/doubt.h); offers
 *                     (coordinator/round/offer.h) transactions with more keys
 *                     (model/transaction.h); STAGE, and decisions with staged states
 *                     (coordinator/edit/steps.h) questions to all nodes: Broadcast.kind
 *                     (model/publication.h) CUT and its reply; copies of receipts
 *                     (snapshot/snapshot.h)
 *   4       0.4.0     META 6
 *                     a change keeps its voters when it turns around (dkv_map_is_voter)
 *                     full stores: `use`, `paid`, `hands_over`, `first_use` (model/use.h)
 *                     FetchReply.is_final from an only replica that has lost data
 *                     heavy requests (model/weight.h): Forward.is_light, the reasons TOO_LARGE and
 *                     HELD, their steps, locks and decisions (coordinator/edit/steps.h)
 *                     Forward.is_group; parked pops (coordinator/round/parking.h): `may_park`,
 *                     `parked_us`, Cancel.is_pop
 *                     notifications (replica/notifier.h): `notifies`, `was_expired`, their answers,
 *                     batches and gaps
 *                     the cluster's keys (model/settings.h); functions (value/functions.h)
 *                     patterns of SORT, WITHSCORE of ZRANK, and COUNT in all scans (value/)
 *                     keys above DKV_SHORT_KEY_MAX, in messages, records and key lists
 *                     long leaves and strings (value/long.h); publications in parts
 *                     FOLLOW and REPORTS (watch/feed.h); Forward.wants_end, Message.told_end
 *                     ordinary writes that await all replicas: Forward.awaits_all, Message.missing
 *   5       0.5.0     META 7
 *                     the questions of backups (model/backup.h)
 *                     hashes with fields that expire (value/fields.h), and their notifications
 *                     DKV_USE_READ as `first_use`; DKV_PRESSURE_SHORT (model/caches.h)
 *                     DKV_PRESSURE_GIVES_WAY
 *                     TOUCH and Forward.no_touch (replica/touches.h); the policies of caches
 *                     Ping.is_slow (member/suspicion.c); tickets with a short fence
 *                     long strings in chunks (value/chunks.h); SET with IFEQ or IFNE; XREAD with +
 *                     the times at which consumers were active (value/stream.h)
 *                     clients' marked tickets (model/ticket.h)
 *                     the message BUNDLE (coordinator/round/bundle.h)
 *                     fresh gets and brief waits (coordinator/lease/leases.h): Fetch.is_fresh,
 *                     `awaits_briefly` and `is_ordered` in Forward
 *                     DKV_TRACED_STORED (coordinator/outcome/hidden.h); notifications with stamps
 *                     Terms.is_ordered and Fetch.needs_no_vote (coordinator/outcome/poll.h)
 *                     `publishes` in Forward (pubsub/outbox.h); stamps (model/publication.h)
 *                     scripts: forwarded by hash (replica/sources.h), SCAN (value/listings.h),
 *                     numbers as in Redis 7.4; stamps of libraries (value/functions.h)
 *                     `number`, `passed`, `turns` and `former_publisher` in Broadcast; the
 *                     publisher in META
 *                     `wants_names`, `stem` and `names` in Feed; longer patterns in questions
 *                     locks above DKV_UNFINISHED_FORMER
 *                     `last_write` in Terms and FetchReply (coordinator/round/unchanged.h)
 *   6       0.6.0     META 8
 *                     DUMP and RESTORE (value/payload.c); the notification `restore`
 *                     the roll call (plain/cut_off.c); the question of value/audience.h
 *                     Broadcast.kind BARRIER (node/barrier.h); footprints (model/footprint.h)
 *                     FOUND always has the end of an expired value (transaction/one_time.c)
 *                     DKV.PURGE (coordinator/cleanup/expirer.h); DKV.VOID (value/void.h)
 *                     maps with teams, whose replicas take turns as owners (ring/teams.h)
 *                     stems (transaction/meeting_key.c); `may_bundle` and `goes_near` in steps
 *                     Pong.busy_ms (member/busy.h); READ_TIMES and its reply (node/read_times.h)
 *                     pledges (heal/pledge.h); a cancelled change goes straight to ENDS
 *   7       0.7.0     META 9
 *                     polls during membership changes (coordinator/outcome/panel.h)
 *                     members that are left behind (node/absence.h): Hello.left, Closing.left and
 *                     `stance`, Closing.missing in questions, format 2 of the facts
 *                     the question of CLIENT LIST (redis/commands/clients.c)
 *                     settled records, and queries under leases (coordinator/lease/leases.h)
 *
 * The level of a released version is closed: only the highest level can grow, until its release.
 *
 * A new message or record type belongs to a level. So does every new field between nodes, except in
 * the handshake: a node closes a link on which it gets an unknown one. A node produces it only if
 * dkv_node_feature_level allows that, when all stores have promised the level. A replica takes
 * every record that its build knows, because the level of a new cluster can fall (rule 5 in
 * node/features.c). A new kind of request sets dkv_request.local.feature_level. A command or a type
 * has its level in its row (value/table.c, value/types.c). */
#ifndef DKV_MODEL_FEATURES_H
#define DKV_MODEL_FEATURES_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_FEATURE_LEVEL_MAX 7u /* the highest one of this build */

/* What the levels add. The value of each is its level. */
typedef enum dkv_feature {
    DKV_FEATURE_CATCHING_UP = 2, /* MISSED, FetchReply.is_behind */
    DKV_FEATURE_SPEED = 2,
    DKV_FEATURE_KEY_LISTS = 2,
    DKV_FEATURE_LEASES = 2,
    DKV_FEATURE_LOSS_IN_CHANGE = 2,
    DKV_FEATURE_INQUIRIES = 2,
    DKV_FEATURE_RELAYS = 2, /* for writes whose version no client has chosen */
    DKV_FEATURE_TYPES = 2,
    DKV_FEATURE_COMMANDS = 2,
    DKV_FEATURE_TRANSACTIONS = 2,
    DKV_FEATURE_DATABASES = 2,
    DKV_FEATURE_WAITS = 2,
    DKV_FEATURE_BROADCASTS = 2,
    DKV_FEATURE_REASONS = 3,
    DKV_FEATURE_OWN_WRITES = 3, /* CommandReply.missing */
    DKV_FEATURE_HOMES = 3,
    DKV_FEATURE_TICKETS = 3,
    DKV_FEATURE_OFFERS = 3,
    DKV_FEATURE_SCRIPTS_PUBLISH = 3, /* answers with publications */
    DKV_FEATURE_MANY_KEYS = 3,       /* in a transaction; decisions with staged states */
    DKV_FEATURE_PAGES = 3,
    DKV_FEATURE_SNAPSHOTS = 3,
    DKV_FEATURE_QUESTIONS = 3,
    DKV_FEATURE_SAME_VOTERS = 4,
    DKV_FEATURE_USES = 4,
    DKV_FEATURE_ONLY_COPY = 4,
    DKV_FEATURE_HEAVY = 4,
    DKV_FEATURE_GROUPS = 4,
    DKV_FEATURE_SETTINGS = 4,
    DKV_FEATURE_FUNCTIONS = 4,
    DKV_FEATURE_PARKING = 4,
    DKV_FEATURE_NOTIFICATIONS = 4,
    DKV_FEATURE_SORT_PATTERNS = 4,
    DKV_FEATURE_RANK_SCORES = 4,
    DKV_FEATURE_SHORT_SCANS = 4,
    DKV_FEATURE_LONG_KEYS = 4,
    DKV_FEATURE_TRACKING = 4,
    DKV_FEATURE_LONG_VALUES = 4,
    DKV_FEATURE_AWAITED_PUTS = 4,
    DKV_FEATURE_READ_USE = 5,
    DKV_FEATURE_SPARE_NODES = 5,
    DKV_FEATURE_GIVING_WAY = 5,
    DKV_FEATURE_LRU = 5, /* and volatile caches */
    DKV_FEATURE_BACKUPS = 5,
    DKV_FEATURE_FIELD_ENDS = 5,
    DKV_FEATURE_COMMIT_ORDER = 5,
    DKV_FEATURE_SCRIPT_HASHES = 5,
    DKV_FEATURE_SCRIPTS_7_4 = 5,
    DKV_FEATURE_LOAD_STAMPS = 5,
    DKV_FEATURE_SUSPICION = 5,
    DKV_FEATURE_BUNDLES = 5,
    DKV_FEATURE_FRESH_READS = 5,
    DKV_FEATURE_TRACED_SETS = 5,
    DKV_FEATURE_CHUNKS = 5,
    DKV_FEATURE_CONDITIONS = 5, /* IFEQ and IFNE of SET */
    DKV_FEATURE_LAST_ENTRY = 5, /* the id + of XREAD */
    DKV_FEATURE_REDIS_7_2 = 5,  /* its rules for consumers and XSETID */
    DKV_FEATURE_MARKED_TICKETS = 5,
    DKV_FEATURE_STAMPS = 5, /* of notifications */
    DKV_FEATURE_NUMBERED_MESSAGES = 5,
    DKV_FEATURE_NAMES = 5,         /* in feeds */
    DKV_FEATURE_LONG_PATTERNS = 5, /* in questions of PUBSUB */
    DKV_FEATURE_WIDE_LOCKS = 5,
    DKV_FEATURE_LAST_WRITES = 5,
    DKV_FEATURE_ROLL_CALLS = 6,
    DKV_FEATURE_ONE_TIME = 6, /* for all keys of a transaction */
    DKV_FEATURE_VOID_RECEIPTS = 6,
    DKV_FEATURE_BARRIERS = 6,
    DKV_FEATURE_LISTENERS = 6, /* PUBLISH in scripts counts them */
    DKV_FEATURE_TEAMS = 6,
    DKV_FEATURE_STEMS = 6,       /* as meeting keys */
    DKV_FEATURE_GUEST_STEPS = 6, /* forwarded steps in bundles */
    DKV_FEATURE_FAREWELLS = 6,   /* of nodes that leave the cluster */
    DKV_FEATURE_MOVED_USES = 6,
    DKV_FEATURE_PANELS = 7,
    DKV_FEATURE_ABSENCES = 7,
    DKV_FEATURE_CLIENT_LISTS = 7,
    DKV_FEATURE_SETTLED_READS = 7,
} dkv_feature;

/* Whether a cluster, a store or a build with this level has the feature. */
static inline bool dkv_has(unsigned level, dkv_feature feature) {
    return level >= (unsigned)feature;
}

/* What a store remembers about feature levels. 1 <= level <= used <= promised. */
typedef struct dkv_features {
    uint8_t level;    /* of the cluster, as far as the node knows */
    uint8_t used;     /* the store may contain data of this level */
    uint8_t promised; /* only a build that supports this level opens the store */
    bool founds;      /* the store is new, and so are all others that it has met: the cluster may
                         begin at the promised level */
} dkv_features;

/* What a node says in its handshake. A release that says nothing supports and has level 1. */
typedef struct dkv_told_features {
    uint32_t highest; /* that its build supports */
    uint32_t level;   /* as in dkv_features, like `founds` */
    bool founds;
    uint32_t founds_at; /* the promise of a founding store that an earlier release has made; 0: it
                           has promised `highest`, or does not found */
} dkv_told_features;

#endif
