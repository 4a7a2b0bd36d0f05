/* One row for each field of proto/peer.proto; table.h explains the rows. A field without a row is
 * neither sent nor accepted. `.level` is the feature level that has added the field. A field has
 * none if it is as old as its message, or belongs to the handshake. */
#include "wire/peer_fields.h"

#define IN dkv_position
static const dkv_field position[] = {FIELD(1, FIXED, run), FIELD(2, NUMBER, end), {0}};
#undef IN

#define IN dkv_record
static const dkv_field record[] = {
    FIELD(1, SLICE, key, .max = DKV_KEY_MAX),
    FIELD(2, SLICE, value),
    VERSION(3, version),
    FIELD(4, NUMBER, kind, .max = DKV_KIND_TOMBSTONE),
    FIELD(5, FIXED, expires_ms),
    FIELD(6, NUMBER, type, .level = DKV_FEATURE_TYPES),
    FIELD(7, NUMBER, database, .max = DKV_DATABASE_RESERVED, .level = DKV_FEATURE_DATABASES),
    {0},
};
#undef IN

#define IN dkv_terms
static const dkv_field terms[] = {
    FIELD(1, NUMBER, kind, .max = DKV_TERMS_OFFER),
    FIELD(2, FIXED, previous.hlc),
    FIELD(3, FIXED, previous.origin),
    FIELD(4, SLICE, receipts),
    FIELD(5, SLICE, checks),
    VERSION(10, last_write, .level = DKV_FEATURE_LAST_WRITES),
    FIELD(11, FLAG, is_ordered, .level = DKV_FEATURE_TRACED_SETS),
    {0},
};
#undef IN

#define IN dkv_peer_item

/* The tables below name the members of the whole item. A row that leads to such a table has the
 * member `m`. */
_Static_assert(offsetof(dkv_peer_item, m) == 0, "`m` has the address of the item");

/* ---- the fields of Message beside its body ---- */

const dkv_field dkv_head_fields[] = {
    FIELD(1, FIXED, m.id),
    FIELD(28, NUMBER, m.horizon),
    FIELD(29, NUMBER, m.late, .max = DKV_LATE_CONFIRMED),
    FIELD(30, NUMBER, m.log_end),
    FIELD(33, NUMBER, m.speed, .level = DKV_FEATURE_SPEED),
    FIELD(35, FLAG, m.is_tentative, .level = DKV_FEATURE_RELAYS),
    FIELD(36, PART, m.terms, .fields = terms, .level = DKV_FEATURE_TICKETS),
    FIELD(64, SLICE, m.pages.list, .level = DKV_FEATURE_PAGES),
    FIELD(65, NUMBER, m.pages.proof, .max = DKV_PAGES_ALL, .level = DKV_FEATURE_PAGES),
    FIELD(66, FLAG, m.is_awaited, .level = DKV_FEATURE_PAGES),
    FIELD(67, FLAG, wire.hands_over, .level = DKV_FEATURE_USES),
    FIELD(68, NUMBER, wire.parked_us, .level = DKV_FEATURE_PARKING),
    FIELD(69, NAMES, wire.missing, .level = DKV_FEATURE_AWAITED_PUTS),
    FIELD(72, NUMBER, wire.told_end, .level = DKV_FEATURE_TRACKING),
    FIELD(80, FLAG, wire.was_expired, .level = DKV_FEATURE_NOTIFICATIONS),
    {0},
};

/* ---- bodies ---- */

