/* Writes, reads and checks the messages between nodes, by the rows of peer_fields.c. This file has
 * what a row cannot say: fields that change their form, and rules about several fields. `prepare`
 * applies them before encoding, and `finish` after decoding. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "model/bundle.h"
#include "model/commands.h"
#include "peer.pb-c.h"
#include "wire/frame.h"
#include "wire/parts.h"
#include "wire/peer_fields.h"
#include "wire/unknown.h"
#include "wire/wire.h"

static bool is_handshake(unsigned kind) {
    return kind == DKV_MSG_HELLO || kind == DKV_MSG_HELLO_REPLY;
}

static void drop_ends_without_run(dkv_hello *hello) {
    if (!hello->position.run) hello->position.end = 0;
    if (!hello->remembered_position.run) hello->remembered_position.end = 0;
}

/* ---- writing ---- */

/* An item, and the protobuf-c message that its `inner` may point to. */
typedef struct prepared {
    dkv_peer_item item;
    union {
        dkv_wire_request request;
        dkv_wire_reply reply;
    };
} prepared;

static void prepare_horizons(const dkv_horizons *horizons, dkv_wire_forms *wire) {
    wire->has_horizons = horizons->n != 0;
    wire->n_ends = wire->n_times = horizons->n;
    wire->ends = horizons->ends;
    wire->times = horizons->times;
}

static void prepare_leaving(dkv_leaving leaving, dkv_wire_forms *wire) {
    wire->leaving = leaving != DKV_LEAVING_NOT;
    wire->returns = leaving == DKV_LEAVING_RESTARTS;
}

static void prepare_hello(dkv_hello *hello, dkv_wire_forms *wire) {
    drop_ends_without_run(hello);
    if (hello->features.highest == 1) hello->features.highest = 0;
    if (hello->features.level == 1) hello->features.level = 0;
    prepare_leaving(hello->leaving, wire);
    prepare_horizons(&hello->horizons, wire);
}

static void prepare_forward(const dkv_request *r, prepared *to) {
    dkv_wire_forms *wire = &to->item.wire;
    wire->decides = r->op == DKV_OP_GET && r->condition;
    wire->ticket = r->ticket;
    wire->is_light = r->peer.weight == DKV_WEIGHT_LIGHT;
    wire->awaits_all = r->awaits_all && !dkv_op_has_answers(r->op);
    if (dkv_op_has_commands(r->op) && !r->cancels && !r->database && !r->watch.since) {
        wire->has_command = true;
        wire->inner = (dkv_inner){.fields = dkv_command_fields, .from = &to->item};
    } else {
        dkv_wire_fill_request(0, r, &to->request);
        wire->inner.from = &to->request.request;
    }
}

static void prepare_forward_reply(const dkv_reply *r, prepared *to) {
    dkv_wire_forms *wire = &to->item.wire;
    wire->hands_over = r->hands_over;
    wire->was_expired = r->was_expired;
    wire->told_end = r->tells_end ? r->ttl_ms + 1 : 0;
    wire->parked_us = r->parked_us;
    if (r->has_awaited) wire->missing = r->missing;
    if (!r->err && r->has_answers && !r->is_spelled_out && !r->missing.n) {
        wire->has_command = true;
        wire->has_watch = r->watch.since != 0;
        wire->is_write = r->outcome == DKV_OUTCOME_APPLIED;
        wire->inner = (dkv_inner){.fields = dkv_answers_fields, .from = &to->item};
    } else {
        /* The receiver knows its request, so the outcome is enough to tell writes from reads. */
        dkv_op op = r->outcome == DKV_OUTCOME_NONE ? DKV_OP_GET : DKV_OP_PUT;
        dkv_wire_fill_reply(0, r->has_answers ? DKV_OP_COMMAND : op, r, &to->reply);
        wire->inner.from = &to->reply.reply;
    }
}

