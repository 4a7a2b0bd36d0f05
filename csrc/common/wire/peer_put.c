/* Converts the messages between nodes to bytes. peer.c reads them. */
#include "base/err.h"
#include "peer.pb-c.h"
#include "wire/direct.h"
#include "wire/frame.h"
#include "wire/parts.h"
#include "wire/wire.h"

/* A message and the structs that it points to. */
typedef struct parts {
    Dkv__V1__Message message;
    Dkv__V1__Horizons horizons;
    Dkv__V1__Terms terms;
    Dkv__V1__Version last_write; /* of the terms */
    union {
        struct {
            Dkv__V1__Hello hello;
            char cluster[DKV_NAME_MAX + 1];
            char node_id[DKV_NAME_MAX + 1];
            Dkv__V1__Position position;
            Dkv__V1__Position remembered_position;
        };
        Dkv__V1__Ping ping;
        Dkv__V1__Pong pong;
        struct {
            Dkv__V1__ApplyReply apply_reply;
            Dkv__V1__Version newer;
        };
        struct {
            Dkv__V1__Fetch fetch;
            Dkv__V1__Version ballot;
        };
        struct {
            Dkv__V1__FetchReply fetch_reply;
            Dkv__V1__Cut cut;
            Dkv__V1__Record record;
            Dkv__V1__Version version;
            Dkv__V1__Version promised, fetched_write;
        };
        struct {
            Dkv__V1__Forward forward;
            dkv_wire_request request;
            Dkv__V1__Version ticket;
        };
        struct {
            Dkv__V1__Trace trace;
            Dkv__V1__Version traced_ticket, traced_from;
        };
        Dkv__V1__Version attempt;
        dkv_wire_reply reply;
        Dkv__V1__Sums sums;
        Dkv__V1__SumsReply sums_reply;
        Dkv__V1__List list;
        Dkv__V1__ListReply list_reply;
        Dkv__V1__Missed missed;
        Dkv__V1__Touch touch;
        Dkv__V1__ReadTimes read_times;
        Dkv__V1__PageBatch page_batch;
        struct {
            Dkv__V1__Subscription subscription;
            Dkv__V1__Version subscribed;
        };
        Dkv__V1__Feed feed;
        Dkv__V1__Lease lease;
        Dkv__V1__Broadcast broadcast;
        Dkv__V1__Cancel cancel;
        Dkv__V1__Map map;
        Dkv__V1__Vote vote;
        Dkv__V1__Progress move;
        Dkv__V1__Closing close;
        Dkv__V1__Promise upgrade;
        Dkv__V1__Leaving leaving;
        Dkv__V1__Empty empty;
    };
} parts;

static Dkv__V1__Position *fill_position(dkv_position from, Dkv__V1__Position *to) {
    if (!from.run) return NULL;
    dkv__v1__position__init(to);
    to->run = from.run;
    to->end = from.end;
    return to;
}

static Dkv__V1__Horizons *fill_horizons(const dkv_horizons *from, Dkv__V1__Horizons *to) {
    if (!from->n) return NULL;
    dkv__v1__horizons__init(to);
    to->n_ends = to->n_times = from->n;
    to->ends = from->ends;
    to->times = from->times;
    return to;
}

static void fill_hello(const dkv_hello *from, parts *to) {
    dkv__v1__hello__init(&to->hello);
    to->hello.cluster = dkv_wire_fill_text(from->cluster, to->cluster, sizeof to->cluster);
    to->hello.node_id = dkv_wire_fill_text(from->node_id, to->node_id, sizeof to->node_id);
    to->hello.cluster_id = from->cluster_id;
    to->hello.epoch = from->epoch;
    to->hello.map_digest = from->map_digest;
    to->hello.replication = from->replication;
    to->hello.members = from->n_members;
    to->hello.store_id = from->store_id;
    to->hello.remembers = from->remembers;
    to->hello.position = fill_position(from->position, &to->position);
    to->hello.remembered_position =
        fill_position(from->remembered_position, &to->remembered_position);
    to->hello.lost_ms = from->lost_ms;
    to->hello.lost_acked_ms = from->lost_acked_ms;
    to->hello.horizon = from->horizons.least;
    to->hello.horizons = fill_horizons(&from->horizons, &to->horizons);
    to->hello.in_sync = from->in_sync;
    to->hello.wall_ms = from->time.wall_ms;
    to->hello.clock_verdict = from->time.verdict;
    to->hello.corrected_ms = from->time.corrected_ms;
    if (from->features.highest > 1) to->hello.highest_feature_level = from->features.highest;
    if (from->features.level > 1) to->hello.feature_level = from->features.level;
    to->hello.founds = from->features.founds;
    to->hello.founds_at = from->features.founds_at;
    to->hello.leaving = from->leaving != DKV_LEAVING_NOT;
    to->hello.returns = from->leaving == DKV_LEAVING_RESTARTS;
    to->hello.err = from->err;
    to->hello.write_err = from->write_err;
    to->hello.first_use = from->first_use;
    to->hello.settings = (ProtobufCBinaryData){from->settings.len, (uint8_t *)from->settings.data};
    to->message.hello = &to->hello;
}