static const dkv_field horizons[] = {
    ARRAY(1, FIXEDS, wire.ends, wire.n_ends),
    ARRAY(2, NUMBERS, wire.times, wire.n_times),
    {0},
};
static const dkv_field hello[] = {
    FIELD(1, SLICE, m.hello.cluster),
    FIELD(2, SLICE, m.hello.node_id),
    FIELD(3, NUMBER, m.hello.epoch),
    FIELD(4, FIXED, m.hello.map_digest),
    FIELD(5, FIXED, m.hello.store_id),
    FIELD(6, FIXED, m.hello.remembers),
    FIELD(8, FLAG, m.hello.in_sync),
    FIELD(9, NUMBER, m.hello.time.wall_ms),
    FIELD(10, ERR, m.hello.err),
    FIELD(11, ERR, m.hello.write_err),
    FIELD(12, NUMBER, m.hello.replication),
    FIELD(13, NUMBER, m.hello.n_members),
    FIELD(14, NUMBER, m.hello.lost_ms),
    FIELD(15, NUMBER, m.hello.lost_acked_ms),
    FIELD(16, PART, m.hello.position, .fields = position),
    FIELD(17, PART, m.hello.remembered_position, .fields = position),
    FIELD(18, FIXED, m.hello.cluster_id),
    FIELD(19, NUMBER, m.hello.horizons.least),
    CHOICE(20, m, horizons, wire.has_horizons, true),
    FIELD(21, SIGNED, m.hello.time.verdict),
    FIELD(22, NUMBER, m.hello.time.corrected_ms),
    FIELD(23, NUMBER, m.hello.features.highest),
    FIELD(24, NUMBER, m.hello.features.level),
    FIELD(25, FLAG, m.hello.features.founds),
    FIELD(26, FLAG, wire.leaving),
    FIELD(27, FLAG, wire.returns),
    FIELD(28, NUMBER, m.hello.features.founds_at),
    FIELD(29, NUMBER, m.hello.first_use, .max = DKV_USE_READ),
    FIELD(30, SLICE, m.hello.settings),
    ARRAY(40, NUMBERS, m.hello.left.times, m.hello.left.n, .max = DKV_NUMBERS_MAX,
          .level = DKV_FEATURE_ABSENCES),
    {0},
};
static const dkv_field ping[] = {
    FIELD(1, FIXED, m.ping.remembers),
    FIELD(2, FLAG, m.ping.is_slow, .level = DKV_FEATURE_SUSPICION),
    {0},
};
static const dkv_field pong[] = {
    FIELD(1, NUMBER, m.pong.time.wall_ms),
    FIELD(2, ERR, m.pong.write_err),
    FIELD(3, SIGNED, m.pong.time.verdict),
    FIELD(4, NUMBER, m.pong.time.corrected_ms),
    FIELD(5, NUMBER, m.pong.first_use, .max = DKV_USE_READ, .level = DKV_FEATURE_USES),
    FIELD(6, NUMBER, m.pong.pressure, .level = DKV_FEATURE_SETTINGS),
    FIELD(7, NUMBER, m.pong.busy_ms, .level = DKV_FEATURE_STEMS),
    {0},
};
static const dkv_field apply_reply[] = {
    FIELD(1, ERR, m.apply_reply.err),
    FIELD(2, ERR, m.apply_reply.write_err),
    FIELD(3, FLAG, m.apply_reply.not_in_sync),
    FIELD(4, NUMBER, m.apply_reply.held, .max = DKV_PROMISED),
    VERSION(5, m.apply_reply.newer),
    FIELD(6, NUMBER, m.apply_reply.first_use, .max = DKV_USE_READ, .level = DKV_FEATURE_USES),
    FIELD(7, NUMBER, m.apply_reply.pressure, .level = DKV_FEATURE_SETTINGS),
    {0},
};
static const dkv_field fetch[] = {
    FIELD(1, SLICE, m.fetch.key, .max = DKV_KEY_MAX),
    FIELD(2, FIXED, m.fetch.hash.token),
    FIELD(3, FIXED, m.fetch.hash.tag),
    FIELD(4, FLAG, m.fetch.version_only),
    VERSION(5, m.fetch.ballot),
    FIELD(6, NUMBER, m.fetch.database, .max = DKV_DATABASE_RESERVED,
          .level = DKV_FEATURE_DATABASES),
    FIELD(13, FLAG, m.fetch.needs_no_vote, .level = DKV_FEATURE_TRACED_SETS),
    FIELD(14, FLAG, m.fetch.is_fresh, .level = DKV_FEATURE_FRESH_READS),
    FIELD(15, FLAG, m.fetch.is_first, .level = DKV_FEATURE_LEASES),
    {0},
};
static const dkv_field fetch_reply[] = {
    FIELD(1, ERR, m.fetch_reply.err),
    FIELD(2, FLAG, m.fetch_reply.in_sync),
    CHOICE(3, m.fetch_reply.record, record, wire.has_record, true),
    FIELD(4, FLAG, m.fetch_reply.version_only),
    FIELD(5, NUMBER, m.fetch_reply.len_bytes),
    FIELD(6, FLAG, m.fetch_reply.durable),
    FIELD(7, FLAG, m.fetch_reply.serves),
    VERSION(8, m.fetch_reply.promised),
    FIELD(9, NUMBER, m.fetch_reply.horizon),
    FIELD(10, FLAG, m.fetch_reply.is_behind, .level = DKV_FEATURE_CATCHING_UP),
    VERSION(11, m.fetch_reply.last_write, .level = DKV_FEATURE_LAST_WRITES),
    FIELD(15, FLAG, m.fetch_reply.is_final, .level = DKV_FEATURE_LEASES),
    {0},
};
static const dkv_field forward[] = {
    FIELD(1, INNER, wire.inner),
    FIELD(2, FLAG, wire.decides),
    FIELD(3, SLICE, m.forward.peer.grant, .level = DKV_FEATURE_TRANSACTIONS),
    FIELD(4, FLAG, m.forward.peer.is_step, .level = DKV_FEATURE_TRANSACTIONS),
    VERSION(5, wire.ticket, .level = DKV_FEATURE_TICKETS),
    FIELD(6, NUMBER, m.forward.peer.passes, .level = DKV_FEATURE_HOMES),
    FIELD(7, NUMBER, m.forward.peer.avoids, .max = DKV_NUMBERS_MAX, .level = DKV_FEATURE_HOMES),
    FIELD(8, NUMBER, m.forward.peer.use, .max = DKV_USE_DELETE, .level = DKV_FEATURE_USES),
    FIELD(9, NUMBER, m.forward.peer.paid, .max = DKV_PAID_ANY, .level = DKV_FEATURE_USES),
    FIELD(10, FLAG, wire.is_light, .level = DKV_FEATURE_HEAVY),
    FIELD(11, FLAG, m.forward.peer.is_group, .level = DKV_FEATURE_GROUPS),
    FIELD(12, FLAG, m.forward.peer.may_park, .level = DKV_FEATURE_PARKING),
    FIELD(13, FLAG, wire.awaits_all, .level = DKV_FEATURE_AWAITED_PUTS),
    FIELD(14, NUMBER, m.forward.peer.notifies, .level = DKV_FEATURE_NOTIFICATIONS),
    FIELD(20, FLAG, m.forward.peer.wants_end, .level = DKV_FEATURE_TRACKING),
    FIELD(27, FLAG, m.forward.peer.publishes, .level = DKV_FEATURE_COMMIT_ORDER),
    FIELD(41, FLAG, m.forward.peer.awaits_briefly, .level = DKV_FEATURE_FRESH_READS),
    FIELD(42, FLAG, m.forward.peer.is_ordered, .level = DKV_FEATURE_FRESH_READS),
    FIELD(50, FLAG, m.forward.peer.no_touch, .level = DKV_FEATURE_LRU),
    FIELD(60, FLAG, m.forward.peer.has_script_hashes, .level = DKV_FEATURE_SCRIPT_HASHES),
    {0},
};
static const dkv_field sums[] = {
    ARRAY(1, FIXEDS, m.sums.bounds, wire.n_bounds, .max = 2 * DKV_SUMS_RANGES_MAX),
    FIELD(2, NUMBER, m.sums.parts, .max = DKV_SUMS_PARTS_MAX),
    {0},
};
static const dkv_field sums_reply[] = {
    ARRAY(1, NUMBERS, m.sums_reply.counts, m.sums_reply.n,
          .max = DKV_SUMS_RANGES_MAX * DKV_SUMS_PARTS_MAX),
    ARRAY(2, FIXEDS, m.sums_reply.digests, wire.n_digests),
    ARRAY(3, NUMBERS, m.sums_reply.horizons, m.sums_reply.n_ranges, .max = DKV_SUMS_RANGES_MAX),
    {0},
};
static const dkv_field list[] = {
    FIELD(1, FIXED, m.list.from.token),
    FIELD(2, FIXED, m.list.from.tag),
    FIELD(3, FIXED, m.list.last),
    {0},
};
static const dkv_field list_reply[] = {
    FIELD(1, FLAG, m.list_reply.more),
    ARRAY(2, FIXEDS, m.list_reply.tokens, m.list_reply.n, .max = DKV_LIST_MAX),
    ARRAY(3, FIXEDS, m.list_reply.tags, wire.n_tags),
    ARRAY(4, FIXEDS, m.list_reply.hlcs, wire.n_hlcs),
    ARRAY(5, FIXEDS, m.list_reply.origins, wire.n_origins),
    ARRAY(6, NUMBERS, m.list_reply.sizes, wire.n_sizes),
    FIELD(7, FLAG, m.list_reply.serves),
    FIELD(8, NUMBER, m.list_reply.horizon),
    {0},
};
static const dkv_field cancel[] = {
    FIELD(1, FLAG, m.cancel.is_pop, .level = DKV_FEATURE_PARKING),
    {0},
};
static const dkv_field map[] = {FIELD(1, SLICE, m.map), {0}};
static const dkv_field vote[] = {
    FIELD(1, NUMBER, m.vote.epoch),
    FIELD(2, FIXED, m.vote.ballot),
    FIELD(3, FIXED, m.vote.accepted),
    FIELD(4, SLICE, m.vote.map),
    FIELD(5, FLAG, m.vote.granted),
    FIELD(6, FLAG, m.vote.forgot),
    {0},
};
static const dkv_field progress[] = {
    FIELD(1, NUMBER, m.move.epoch),
    FIELD(2, FLAG, m.move.drained),
    FIELD(3, FLAG, m.move.complete),
    {0},
};
static const dkv_field closing[] = {
    FIELD(1, NUMBER, m.close.epoch),
    FIELD(2, NUMBER, m.close.closed),
    FIELD(3, FLAG, m.close.compared),
    ARRAY(4, NUMBERS, m.close.missing, m.close.n_missing, .max = DKV_NUMBERS_MAX),
    CHOICE(5, m, horizons, wire.has_horizons, true),
    ARRAY(6, NUMBERS, m.close.left.times, m.close.left.n, .max = DKV_NUMBERS_MAX,
          .level = DKV_FEATURE_ABSENCES),
    FIELD(7, NUMBER, m.close.stance, .max = DKV_STANCE_ALL, .level = DKV_FEATURE_ABSENCES),
    {0},
};
static const dkv_field promise[] = {
    FIELD(1, NUMBER, m.upgrade.epoch),
    FIELD(2, NUMBER, m.upgrade.level),
    {0},
};
static const dkv_field leaving[] = {FIELD(1, FLAG, wire.returns), {0}};
static const dkv_field empty[] = {{0}};
static const dkv_field missed[] = {
    FIELD(1, NUMBER, m.missed.member, .max = DKV_NUMBERS_MAX - 1),
    ARRAY(2, FIXEDS, m.missed.tokens, m.missed.n, .max = DKV_MISSED_MAX),
    {0},
};
static const dkv_field touch[] = {
    ARRAY(1, FIXEDS, m.touched.tokens, m.touched.n, .max = DKV_TOUCHED_MAX),
    {0},
};
static const dkv_field read_times[] = {
    FIELD(1, NUMBER, m.read_times.cursor),
    FIELD(2, NUMBER, m.read_times.epoch),
    FIELD(3, SLICE, m.read_times.rows, .max = DKV_READ_TIMES_MAX),
    {0},
};
static const dkv_field subscription[] = {
    FIELD(1, FIXED, m.subscription.hash.token),
    FIELD(2, FIXED, m.subscription.hash.tag),
    VERSION(3, m.subscription.version),
    FIELD(4, FLAG, m.subscription.ends),
    {0},
};
static const dkv_field feed[] = {
    FIELD(1, NUMBER, m.feed.after),
    FIELD(2, SLICE, m.feed.reports),
    FIELD(3, FLAG, m.feed.wants_names, .level = DKV_FEATURE_NAMES),
    FIELD(4, SLICE, m.feed.stem, .max = DKV_STEM_MAX, .level = DKV_FEATURE_NAMES),
    FIELD(5, SLICE, m.feed.names, .level = DKV_FEATURE_NAMES),
    {0},
};
static const dkv_field broadcast[] = {
    FIELD(1, FIXED, m.broadcast.ledger.run),
    FIELD(2, FIXED, m.broadcast.ledger.former_run),
    FIELD(3, NUMBER, m.broadcast.ledger.losses),
    FIELD(4, FLAG, m.broadcast.ledger.is_final),
    FIELD(5, FLAG, m.broadcast.has_publication),
    FIELD(6, SLICE, m.broadcast.publication.channel, .max = DKV_CHANNEL_MAX),
    FIELD(7, SLICE, m.broadcast.publication.payload, .max = DKV_VALUE_MAX),
    FIELD(8, NUMBER, m.broadcast.publication.database, .max = DKV_DATABASES - 1),
    FIELD(9, FLAG, m.broadcast.publication.is_sharded),
    FIELD(10, NUMBER, m.broadcast.receivers),
    FIELD(11, FLAG, m.broadcast.is_unreached),
    FIELD(12, NUMBER, m.broadcast.publication.kind, .max = DKV_PUBLICATION_BARRIER,
          .level = DKV_FEATURE_QUESTIONS),
    FIELD(13, NUMBER, m.broadcast.total, .max = DKV_LONG_MAX, .level = DKV_FEATURE_LONG_VALUES),
    FIELD(14, NUMBER, m.broadcast.offset, .level = DKV_FEATURE_LONG_VALUES),
    FIELD(15, NUMBER, m.broadcast.ledger.gaps, .level = DKV_FEATURE_NOTIFICATIONS),
    FIELD(16, NUMBER, m.broadcast.number, .level = DKV_FEATURE_NUMBERED_MESSAGES),
    FIELD(17, NUMBER, m.broadcast.ledger.passed, .level = DKV_FEATURE_NUMBERED_MESSAGES),
    FIELD(18, NUMBER, m.broadcast.ledger.turns, .level = DKV_FEATURE_NUMBERED_MESSAGES),
    FIELD(19, FIXED, m.broadcast.ledger.former_publisher, .level = DKV_FEATURE_NUMBERED_MESSAGES),
    FIELD(20, NUMBER, m.broadcast.ledger.doubt, .level = DKV_FEATURE_FAREWELLS),
    {0},
};
static const dkv_field lease[] = {
    FIELD(1, NUMBER, m.lease.epoch),    FIELD(2, SIGNED, m.lease.asked_ns),
    FIELD(3, FLAG, m.lease.compares),   FIELD(4, FIXED, m.lease.last),
    FIELD(5, FIXED, m.lease.term),      FIELD(6, FIXED, m.lease.digest.lo),
    FIELD(7, FIXED, m.lease.digest.hi), {0},
};
static const dkv_field trace[] = {
    FIELD(1, FIXED, m.trace.token),
    VERSION(2, m.trace.ticket),
    FIELD(3, FIXED, m.trace.start),
    VERSION(4, m.trace.from),
    FIELD(5, NUMBER, m.trace.traced, .max = DKV_TRACED_UNSURE),
    FIELD(6, SLICE, m.trace.receipt),
    {0},
};
static const dkv_field cut[] = {
    FIELD(1, NUMBER, m.cut.step, .max = DKV_CUT_RECORD),
    FIELD(2, FIXED, m.cut.snapshot),
    FIELD(3, NUMBER, m.cut.epoch),
    FIELD(4, NUMBER, m.cut.hold_ms),
    FIELD(5, FLAG, m.cut.is_admin),
    FIELD(6, NUMBER, m.cut.databases),
    FIELD(7, FIXED, m.cut.from.token),
    FIELD(8, FIXED, m.cut.from.tag),
    FIELD(9, FIXED, m.cut.upto.token),
    FIELD(10, FIXED, m.cut.upto.tag),
    FIELD(11, ERR, m.cut.err),
    FIELD(12, FLAG, m.cut.is_unsure),
    FIELD(13, SLICE, m.cut.list),
    CHOICE(14, m.cut.record, record, wire.has_record, true),
    {0},
};
static const dkv_field page_batch[] = {
    FIELD(1, FIXED, m.page_batch.token),
    ARRAY(2, FIXEDS, m.page_batch.ids, m.page_batch.n_ids, .max = DKV_FETCH_PAGES_MAX),
    FIELD(3, FLAG, m.page_batch.is_for_run),
    FIELD(4, ERR, m.page_batch.err),
    FIELD(5, SLICE, m.page_batch.list),
    {0},
};