static void prepare(const dkv_message *message, prepared *to) {
    dkv_message *m = &to->item.m;
    dkv_wire_forms *wire = &to->item.wire;
    *m = *message;
    *wire = (dkv_wire_forms){0};
    switch (m->kind) {
    case DKV_MSG_HELLO:
    case DKV_MSG_HELLO_REPLY: prepare_hello(&m->hello, wire); break;
    case DKV_MSG_APPLY_REPLY:
        if (m->apply_reply.held == DKV_HELD) m->apply_reply.newer = (dkv_version){0};
        break;
    case DKV_MSG_FETCH:
        if (m->fetch.key.len) m->fetch.hash = (dkv_key_hash){0};
        break;
    case DKV_MSG_FETCH_REPLY: wire->has_record = !m->fetch_reply.err; break;
    case DKV_MSG_FORWARD: prepare_forward(&m->forward, to); break;
    case DKV_MSG_FORWARD_REPLY: prepare_forward_reply(&m->forward_reply, to); break;
    case DKV_MSG_SUMS: wire->n_bounds = 2 * m->sums.n; break;
    case DKV_MSG_SUMS_REPLY: wire->n_digests = m->sums_reply.n; break;
    case DKV_MSG_LIST_REPLY:
        wire->n_tags = wire->n_hlcs = wire->n_origins = wire->n_sizes = m->list_reply.n;
        break;
    case DKV_MSG_CLOSE:
    case DKV_MSG_CLOSE_REPLY: prepare_horizons(&m->close.horizons, wire); break;
    case DKV_MSG_LEAVING: prepare_leaving(m->leaving, wire); break;
    case DKV_MSG_CUT:
    case DKV_MSG_CUT_REPLY: wire->has_record = m->cut.record.key.len != 0; break;
    default: break;
    }
}

int dkv_wire_put_message(dkv_buf *out, const dkv_message *message) {
    prepared ready;
    prepare(message, &ready);
    return dkv_table_append(out, dkv_head_fields, &dkv_body_fields[message->kind], &ready.item);
}

unsigned dkv_wire_message_level(const dkv_message *message) {
    prepared ready;
    prepare(message, &ready);
    const dkv_field body[] = {dkv_body_fields[message->kind], {0}};
    unsigned level = dkv_message_feature_level(message->kind);
    unsigned of_head = dkv_table_level(dkv_head_fields, &ready.item);
    unsigned of_body = dkv_table_level(body, &ready.item);
    if (of_head > level) level = of_head;
    return of_body > level ? of_body : level;
}

/* ---- reading: the functions return whether the message is valid ---- */

/* Does not check the key; only some messages must have one. */
static bool is_record(const dkv_record *r) {
    return !dkv_version_is_none(r->version) && dkv_type_fits(r->type, r->value.len) &&
           (r->kind == DKV_KIND_VALUE || (!r->value.len && !r->expires_ms && !r->type));
}

static void finish_time(dkv_told_time *time) {
    if (time->verdict) time->verdict = time->verdict < 0 ? DKV_CLOCK_WRONG : DKV_CLOCK_RIGHT;
}

static bool finish_horizons(const dkv_wire_forms *wire, dkv_horizons *out) {
    if (!wire->has_horizons) return true;
    return wire->n_ends == wire->n_times &&
           !dkv_horizons_borrow(wire->ends, wire->times, wire->n_ends, out);
}

static dkv_leaving leaving_of(const dkv_wire_forms *wire) {
    return wire->returns ? DKV_LEAVING_RESTARTS : DKV_LEAVING_STOPS;
}

static bool finish_hello(const dkv_wire_forms *wire, dkv_hello *hello) {
    drop_ends_without_run(hello);
    if (!hello->features.highest) hello->features.highest = 1;
    if (!hello->features.level) hello->features.level = 1;
    if (wire->leaving) hello->leaving = leaving_of(wire);
    finish_time(&hello->time);
    hello->horizons.latest = hello->horizons.least;
    return dkv_table_is_name(hello->cluster) && dkv_table_is_name(hello->node_id) &&
           finish_horizons(wire, &hello->horizons);
}