static void fill_record(const dkv_record *from, parts *to) {
    dkv__v1__record__init(&to->record);
    to->record.database = from->database;
    to->record.key = dkv_wire_fill_bytes(from->key);
    to->record.value = dkv_wire_fill_bytes(from->value);
    to->record.version = dkv_wire_fill_version(from->version, &to->version);
    to->record.kind = (Dkv__V1__Kind)from->kind;
    to->record.expires_ms = from->expires_ms;
    to->record.type = (Dkv__V1__Type)from->type;
}

static void fill_apply_reply(const dkv_message *from, parts *to) {
    dkv__v1__apply_reply__init(&to->apply_reply);
    to->apply_reply.err = from->apply_reply.err;
    to->apply_reply.write_err = from->apply_reply.write_err;
    to->apply_reply.first_use = from->apply_reply.first_use;
    to->apply_reply.pressure = from->apply_reply.pressure;
    to->apply_reply.not_in_sync = from->apply_reply.not_in_sync;
    to->apply_reply.held = (Dkv__V1__Held)from->apply_reply.held;
    if (from->apply_reply.held != DKV_HELD) {
        to->apply_reply.newer = dkv_wire_fill_version(from->apply_reply.newer, &to->newer);
    }
    to->message.apply_reply = &to->apply_reply;
}

static void fill_fetch_reply(const dkv_message *from, parts *to) {
    dkv__v1__fetch_reply__init(&to->fetch_reply);
    to->fetch_reply.err = from->fetch_reply.err;
    to->fetch_reply.in_sync = from->fetch_reply.in_sync;
    to->fetch_reply.durable = from->fetch_reply.durable;
    to->fetch_reply.version_only = from->fetch_reply.version_only;
    to->fetch_reply.serves = from->fetch_reply.serves;
    to->fetch_reply.is_behind = from->fetch_reply.is_behind;
    to->fetch_reply.is_final = from->fetch_reply.is_final;
    to->fetch_reply.len_bytes = from->fetch_reply.len_bytes;
    to->fetch_reply.horizon = from->fetch_reply.horizon;
    to->fetch_reply.promised = dkv_wire_fill_version(from->fetch_reply.promised, &to->promised);
    to->fetch_reply.last_write =
        dkv_wire_fill_version(from->fetch_reply.last_write, &to->fetched_write);
    if (from->fetch_reply.err == 0) {
        fill_record(&from->fetch_reply.record, to);
        to->fetch_reply.record = &to->record;
    }
    to->message.fetch_reply = &to->fetch_reply;
}

static void fill_forward(const dkv_message *from, parts *to) {
    dkv__v1__forward__init(&to->forward);
    dkv_wire_fill_request(0, &from->forward, &to->request);
    to->forward.request = &to->request.request;
    to->forward.decides = from->forward.op == DKV_OP_GET && from->forward.condition;
    to->forward.grant = dkv_wire_fill_bytes(from->forward.peer.grant);
    to->forward.is_step = from->forward.peer.is_step;
    to->forward.has_script_hashes = from->forward.peer.has_script_hashes;
    to->forward.ticket = dkv_wire_fill_version(from->forward.ticket, &to->ticket);
    to->forward.passes = from->forward.peer.passes;
    to->forward.avoids = from->forward.peer.avoids;
    to->forward.use = from->forward.peer.use;
    to->forward.paid = from->forward.peer.paid;
    to->forward.is_light = from->forward.peer.weight == DKV_WEIGHT_LIGHT;
    to->forward.is_group = from->forward.peer.is_group;
    to->forward.publishes = from->forward.peer.publishes;
    to->forward.no_touch = from->forward.peer.no_touch;
    to->forward.wants_end = from->forward.peer.wants_end;
    to->forward.may_park = from->forward.peer.may_park;
    to->forward.notifies = from->forward.peer.notifies;
    to->forward.awaits_briefly = from->forward.peer.awaits_briefly;
    to->forward.is_ordered = from->forward.peer.is_ordered;
    to->forward.awaits_all = from->forward.awaits_all && !dkv_op_has_answers(from->forward.op);
    to->message.forward = &to->forward;
}