#define BODY(kind, table) [DKV_MSG_##kind] = FIELD(DKV_MSG_##kind, PART, m, .fields = (table))
#define WITH_REPLY(kind, table) BODY(kind, table), BODY(kind##_REPLY, table)
const dkv_field dkv_body_fields[DKV_MSG_NUMBERS] = {
    WITH_REPLY(HELLO, hello),
    BODY(PING, ping),
    BODY(PONG, pong),
    [DKV_MSG_APPLY] = FIELD(DKV_MSG_APPLY, PART, m.apply, .fields = record),
    BODY(APPLY_REPLY, apply_reply),
    BODY(FETCH, fetch),
    BODY(FETCH_REPLY, fetch_reply),
    BODY(FORWARD, forward),
    [DKV_MSG_FORWARD_REPLY] = FIELD(DKV_MSG_FORWARD_REPLY, INNER, wire.inner),
    BODY(SUMS, sums),
    BODY(SUMS_REPLY, sums_reply),
    BODY(LIST, list),
    BODY(LIST_REPLY, list_reply),
    BODY(CANCEL, cancel),
    BODY(MAP, map),
    WITH_REPLY(VOTE, vote),
    WITH_REPLY(MOVE, progress),
    WITH_REPLY(CLOSE, closing),
    WITH_REPLY(UPGRADE, promise),
    BODY(LEAVING, leaving),
    BODY(LEAVING_REPLY, empty),
    WITH_REPLY(RETURNED, empty),
    BODY(MISSED, missed),
    BODY(TOUCH, touch),
    WITH_REPLY(READ_TIMES, read_times),
    BODY(WATCH, subscription),
    BODY(CHANGED, subscription),
    BODY(FOLLOW, feed),
    BODY(REPORTS, feed),
    WITH_REPLY(BROADCAST, broadcast),
    WITH_REPLY(LEASE, lease),
    WITH_REPLY(REVOKE, empty),
    WITH_REPLY(TRACE, trace),
    [DKV_MSG_NOTICE] = VERSION(DKV_MSG_NOTICE, m.attempt),
    [DKV_MSG_CONFIRM] = VERSION(DKV_MSG_CONFIRM, m.attempt),
    WITH_REPLY(CUT, cut),
    WITH_REPLY(PAGES, page_batch),
    BODY(FETCH_PAGES, page_batch),
    [DKV_MSG_BUNDLE] = FIELD(DKV_MSG_BUNDLE, SLICE, m.bundle),
};