/* False unless `inner` has commands or answers, and only their frequent fields. */
static bool decode_inner(dkv_peer_item *item, const dkv_field *fields) {
    return dkv_table_decode(fields, NULL, item->wire.inner.bytes, item, NULL) &&
           item->wire.has_command;
}

/* NULL if protobuf-c refuses it, or it has an unknown field. */
static const void *unpack_inner(const dkv_peer_item *item, const ProtobufCMessageDescriptor *type,
                                dkv_wire_arena *arena) {
    ProtobufCMessage *inner;
    if (dkv_wire_unpack(arena, type, item->wire.inner.bytes, &inner)) return NULL;
    return dkv_wire_find_unknown(inner, 0).number ? NULL : inner;
}

/* The forwarding node has already checked the request, so a request outside its limits is an error
 * of that node. */
static bool finish_forward(dkv_peer_item *item, dkv_wire_arena *arena) {
    const dkv_wire_forms *wire = &item->wire;
    dkv_request *r = &item->m.forward;
    if (decode_inner(item, dkv_command_fields)) {
        r->op = DKV_OP_COMMAND;
    } else {
        const Dkv__V1__Request *inner = unpack_inner(item, &dkv__v1__request__descriptor, arena);
        if (!inner) return false;
        dkv_request_peer peer = r->peer;
        dkv_wire_read_request(inner, r);
        r->peer = peer;
    }
    if (wire->decides && r->op == DKV_OP_GET) r->condition = DKV_IF_ANY;
    r->ticket = wire->ticket;
    if (wire->awaits_all) r->awaits_all = true;
    if (r->op != DKV_OP_COMMAND) r->peer.is_step = false;
    r->peer.weight = wire->is_light ? DKV_WEIGHT_LIGHT : DKV_WEIGHT_FIXED;
    r->peer.notifies &= DKV_CLASSES_ALL;
    return !r->local.is_spelled_out && !dkv_request_check(r, NULL);
}

static bool finish_forward_reply(dkv_peer_item *item, dkv_wire_arena *arena) {
    const dkv_wire_forms *wire = &item->wire;
    dkv_reply *r = &item->m.forward_reply;
    if (decode_inner(item, dkv_answers_fields) && (!wire->has_watch || r->watch.since)) {
        r->has_answers = true;
        r->outcome = wire->is_write ? DKV_OUTCOME_APPLIED : DKV_OUTCOME_NONE;
        if (dkv_answers_check(r->answers) < 0) return false;
    } else {
        const Dkv__V1__Reply *inner = unpack_inner(item, &dkv__v1__reply__descriptor, arena);
        if (!inner || dkv_wire_read_reply(inner, r)) return false;
    }
    r->hands_over = wire->hands_over;
    r->was_expired = wire->was_expired;
    r->tells_end = wire->told_end != 0;
    if (r->tells_end) r->ttl_ms = wire->told_end - 1;
    r->parked_us = wire->parked_us;
    r->has_awaited = wire->missing.n != 0;
    if (r->has_awaited) r->missing = wire->missing;
    return !r->has_awaited || !r->err;
}

static bool finish_sums(const dkv_wire_forms *wire, dkv_sums_request *sums) {
    sums->n = wire->n_bounds / 2;
    for (size_t i = 0; i < sums->n; i++) {
        if (sums->bounds[2 * i] > sums->bounds[2 * i + 1]) return false;
    }
    return sums->n && sums->parts && wire->n_bounds % 2 == 0;
}