static void fill_terms(const dkv_terms *from, parts *to) {
    dkv__v1__terms__init(&to->terms);
    to->terms.kind = from->kind;
    to->terms.is_ordered = from->is_ordered;
    to->terms.previous_hlc = from->previous.hlc;
    to->terms.previous_origin = from->previous.origin;
    to->terms.receipts = dkv_wire_fill_bytes(from->receipts);
    to->terms.checks = dkv_wire_fill_bytes(from->checks);
    to->terms.last_write = dkv_wire_fill_version(from->last_write, &to->last_write);
    to->message.terms = &to->terms;
}

/* TRACE, NOTICE, or the answer to one of them. */
static void fill_doubt(const dkv_message *from, parts *to) {
    if (from->kind == DKV_MSG_NOTICE || from->kind == DKV_MSG_CONFIRM) {
        dkv__v1__version__init(&to->attempt);
        dkv_wire_fill_version(from->attempt, &to->attempt);
        to->message.notice = &to->attempt;
        return;
    }
    dkv__v1__trace__init(&to->trace);
    to->trace.token = from->trace.token;
    to->trace.ticket = dkv_wire_fill_version(from->trace.ticket, &to->traced_ticket);
    to->trace.start = from->trace.start;
    to->trace.from = dkv_wire_fill_version(from->trace.from, &to->traced_from);
    to->trace.traced = from->trace.traced;
    to->trace.receipt = dkv_wire_fill_bytes(from->trace.receipt);
    to->message.trace = &to->trace;
}

/* The receiver knows its request, so here it is enough to distinguish writes from reads by the
 * outcome. */
static void fill_forward_reply(const dkv_message *from, parts *to) {
    const dkv_reply *reply = &from->forward_reply;
    dkv_op op = reply->outcome == DKV_OUTCOME_NONE ? DKV_OP_GET : DKV_OP_PUT;
    if (reply->has_answers) op = DKV_OP_COMMAND;
    dkv_wire_fill_reply(0, op, reply, &to->reply);
    to->message.forward_reply = &to->reply.reply;
    to->message.hands_over = reply->hands_over;
    to->message.was_expired = reply->was_expired;
    if (reply->tells_end) to->message.told_end = reply->ttl_ms + 1;
    to->message.parked_us = reply->parked_us;
    if (!reply->has_awaited) return;
    to->message.missing = to->reply.missing;
    to->message.n_missing =
        dkv_wire_fill_names(&reply->missing, to->reply.missing, to->reply.missing_text);
}

static void fill_fetch(const dkv_message *from, parts *to) {
    dkv__v1__fetch__init(&to->fetch);
    to->fetch.database = from->fetch.database;
    to->fetch.key = dkv_wire_fill_bytes(from->fetch.key);
    if (from->fetch.key.len == 0) {
        to->fetch.token = from->fetch.hash.token;
        to->fetch.tag = from->fetch.hash.tag;
    }
    to->fetch.version_only = from->fetch.version_only;
    to->fetch.is_fresh = from->fetch.is_fresh;
    to->fetch.needs_no_vote = from->fetch.needs_no_vote;
    to->fetch.is_first = from->fetch.is_first;
    to->fetch.ballot = dkv_wire_fill_version(from->fetch.ballot, &to->ballot);
    to->message.fetch = &to->fetch;
}

/* protobuf-c does not modify the data that it packs, but its structs have no const pointers. */
#define UNCONST(type, pointer) ((type *)(uintptr_t)(pointer))

static void fill_sums(const dkv_sums_request *from, parts *to) {
    dkv__v1__sums__init(&to->sums);
    to->sums.n_bounds = 2u * (size_t)from->n;
    to->sums.bounds = UNCONST(uint64_t, from->bounds);
    to->sums.parts = from->parts;
    to->message.sums = &to->sums;
}

static void fill_sums_reply(const dkv_sums *from, parts *to) {
    dkv__v1__sums_reply__init(&to->sums_reply);
    to->sums_reply.n_counts = to->sums_reply.n_digests = from->n;
    to->sums_reply.counts = UNCONST(uint64_t, from->counts);
    to->sums_reply.digests = UNCONST(uint64_t, from->digests);
    to->sums_reply.n_horizons = from->n_ranges;
    to->sums_reply.horizons = UNCONST(dkv_hlc, from->horizons);
    to->message.sums_reply = &to->sums_reply;
}