/* ---- forwarded commands and their answers: the frequent fields of proto/dkv.proto ----
 *
 * `.level` has no effect in these rows. level_of_values in sim/arrivals.c has their rules. */

static const dkv_field command[] = {
    FIELD(1, SLICE, m.forward.key),
    FIELD(3, NUMBER, m.forward.level, .max = INT32_MAX),
    FIELD(4, NUMBER, m.forward.timeout_ms, .max = INT32_MAX),
    VERSION(5, m.forward.last_seen),
    FIELD(7, FLAG, m.forward.awaits_all),
    FIELD(8, FLAG, m.forward.may_stop),
    FIELD(9, SLICE, m.forward.commands),
    {0},
};
const dkv_field dkv_command_fields[] = {
    VERSION(5, m.forward.version),
    FIELD(6, FLAG, m.forward.resent),
    FIELD(7, FLAG, m.forward.borrows),
    FIELD(8, FLAG, m.forward.copies),
    FIELD(9, FIXED, m.forward.begin_by_ms),
    CHOICE(12, m, command, wire.has_command, true),
    {0},
};
static const dkv_field watch[] = {
    VERSION(1, m.forward_reply.watch.version),
    FIELD(2, FIXED, m.forward_reply.watch.since),
    FIELD(3, FLAG, m.forward_reply.watch.was_present),
    {0},
};
static const dkv_field answers[] = {
    VERSION(2, m.forward_reply.version),
    FIELD(3, NAMES, m.forward_reply.holding),
    CHOICE(4, m, watch, wire.has_watch, true),
    FIELD(5, FLAG, wire.is_write),
    FIELD(6, SLICE, m.forward_reply.answers, .max = DKV_ANSWERS_BYTES_MAX),
    FIELD(7, FLAG, m.forward_reply.is_repeated),
    {0},
};
const dkv_field dkv_answers_fields[] = {
    VERSION(6, m.forward_reply.lent),
    CHOICE(7, m, answers, wire.has_command, true),
    FIELD(10, FLAG, m.forward_reply.takes_tickets),
    FIELD(11, FLAG, m.forward_reply.takes_marked),
    {0},
};