static bool is_list(const dkv_wire_forms *wire, const dkv_list *list) {
    uint32_t n = list->n;
    if (wire->n_tags != n || wire->n_hlcs != n || wire->n_origins != n || wire->n_sizes != n)
        return false;
    dkv_key_hash previous = {0};
    for (size_t i = 0; i < n; i++) {
        dkv_key_hash hash = {list->tokens[i], list->tags[i]};
        if (i > 0 && dkv_key_hash_cmp(previous, hash) >= 0) return false;
        if (dkv_version_is_none((dkv_version){list->hlcs[i], list->origins[i]})) return false;
        previous = hash;
    }
    return n || !list->more;
}

static bool is_feed(const dkv_feed_body *feed) {
    dkv_slice left = feed->names;
    for (dkv_key_name name; dkv_key_names_next(&left, &name);) continue;
    return !left.len && feed->reports.len % DKV_REPORT_BYTES == 0 &&
           feed->reports.len + feed->names.len <= DKV_FEED_BYTES_MAX;
}

static bool is_broadcast(const dkv_broadcast_body *body) {
    if (!body->total) return !body->offset;
    size_t len = body->publication.payload.len; /* of one part of a long publication */
    return len && !body->publication.kind && (uint64_t)body->offset + len <= body->total;
}

static bool is_cut(const dkv_wire_forms *wire, const dkv_cut_body *cut) {
    if (wire->has_record && !(cut->record.key.len && is_record(&cut->record))) return false;
    return cut->step >= DKV_CUT_HOLD && cut->list.len % DKV_CUT_ENTRY_BYTES == 0;
}

static bool finish(dkv_peer_item *item, dkv_wire_arena *arena) {
    dkv_message *m = &item->m;
    const dkv_wire_forms *wire = &item->wire;
    if (!dkv_page_list_is_valid(m->pages.list)) return false;
    switch (m->kind) {
    case DKV_MSG_HELLO:
    case DKV_MSG_HELLO_REPLY: return finish_hello(wire, &m->hello);
    case DKV_MSG_PONG: finish_time(&m->pong.time); return true;
    case DKV_MSG_APPLY: return m->apply.key.len && is_record(&m->apply);
    case DKV_MSG_APPLY_REPLY:
        return dkv_version_is_none(m->apply_reply.newer) == (m->apply_reply.held == DKV_HELD);
    case DKV_MSG_BUNDLE: return dkv_bundle_items_are_valid(m->bundle);
    case DKV_MSG_FETCH_REPLY:
        return m->fetch_reply.err ? !wire->has_record : is_record(&m->fetch_reply.record);
    case DKV_MSG_FORWARD: return finish_forward(item, arena);
    case DKV_MSG_FORWARD_REPLY: return finish_forward_reply(item, arena);
    case DKV_MSG_SUMS: return finish_sums(wire, &m->sums);
    case DKV_MSG_SUMS_REPLY: return m->sums_reply.n == wire->n_digests;
    case DKV_MSG_LIST_REPLY: return is_list(wire, &m->list_reply);
    case DKV_MSG_CLOSE:
    case DKV_MSG_CLOSE_REPLY: return finish_horizons(wire, &m->close.horizons);
    case DKV_MSG_LEAVING: m->leaving = leaving_of(wire); return true;
    case DKV_MSG_FOLLOW:
    case DKV_MSG_REPORTS: return is_feed(&m->feed);
    case DKV_MSG_BROADCAST:
    case DKV_MSG_BROADCAST_REPLY: return is_broadcast(&m->broadcast);
    case DKV_MSG_CUT:
    case DKV_MSG_CUT_REPLY: return is_cut(wire, &m->cut);
    case DKV_MSG_FETCH_PAGES:
        return m->page_batch.n_ids && dkv_page_list_is_valid(m->page_batch.list);
    case DKV_MSG_PAGES:
    case DKV_MSG_PAGES_REPLY: return dkv_page_list_is_valid(m->page_batch.list);
    default: return true;
    }
}