static void fill_list(const dkv_list_request *from, parts *to) {
    dkv__v1__list__init(&to->list);
    to->list.token = from->from.token;
    to->list.tag = from->from.tag;
    to->list.last = from->last;
    to->message.list = &to->list;
}

static void fill_list_reply(const dkv_list *from, parts *to) {
    Dkv__V1__ListReply *reply = &to->list_reply;
    dkv__v1__list_reply__init(reply);
    reply->more = from->more;
    reply->n_tokens = reply->n_tags = reply->n_hlcs = reply->n_origins = reply->n_sizes = from->n;
    reply->tokens = UNCONST(uint64_t, from->tokens);
    reply->tags = UNCONST(uint64_t, from->tags);
    reply->hlcs = UNCONST(uint64_t, from->hlcs);
    reply->origins = UNCONST(uint64_t, from->origins);
    reply->sizes = UNCONST(uint32_t, from->sizes);
    reply->serves = from->serves;
    reply->horizon = from->horizon;
    to->message.list_reply = reply;
}

static void fill_missed(const dkv_missed *from, parts *to) {
    dkv__v1__missed__init(&to->missed);
    to->missed.member = from->member;
    to->missed.n_tokens = from->n;
    to->missed.tokens = UNCONST(uint64_t, from->tokens);
    to->message.missed = &to->missed;
}

static void fill_read_times(const dkv_read_times_body *from, parts *to) {
    dkv__v1__read_times__init(&to->read_times);
    to->read_times.cursor = from->cursor;
    to->read_times.epoch = from->epoch;
    to->read_times.rows = (ProtobufCBinaryData){from->rows.len, UNCONST(uint8_t, from->rows.data)};
    to->message.read_times = &to->read_times;
}

static void fill_touch(const dkv_touched *from, parts *to) {
    dkv__v1__touch__init(&to->touch);
    to->touch.n_tokens = from->n;
    to->touch.tokens = UNCONST(uint64_t, from->tokens);
    to->message.touch = &to->touch;
}

static void fill_page_batch(const dkv_page_batch *from, parts *to) {
    Dkv__V1__PageBatch *batch = to->message.pages = &to->page_batch;
    dkv__v1__page_batch__init(batch);
    batch->token = from->token;
    batch->n_ids = from->n_ids;
    batch->ids = UNCONST(uint64_t, from->ids);
    batch->for_run = from->is_for_run;
    batch->err = from->err;
    batch->list = dkv_wire_fill_bytes(from->list);
}

static void fill_cut(const dkv_cut_body *from, parts *to) {
    Dkv__V1__Cut *cut = to->message.cut = &to->cut;
    dkv__v1__cut__init(cut);
    cut->step = from->step;
    cut->snapshot = from->snapshot;
    cut->epoch = from->epoch;
    cut->hold_ms = from->hold_ms;
    cut->is_admin = from->is_admin;
    cut->databases = from->databases;
    cut->from_token = from->from.token;
    cut->from_tag = from->from.tag;
    cut->upto_token = from->upto.token;
    cut->upto_tag = from->upto.tag;
    cut->err = from->err;
    cut->is_unsure = from->is_unsure;
    cut->list = dkv_wire_fill_bytes(from->list);
    if (!from->record.key.len) return;
    fill_record(&from->record, to);
    cut->record = &to->record;
}

static void fill_subscription(const dkv_subscription *from, parts *to) {
    dkv__v1__subscription__init(&to->subscription);
    to->subscription.token = from->hash.token;
    to->subscription.tag = from->hash.tag;
    to->subscription.version = dkv_wire_fill_version(from->version, &to->subscribed);
    to->subscription.ends = from->ends;
    to->message.watch = &to->subscription;
}

static void fill_feed(const dkv_feed_body *from, parts *to) {
    dkv__v1__feed__init(&to->feed);
    to->feed.after = from->after;
    to->feed.reports = dkv_wire_fill_bytes(from->reports);
    to->feed.names = dkv_wire_fill_bytes(from->names);
    to->feed.wants_names = from->wants_names;
    to->feed.stem = dkv_wire_fill_bytes(from->stem);
    to->message.follow = &to->feed;
}