/* The row of the first body in a Message, or NULL. */
static const dkv_field *find_body(dkv_slice bytes) {
    uint64_t key;
    for (dkv_slice content; bytes.len && !dkv_wire_take_field(&bytes, &key, &content);) {
        uint64_t number = key >> 3;
        if (number < DKV_MSG_NUMBERS && dkv_body_fields[number].key == key)
            return &dkv_body_fields[number];
    }
    return NULL;
}

/* ---- batches ---- */

typedef struct reader {
    void (*each)(void *user, const dkv_message *message); /* may be NULL */
    void *user;
    char *why;            /* for the reason of a refusal; may be NULL */
    dkv_wire_arena arena; /* for arrays and `inner` */
} reader;

/* Decodes a Message by the tables, and passes it on. PROTOCOL, NO_MEMORY. */
static int deliver(reader *r, dkv_slice bytes) {
    const dkv_field *body = find_body(bytes);
    if (!body) return DKV_ERR_PROTOCOL;
    dkv_peer_item item;
    memset(&item, 0, sizeof item); /* an initializer need not clear a whole union */
    item.m.kind = (dkv_message_kind)body->number;
    int err = DKV_OK;
    if (dkv_table_decode(dkv_head_fields, body, bytes, &item, &r->arena) &&
        finish(&item, &r->arena)) {
        if (r->each) r->each(r->user, &item.m);
    } else {
        err = r->arena.no_memory ? DKV_ERR_NO_MEMORY : DKV_ERR_PROTOCOL;
    }
    dkv_wire_arena_reset(&r->arena);
    return err;
}

static bool deliver_usual(void *user, dkv_slice bytes) {
    return !deliver(user, bytes);
}

static void explain(char *why, const Dkv__V1__Message *message, dkv_unknown_field unknown) {
    const ProtobufCFieldDescriptor *body =
        protobuf_c_message_descriptor_get_field(message->base.descriptor, message->body_case);
    if (unknown.number) {
        snprintf(why, DKV_DETAIL_MAX, "this version of dkv does not know field %u of %s",
                 (unsigned)unknown.number, unknown.message);
    } else if (body) {
        snprintf(why, DKV_DETAIL_MAX,
                 "the message `%s` has a kind, an error code or a size that this version of dkv "
                 "does not know",
                 body->name);
    }
}

/* protobuf-c has read what the tables gave up on. It writes the message again in the usual form. If
 * they still refuse it, it is invalid. */
static int deliver_unusual(void *user, const ProtobufCMessage *unpacked) {
    reader *r = user;
    Dkv__V1__Message *message = (Dkv__V1__Message *)unpacked; /* nobody else reads it */
    if (is_handshake(message->body_case)) dkv_wire_drop_unknown(&message->base);
    dkv_unknown_field unknown = dkv_wire_find_unknown(unpacked, 0);
    dkv_buf usual = {0};
    int err = unknown.number ? DKV_ERR_PROTOCOL : dkv_wire_append(&usual, unpacked);
    if (!err) err = deliver(r, dkv_buf_slice(&usual));
    dkv_buf_free(&usual);
    if (err && r->why) explain(r->why, message, unknown);
    return err;
}

static int read_batch(dkv_slice batch, reader *r) {
    _Alignas(max_align_t) uint8_t chunk[DKV_WIRE_CHUNK];
    dkv_wire_arena_init(&r->arena, chunk, sizeof chunk, DKV_WIRE_ITEM_MEMORY);
    return dkv_wire_each_item(batch, deliver_usual, &dkv__v1__message__descriptor, deliver_unusual,
                              r, &(uint64_t){0});
}

int dkv_wire_each_message(dkv_slice batch, void (*each)(void *user, const dkv_message *message),
                          void *user) {
    return read_batch(batch, &(reader){.each = each, .user = user});
}

void dkv_wire_explain_messages(dkv_slice batch, char *why) {
    snprintf(why, DKV_DETAIL_MAX, "a message is malformed");
    read_batch(batch, &(reader){.why = why});
}