static void fill_lease(const dkv_lease *from, parts *to) {
    dkv__v1__lease__init(&to->lease);
    to->lease.epoch = from->epoch;
    to->lease.asked_ns = from->asked_ns;
    to->lease.compares = from->compares;
    to->lease.last = from->last;
    to->lease.term = from->term;
    to->lease.digest_low = from->digest.lo;
    to->lease.digest_high = from->digest.hi;
    to->message.lease = &to->lease;
}

static void fill_broadcast(const dkv_broadcast_body *from, parts *to) {
    Dkv__V1__Broadcast *body = to->message.broadcast = &to->broadcast;
    dkv__v1__broadcast__init(body);
    body->run = from->ledger.run;
    body->former_run = from->ledger.former_run;
    body->losses = from->ledger.losses;
    body->gaps = from->ledger.gaps;
    body->passed = from->ledger.passed;
    body->turns = from->ledger.turns;
    body->former_publisher = from->ledger.former_publisher;
    body->doubt = from->ledger.doubt;
    body->number = from->number;
    body->is_final = from->ledger.is_final;
    body->has_publication = from->has_publication;
    body->channel = dkv_wire_fill_bytes(from->publication.channel);
    body->payload = dkv_wire_fill_bytes(from->publication.payload);
    body->database = from->publication.database;
    body->is_sharded = from->publication.is_sharded;
    body->kind = from->publication.kind;
    body->total = from->total;
    body->offset = from->offset;
    body->receivers = from->receivers;
    body->is_unreached = from->is_unreached;
}

static void fill_vote(const dkv_vote *from, parts *to) {
    dkv__v1__vote__init(&to->vote);
    to->vote.epoch = from->epoch;
    to->vote.ballot = from->ballot;
    to->vote.accepted = from->accepted;
    to->vote.map = dkv_wire_fill_bytes(from->map);
    to->vote.granted = from->granted;
    to->vote.forgot = from->forgot;
    to->message.vote = &to->vote;
}

static void fill_move(const dkv_progress *from, parts *to) {
    dkv__v1__progress__init(&to->move);
    to->move.epoch = from->epoch;
    to->move.drained = from->drained;
    to->move.complete = from->complete;
    to->message.move = &to->move;
}

static void fill_close(const dkv_closing *from, parts *to) {
    dkv__v1__closing__init(&to->close);
    to->close.epoch = from->epoch;
    to->close.closed = from->closed;
    to->close.compared = from->compared;
    to->close.n_missing = from->n_missing;
    to->close.missing = UNCONST(uint32_t, from->missing);
    to->close.horizons = fill_horizons(&from->horizons, &to->horizons);
    to->message.close = &to->close;
}

/* LEAVING, or a message without fields. */
static void fill_short(const dkv_message *from, parts *to) {
    if (from->kind == DKV_MSG_LEAVING) {
        dkv__v1__leaving__init(&to->leaving);
        to->leaving.returns = from->leaving == DKV_LEAVING_RESTARTS;
        to->message.leaving = &to->leaving;
    } else {
        dkv__v1__empty__init(&to->empty);
        to->message.returned = &to->empty;
    }
}

static void fill_ping(const dkv_message *from, parts *to) {
    if (from->kind == DKV_MSG_PING) {
        dkv__v1__ping__init(&to->ping);
        to->ping.remembers = from->ping.remembers;
        to->ping.is_slow = from->ping.is_slow;
        to->message.ping = &to->ping;
        return;
    }
    dkv__v1__pong__init(&to->pong);
    to->pong.wall_ms = from->pong.time.wall_ms;
    to->pong.clock_verdict = from->pong.time.verdict;
    to->pong.corrected_ms = from->pong.time.corrected_ms;
    to->pong.write_err = from->pong.write_err;
    to->pong.first_use = from->pong.first_use;
    to->pong.pressure = from->pong.pressure;
    to->pong.busy_ms = from->pong.busy_ms;
    to->message.pong = &to->pong;
}

/* The fields outside the body. */
static void fill_head(const dkv_message *from, parts *to) {
    dkv__v1__message__init(&to->message);
    to->message.id = from->id;
    to->message.log_end = from->log_end;
    to->message.horizon = from->horizon;
    to->message.speed = from->speed;
    to->message.late = (Dkv__V1__Late)from->late;
    to->message.tentative = from->is_tentative;
    to->message.new_pages = dkv_wire_fill_bytes(from->pages.list);
    to->message.pages_proof = from->pages.proof;
    to->message.awaited = from->is_awaited;
    if (from->terms.kind) fill_terms(&from->terms, to);
    to->message.body_case = (Dkv__V1__Message__BodyCase)from->kind;
}

static void fill_message(const dkv_message *from, parts *to) {
    fill_head(from, to);
    switch (from->kind) {
    case DKV_MSG_HELLO:
    case DKV_MSG_HELLO_REPLY: fill_hello(&from->hello, to); break;
    case DKV_MSG_PING:
    case DKV_MSG_PONG: fill_ping(from, to); break;
    case DKV_MSG_TRACE:
    case DKV_MSG_TRACE_REPLY:
    case DKV_MSG_NOTICE:
    case DKV_MSG_CONFIRM: fill_doubt(from, to); break;
    case DKV_MSG_APPLY:
        fill_record(&from->apply, to);
        to->message.apply = &to->record;
        break;
    case DKV_MSG_APPLY_REPLY: fill_apply_reply(from, to); break;
    case DKV_MSG_BUNDLE: to->message.bundle = dkv_wire_fill_bytes(from->bundle); break;
    case DKV_MSG_FETCH: fill_fetch(from, to); break;
    case DKV_MSG_FETCH_REPLY: fill_fetch_reply(from, to); break;
    case DKV_MSG_FORWARD: fill_forward(from, to); break;
    case DKV_MSG_FORWARD_REPLY: fill_forward_reply(from, to); break;
    case DKV_MSG_SUMS: fill_sums(&from->sums, to); break;
    case DKV_MSG_SUMS_REPLY: fill_sums_reply(&from->sums_reply, to); break;
    case DKV_MSG_LIST: fill_list(&from->list, to); break;
    case DKV_MSG_LIST_REPLY: fill_list_reply(&from->list_reply, to); break;
    case DKV_MSG_WATCH:
    case DKV_MSG_CHANGED: fill_subscription(&from->subscription, to); break;
    case DKV_MSG_FOLLOW:
    case DKV_MSG_REPORTS: fill_feed(&from->feed, to); break;
    case DKV_MSG_PAGES:
    case DKV_MSG_FETCH_PAGES:
    case DKV_MSG_PAGES_REPLY: fill_page_batch(&from->page_batch, to); break;
    case DKV_MSG_CUT:
    case DKV_MSG_CUT_REPLY: fill_cut(&from->cut, to); break;
    case DKV_MSG_READ_TIMES:
    case DKV_MSG_READ_TIMES_REPLY: fill_read_times(&from->read_times, to); break;
    case DKV_MSG_TOUCH: fill_touch(&from->touched, to); break;
    case DKV_MSG_MISSED: fill_missed(&from->missed, to); break;
    case DKV_MSG_BROADCAST:
    case DKV_MSG_BROADCAST_REPLY: fill_broadcast(&from->broadcast, to); break;
    case DKV_MSG_CANCEL:
        dkv__v1__cancel__init(&to->cancel);
        to->cancel.is_pop = from->cancel.is_pop;
        to->message.cancel = &to->cancel;
        break;
    case DKV_MSG_MAP:
        dkv__v1__map__init(&to->map);
        to->map.map = dkv_wire_fill_bytes(from->map);
        to->message.map = &to->map;
        break;
    case DKV_MSG_VOTE:
    case DKV_MSG_VOTE_REPLY: fill_vote(&from->vote, to); break;
    case DKV_MSG_MOVE:
    case DKV_MSG_MOVE_REPLY: fill_move(&from->move, to); break;
    case DKV_MSG_CLOSE:
    case DKV_MSG_CLOSE_REPLY: fill_close(&from->close, to); break;
    case DKV_MSG_UPGRADE:
    case DKV_MSG_UPGRADE_REPLY:
        dkv__v1__promise__init(&to->upgrade);
        to->upgrade.epoch = from->upgrade.epoch;
        to->upgrade.level = from->upgrade.level;
        to->message.upgrade = &to->upgrade;
        break;
    case DKV_MSG_LEAVING:
    case DKV_MSG_LEAVING_REPLY:
    case DKV_MSG_RETURNED:
    case DKV_MSG_RETURNED_REPLY:
    case DKV_MSG_REVOKE:
    case DKV_MSG_REVOKE_REPLY: fill_short(from, to); break;
    case DKV_MSG_LEASE:
    case DKV_MSG_LEASE_REPLY: fill_lease(&from->lease, to); break;
    }
}

int dkv_wire_put_message(dkv_buf *out, const dkv_message *message) {
    if (dkv_direct_put_message(out, message)) return DKV_OK;
    parts to;
    fill_message(message, &to);
    return dkv_wire_append_item(out, &to.message.base);
}
