/* Reads and checks the messages between nodes. peer_put.c writes them. */
#include <stdio.h>

#include "base/err.h"
#include "model/bundle.h"
#include "peer.pb-c.h"
#include "ring/cluster_map.h"
#include "wire/direct.h"
#include "wire/frame.h"
#include "wire/parts.h"
#include "wire/unknown.h"
#include "wire/wire.h"

static dkv_position read_position(const Dkv__V1__Position *from) {
    return from && from->run ? (dkv_position){from->run, from->end} : (dkv_position){0};
}

static int read_horizons(const Dkv__V1__Horizons *from, dkv_horizons *out) {
    if (!from) return DKV_OK;
    if (from->n_ends != from->n_times) return DKV_ERR_PROTOCOL;
    return dkv_horizons_borrow(from->ends, from->times, from->n_ends, out);
}

static dkv_clock_verdict read_verdict(int32_t number) {
    return number < 0 ? DKV_CLOCK_WRONG : number > 0 ? DKV_CLOCK_RIGHT : DKV_CLOCK_UNKNOWN;
}

static dkv_leaving read_leaving(bool returns) {
    return returns ? DKV_LEAVING_RESTARTS : DKV_LEAVING_STOPS;
}

static int read_use(uint32_t use, uint8_t *out) {
    if (use > DKV_USE_READ) return DKV_ERR_PROTOCOL;
    *out = (uint8_t)use;
    return DKV_OK;
}

static int read_hello(const Dkv__V1__Hello *from, dkv_hello *out) {
    *out = (dkv_hello){
        .cluster_id = from->cluster_id,
        .epoch = from->epoch,
        .map_digest = from->map_digest,
        .replication = from->replication,
        .n_members = from->members,
        .store_id = from->store_id,
        .remembers = from->remembers,
        .position = read_position(from->position),
        .remembered_position = read_position(from->remembered_position),
        .lost_ms = from->lost_ms,
        .lost_acked_ms = from->lost_acked_ms,
        .horizons = {.least = from->horizon, .latest = from->horizon},
        .in_sync = from->in_sync,
        .time = {from->wall_ms, read_verdict(from->clock_verdict), from->corrected_ms},
        .features = {from->highest_feature_level ? from->highest_feature_level : 1,
                     from->feature_level ? from->feature_level : 1, from->founds != 0,
                     from->founds_at},
        .leaving = from->leaving ? read_leaving(from->returns) : DKV_LEAVING_NOT,
        .settings = {from->settings.data, from->settings.len},
    };
    if (read_horizons(from->horizons, &out->horizons)) return DKV_ERR_PROTOCOL;
    if (dkv_wire_read_name(from->cluster, &out->cluster)) return DKV_ERR_PROTOCOL;
    if (dkv_wire_read_name(from->node_id, &out->node_id)) return DKV_ERR_PROTOCOL;
    if (dkv_wire_read_err(from->write_err, &out->write_err)) return DKV_ERR_PROTOCOL;
    if (read_use(from->first_use, &out->first_use)) return DKV_ERR_PROTOCOL;
    return dkv_wire_read_err(from->err, &out->err);
}

/* Reads a record without checking its key; only some messages must have one. */
static int read_record(const Dkv__V1__Record *from, dkv_record *out) {
    if ((uint32_t)from->kind > DKV_KIND_TOMBSTONE) return DKV_ERR_PROTOCOL;
    if (!dkv_type_fits((uint32_t)from->type, from->value.len)) return DKV_ERR_PROTOCOL;
    if (from->database > DKV_DATABASE_RESERVED) return DKV_ERR_PROTOCOL;
    bool has_life = from->value.len || from->expires_ms || from->type;
    if (from->kind == DKV__V1__KIND__KIND_TOMBSTONE && has_life) return DKV_ERR_PROTOCOL;
    *out = (dkv_record){
        .database = (uint8_t)from->database,
        .key = dkv_wire_read_bytes(from->key),
        .value = dkv_wire_read_bytes(from->value),
        .version = dkv_wire_read_version(from->version),
        .kind = (dkv_kind)from->kind,
        .type = (uint8_t)from->type,
        .expires_ms = from->expires_ms,
    };
    return dkv_version_is_none(out->version) ? DKV_ERR_PROTOCOL : DKV_OK;
}

static int check_key(dkv_slice key) {
    return key.len >= 1 && key.len <= DKV_KEY_MAX ? DKV_OK : DKV_ERR_PROTOCOL;
}

static int read_apply_reply(const Dkv__V1__ApplyReply *from, dkv_message *out) {
    if (dkv_wire_read_err(from->err, &out->apply_reply.err)) return DKV_ERR_PROTOCOL;
    if (dkv_wire_read_err(from->write_err, &out->apply_reply.write_err)) return DKV_ERR_PROTOCOL;
    if (read_use(from->first_use, &out->apply_reply.first_use)) return DKV_ERR_PROTOCOL;
    out->apply_reply.pressure = from->pressure;
    if ((uint32_t)from->held > DKV_PROMISED) return DKV_ERR_PROTOCOL;
    out->apply_reply.not_in_sync = from->not_in_sync;
    out->apply_reply.held = (dkv_held)from->held;
    out->apply_reply.newer = dkv_wire_read_version(from->newer);
    bool has_newer = !dkv_version_is_none(out->apply_reply.newer);
    return has_newer == (out->apply_reply.held != DKV_HELD) ? DKV_OK : DKV_ERR_PROTOCOL;
}

static int read_bundle(ProtobufCBinaryData from, dkv_slice *out) {
    *out = dkv_wire_read_bytes(from);
    return dkv_bundle_items_are_valid(*out) ? DKV_OK : DKV_ERR_PROTOCOL;
}

static int read_fetch_reply(const Dkv__V1__FetchReply *from, dkv_message *out) {
    out->fetch_reply.in_sync = from->in_sync;
    out->fetch_reply.durable = from->durable;
    out->fetch_reply.version_only = from->version_only;
    out->fetch_reply.serves = from->serves;
    out->fetch_reply.is_behind = from->is_behind;
    out->fetch_reply.is_final = from->is_final;
    out->fetch_reply.len_bytes = from->len_bytes;
    out->fetch_reply.horizon = from->horizon;
    out->fetch_reply.promised = dkv_wire_read_version(from->promised);
    out->fetch_reply.last_write = dkv_wire_read_version(from->last_write);
    if (dkv_wire_read_err(from->err, &out->fetch_reply.err)) return DKV_ERR_PROTOCOL;
    if ((from->err == 0) != (from->record != NULL)) return DKV_ERR_PROTOCOL;
    if (!from->record) return DKV_OK;
    if (from->record->key.len > DKV_KEY_MAX) return DKV_ERR_PROTOCOL;
    return read_record(from->record, &out->fetch_reply.record);
}

/* The forwarding node has already checked the request, so a request outside its limits is an error
 * of that node. */
static int read_forward(const Dkv__V1__Forward *from, dkv_request *out) {
    if (!from->request) return DKV_ERR_PROTOCOL;
    dkv_wire_read_request(from->request, out);
    if (from->decides && out->op == DKV_OP_GET) out->condition = DKV_IF_ANY;
    out->peer.grant = dkv_wire_read_bytes(from->grant);
    out->peer.is_step = from->is_step && out->op == DKV_OP_COMMAND;
    out->peer.has_script_hashes = from->has_script_hashes;
    if (from->passes > UINT8_MAX || from->avoids > DKV_NUMBERS_MAX) return DKV_ERR_PROTOCOL;
    out->ticket = dkv_wire_read_version(from->ticket);
    out->peer.passes = (uint8_t)from->passes;
    out->peer.avoids = (uint16_t)from->avoids;
    if (from->paid > DKV_PAID_ANY || read_use(from->use, &out->peer.use)) return DKV_ERR_PROTOCOL;
    if (out->peer.use == DKV_USE_READ)
        return DKV_ERR_PROTOCOL; /* only steps that store have a use */
    out->peer.paid = (uint8_t)from->paid;
    out->peer.weight = from->is_light ? DKV_WEIGHT_LIGHT : DKV_WEIGHT_FIXED;
    out->peer.is_group = from->is_group;
    out->peer.publishes = from->publishes;
    out->peer.no_touch = from->no_touch;
    out->peer.wants_end = from->wants_end;
    out->peer.may_park = from->may_park;
    out->peer.notifies = from->notifies & DKV_CLASSES_ALL;
    out->peer.awaits_briefly = from->awaits_briefly;
    out->peer.is_ordered = from->is_ordered;
    out->awaits_all |= from->awaits_all != 0;
    return out->local.is_spelled_out || dkv_request_check(out, NULL) ? DKV_ERR_PROTOCOL : DKV_OK;
}

static int read_forward_reply(const Dkv__V1__Message *from, dkv_reply *out) {
    int err = dkv_wire_read_reply(from->forward_reply, out);
    out->hands_over = from->hands_over != 0;
    out->was_expired = from->was_expired != 0;
    out->tells_end = from->told_end != 0;
    if (out->tells_end) out->ttl_ms = from->told_end - 1;
    out->parked_us = from->parked_us;
    if (err || !from->n_missing) return err;
    out->has_awaited = true;
    return out->err ? DKV_ERR_PROTOCOL
                    : dkv_wire_read_names(from->n_missing, from->missing, &out->missing);
}

static int read_terms(const Dkv__V1__Terms *from, dkv_terms *out) {
    if (from->kind > DKV_TERMS_OFFER) return DKV_ERR_PROTOCOL;
    *out = (dkv_terms){.kind = (dkv_terms_kind)from->kind,
                       .previous = {from->previous_hlc, from->previous_origin},
                       .receipts = dkv_wire_read_bytes(from->receipts),
                       .checks = dkv_wire_read_bytes(from->checks),
                       .last_write = dkv_wire_read_version(from->last_write),
                       .is_ordered = from->is_ordered};
    return DKV_OK;
}

static int read_trace(const Dkv__V1__Trace *from, dkv_trace_body *out) {
    if (from->traced > DKV_TRACED_UNSURE) return DKV_ERR_PROTOCOL;
    *out = (dkv_trace_body){.token = from->token,
                            .ticket = dkv_wire_read_version(from->ticket),
                            .start = from->start,
                            .from = dkv_wire_read_version(from->from),
                            .traced = (dkv_traced)from->traced,
                            .receipt = dkv_wire_read_bytes(from->receipt)};
    return DKV_OK;
}

static int read_fetch(const Dkv__V1__Fetch *from, dkv_message *out) {
    if (from->database > DKV_DATABASE_RESERVED) return DKV_ERR_PROTOCOL;
    out->fetch.database = (uint8_t)from->database;
    out->fetch.key = dkv_wire_read_bytes(from->key);
    out->fetch.hash = (dkv_key_hash){from->token, from->tag};
    out->fetch.version_only = from->version_only;
    out->fetch.is_fresh = from->is_fresh;
    out->fetch.needs_no_vote = from->needs_no_vote;
    out->fetch.is_first = from->is_first;
    out->fetch.ballot = dkv_wire_read_version(from->ballot);
    return from->key.len <= DKV_KEY_MAX ? DKV_OK : DKV_ERR_PROTOCOL;
}

static int read_sums(const Dkv__V1__Sums *from, dkv_sums_request *out) {
    if (from->n_bounds % 2 || from->n_bounds > 2u * DKV_SUMS_RANGES_MAX) return DKV_ERR_PROTOCOL;
    if (from->parts < 1 || from->parts > DKV_SUMS_PARTS_MAX) return DKV_ERR_PROTOCOL;
    for (size_t i = 0; i < from->n_bounds; i += 2) {
        if (from->bounds[i] > from->bounds[i + 1]) return DKV_ERR_PROTOCOL;
    }
    *out = (dkv_sums_request){(uint32_t)(from->n_bounds / 2), from->parts, from->bounds};
    return out->n ? DKV_OK : DKV_ERR_PROTOCOL;
}

static int read_sums_reply(const Dkv__V1__SumsReply *from, dkv_sums *out) {
    if (from->n_counts != from->n_digests) return DKV_ERR_PROTOCOL;
    if (from->n_counts > DKV_SUMS_RANGES_MAX * DKV_SUMS_PARTS_MAX) return DKV_ERR_PROTOCOL;
    if (from->n_horizons > DKV_SUMS_RANGES_MAX) return DKV_ERR_PROTOCOL;
    *out = (dkv_sums){(uint32_t)from->n_counts, from->counts, from->digests,
                      (uint32_t)from->n_horizons, from->horizons};
    return DKV_OK;
}

static bool has_columns(const Dkv__V1__ListReply *from, size_t n) {
    return from->n_tags == n && from->n_hlcs == n && from->n_origins == n && from->n_sizes == n;
}

static int read_list_reply(const Dkv__V1__ListReply *from, dkv_list *out) {
    size_t n = from->n_tokens;
    if (n > DKV_LIST_MAX || !has_columns(from, n) || (from->more && n == 0)) {
        return DKV_ERR_PROTOCOL;
    }
    for (size_t i = 0; i < n; i++) {
        dkv_key_hash hash = {from->tokens[i], from->tags[i]};
        if (i > 0 &&
            dkv_key_hash_cmp((dkv_key_hash){from->tokens[i - 1], from->tags[i - 1]}, hash) >= 0) {
            return DKV_ERR_PROTOCOL;
        }
        if (dkv_version_is_none((dkv_version){from->hlcs[i], from->origins[i]})) {
            return DKV_ERR_PROTOCOL;
        }
    }
    *out = (dkv_list){(uint32_t)n,   from->more,  from->tokens,      from->tags,   from->hlcs,
                      from->origins, from->sizes, from->serves != 0, from->horizon};
    return DKV_OK;
}

static int read_missed(const Dkv__V1__Missed *from, dkv_missed *out) {
    if (from->member >= DKV_NUMBERS_MAX || from->n_tokens > DKV_MISSED_MAX) return DKV_ERR_PROTOCOL;
    *out = (dkv_missed){(uint16_t)from->member, (uint32_t)from->n_tokens, from->tokens};
    return DKV_OK;
}

static int read_read_times(const Dkv__V1__ReadTimes *from, dkv_read_times_body *out) {
    if (from->rows.len > DKV_READ_TIMES_MAX) return DKV_ERR_PROTOCOL;
    *out = (dkv_read_times_body){from->cursor, from->epoch, {from->rows.data, from->rows.len}};
    return DKV_OK;
}

static int read_touch(const Dkv__V1__Touch *from, dkv_touched *out) {
    if (from->n_tokens > DKV_TOUCHED_MAX) return DKV_ERR_PROTOCOL;
    *out = (dkv_touched){(uint32_t)from->n_tokens, from->tokens};
    return DKV_OK;
}

static int read_page_batch(const Dkv__V1__PageBatch *from, dkv_message *out) {
    bool lacks_ids = out->kind == DKV_MSG_FETCH_PAGES && from->n_ids == 0;
    if (lacks_ids || from->n_ids > DKV_FETCH_PAGES_MAX) return DKV_ERR_PROTOCOL;
    out->page_batch = (dkv_page_batch){.token = from->token,
                                       .n_ids = (uint32_t)from->n_ids,
                                       .ids = from->ids,
                                       .is_for_run = from->for_run != 0,
                                       .list = dkv_wire_read_bytes(from->list)};
    if (!dkv_page_list_is_valid(out->page_batch.list)) return DKV_ERR_PROTOCOL;
    return dkv_wire_read_err(from->err, &out->page_batch.err) ? DKV_ERR_PROTOCOL : DKV_OK;
}

static int read_cut(const Dkv__V1__Cut *from, dkv_cut_body *out) {
    if (from->step < DKV_CUT_HOLD || from->step > DKV_CUT_RECORD) return DKV_ERR_PROTOCOL;
    if (from->list.len % DKV_CUT_ENTRY_BYTES) return DKV_ERR_PROTOCOL;
    *out = (dkv_cut_body){.step = (dkv_cut_step)from->step,
                          .snapshot = from->snapshot,
                          .epoch = from->epoch,
                          .hold_ms = from->hold_ms,
                          .is_admin = from->is_admin != 0,
                          .databases = from->databases,
                          .from = {from->from_token, from->from_tag},
                          .upto = {from->upto_token, from->upto_tag},
                          .is_unsure = from->is_unsure != 0,
                          .list = dkv_wire_read_bytes(from->list)};
    if (dkv_wire_read_err(from->err, &out->err)) return DKV_ERR_PROTOCOL;
    if (!from->record) return DKV_OK;
    return read_record(from->record, &out->record) ? DKV_ERR_PROTOCOL : check_key(out->record.key);
}

static int read_new_pages(const Dkv__V1__Message *from, dkv_message *out) {
    if (from->pages_proof > DKV_PAGES_ALL) return DKV_ERR_PROTOCOL;
    out->pages = (dkv_new_pages){dkv_wire_read_bytes(from->new_pages), from->pages_proof};
    out->is_awaited = from->awaited != 0;
    return dkv_page_list_is_valid(out->pages.list) ? DKV_OK : DKV_ERR_PROTOCOL;
}

static int read_subscription(const Dkv__V1__Subscription *from, dkv_subscription *out) {
    *out = (dkv_subscription){
        {from->token, from->tag}, dkv_wire_read_version(from->version), from->ends != 0};
    return DKV_OK;
}

static int read_feed(const Dkv__V1__Feed *from, dkv_feed_body *out) {
    size_t len = from->reports.len;
    *out = (dkv_feed_body){.after = from->after,
                           .reports = dkv_wire_read_bytes(from->reports),
                           .names = dkv_wire_read_bytes(from->names),
                           .wants_names = from->wants_names,
                           .stem = dkv_wire_read_bytes(from->stem)};
    dkv_slice left = out->names;
    for (dkv_key_name name; dkv_key_names_next(&left, &name);) continue;
    bool is_too_long = len + out->names.len > DKV_FEED_BYTES_MAX || out->stem.len > DKV_STEM_MAX;
    return len % DKV_REPORT_BYTES || left.len || is_too_long ? DKV_ERR_PROTOCOL : DKV_OK;
}

static int read_lease(const Dkv__V1__Lease *from, dkv_lease *out) {
    *out = (dkv_lease){.epoch = from->epoch,
                       .asked_ns = from->asked_ns,
                       .compares = from->compares,
                       .last = from->last,
                       .term = from->term,
                       .digest = {.lo = from->digest_low, .hi = from->digest_high}};
    return DKV_OK;
}

static int read_broadcast(const Dkv__V1__Broadcast *from, dkv_broadcast_body *out) {
    if (from->channel.len > DKV_CHANNEL_MAX || from->payload.len > DKV_VALUE_MAX ||
        from->database >= DKV_DATABASES || from->kind > DKV_PUBLICATION_BARRIER) {
        return DKV_ERR_PROTOCOL;
    }
    if (from->total ? from->total > DKV_LONG_MAX || !from->payload.len || from->kind ||
                          (uint64_t)from->offset + from->payload.len > from->total
                    : from->offset) {
        return DKV_ERR_PROTOCOL;
    }
    *out = (dkv_broadcast_body){
        .ledger = {from->run, from->former_run, from->losses, from->is_final, from->gaps,
                   from->passed, from->turns, from->former_publisher, from->doubt},
        .number = from->number,
        .has_publication = from->has_publication,
        .publication = {dkv_wire_read_bytes(from->channel), dkv_wire_read_bytes(from->payload),
                        (uint8_t)from->database, from->is_sharded, (dkv_publication_kind)from->kind,
                        NULL},
        .total = from->total,
        .offset = from->offset,
        .receivers = from->receivers,
        .is_unreached = from->is_unreached};
    return DKV_OK;
}

static int read_vote(const Dkv__V1__Vote *from, dkv_vote *out) {
    *out = (dkv_vote){.epoch = from->epoch,
                      .ballot = from->ballot,
                      .accepted = from->accepted,
                      .map = dkv_wire_read_bytes(from->map),
                      .granted = from->granted,
                      .forgot = from->forgot};
    return DKV_OK;
}

static int read_move(const Dkv__V1__Progress *from, dkv_progress *out) {
    *out = (dkv_progress){from->epoch, from->drained, from->complete};
    return DKV_OK;
}

static int read_close(const Dkv__V1__Closing *from, dkv_closing *out) {
    if (from->n_missing > DKV_NUMBERS_MAX) return DKV_ERR_PROTOCOL;
    *out = (dkv_closing){.epoch = from->epoch,
                         .closed = from->closed,
                         .compared = from->compared,
                         .n_missing = (uint32_t)from->n_missing,
                         .missing = from->missing};
    return read_horizons(from->horizons, &out->horizons);
}

static dkv_unknown_field find_unknown(const Dkv__V1__Message *message) {
    bool is_handshake = message->body_case == DKV__V1__MESSAGE__BODY_HELLO ||
                        message->body_case == DKV__V1__MESSAGE__BODY_HELLO_REPLY;
    return is_handshake ? (dkv_unknown_field){0} : dkv_wire_find_unknown(&message->base, 0);
}

static int read_ping(const Dkv__V1__Ping *from, dkv_message *out) {
    out->ping.remembers = from->remembers;
    out->ping.is_slow = from->is_slow;
    return DKV_OK;
}

static int read_pong(const Dkv__V1__Pong *from, dkv_message *out) {
    out->pong.time =
        (dkv_told_time){from->wall_ms, read_verdict(from->clock_verdict), from->corrected_ms};
    if (read_use(from->first_use, &out->pong.first_use)) return DKV_ERR_PROTOCOL;
    out->pong.pressure = from->pressure;
    out->pong.busy_ms = from->busy_ms;
    return dkv_wire_read_err(from->write_err, &out->pong.write_err);
}

static int read_message(const Dkv__V1__Message *from, dkv_message *out) {
    int err;
    if (find_unknown(from).number) return DKV_ERR_PROTOCOL;
    if ((uint32_t)from->late > DKV_LATE_CONFIRMED) return DKV_ERR_PROTOCOL;
    *out = (dkv_message){.kind = (dkv_message_kind)from->body_case,
                         .id = from->id,
                         .log_end = from->log_end,
                         .speed = from->speed,
                         .horizon = from->horizon,
                         .late = (dkv_late)from->late,
                         .is_tentative = from->tentative != 0};
    if (from->terms && read_terms(from->terms, &out->terms)) return DKV_ERR_PROTOCOL;
    if (read_new_pages(from, out)) return DKV_ERR_PROTOCOL;
    switch (from->body_case) {
    case DKV__V1__MESSAGE__BODY_HELLO: return read_hello(from->hello, &out->hello);
    case DKV__V1__MESSAGE__BODY_HELLO_REPLY: return read_hello(from->hello_reply, &out->hello);
    case DKV__V1__MESSAGE__BODY_PING: return read_ping(from->ping, out);
    case DKV__V1__MESSAGE__BODY_PONG: return read_pong(from->pong, out);
    case DKV__V1__MESSAGE__BODY_APPLY:
        err = read_record(from->apply, &out->apply);
        return err ? err : check_key(out->apply.key);
    case DKV__V1__MESSAGE__BODY_APPLY_REPLY: return read_apply_reply(from->apply_reply, out);
    case DKV__V1__MESSAGE__BODY_BUNDLE: return read_bundle(from->bundle, &out->bundle);
    case DKV__V1__MESSAGE__BODY_FETCH: return read_fetch(from->fetch, out);
    case DKV__V1__MESSAGE__BODY_FETCH_REPLY: return read_fetch_reply(from->fetch_reply, out);
    case DKV__V1__MESSAGE__BODY_FORWARD: return read_forward(from->forward, &out->forward);
    case DKV__V1__MESSAGE__BODY_FORWARD_REPLY: return read_forward_reply(from, &out->forward_reply);
    case DKV__V1__MESSAGE__BODY_SUMS: return read_sums(from->sums, &out->sums);
    case DKV__V1__MESSAGE__BODY_SUMS_REPLY:
        return read_sums_reply(from->sums_reply, &out->sums_reply);
    case DKV__V1__MESSAGE__BODY_LIST:
        out->list = (dkv_list_request){{from->list->token, from->list->tag}, from->list->last};
        return DKV_OK;
    case DKV__V1__MESSAGE__BODY_LIST_REPLY:
        return read_list_reply(from->list_reply, &out->list_reply);
    case DKV__V1__MESSAGE__BODY_WATCH:
    case DKV__V1__MESSAGE__BODY_CHANGED: return read_subscription(from->watch, &out->subscription);
    case DKV__V1__MESSAGE__BODY_READ_TIMES:
    case DKV__V1__MESSAGE__BODY_READ_TIMES_REPLY:
        return read_read_times(from->read_times, &out->read_times);
    case DKV__V1__MESSAGE__BODY_PAGES:
    case DKV__V1__MESSAGE__BODY_FETCH_PAGES:
    case DKV__V1__MESSAGE__BODY_PAGES_REPLY: return read_page_batch(from->pages, out);
    case DKV__V1__MESSAGE__BODY_CUT:
    case DKV__V1__MESSAGE__BODY_CUT_REPLY: return read_cut(from->cut, &out->cut);
    case DKV__V1__MESSAGE__BODY_FOLLOW:
    case DKV__V1__MESSAGE__BODY_REPORTS: return read_feed(from->follow, &out->feed);
    case DKV__V1__MESSAGE__BODY_TOUCH: return read_touch(from->touch, &out->touched);
    case DKV__V1__MESSAGE__BODY_MISSED: return read_missed(from->missed, &out->missed);
    case DKV__V1__MESSAGE__BODY_BROADCAST:
    case DKV__V1__MESSAGE__BODY_BROADCAST_REPLY:
        return read_broadcast(from->broadcast, &out->broadcast);
    case DKV__V1__MESSAGE__BODY_TRACE:
    case DKV__V1__MESSAGE__BODY_TRACE_REPLY: return read_trace(from->trace, &out->trace);
    case DKV__V1__MESSAGE__BODY_NOTICE:
    case DKV__V1__MESSAGE__BODY_CONFIRM:
        out->attempt = dkv_wire_read_version(from->notice);
        return DKV_OK;
    case DKV__V1__MESSAGE__BODY_CANCEL: out->cancel.is_pop = from->cancel->is_pop; return DKV_OK;
    case DKV__V1__MESSAGE__BODY_MAP: out->map = dkv_wire_read_bytes(from->map->map); return DKV_OK;
    case DKV__V1__MESSAGE__BODY_VOTE: return read_vote(from->vote, &out->vote);
    case DKV__V1__MESSAGE__BODY_VOTE_REPLY: return read_vote(from->vote_reply, &out->vote);
    case DKV__V1__MESSAGE__BODY_MOVE: return read_move(from->move, &out->move);
    case DKV__V1__MESSAGE__BODY_MOVE_REPLY: return read_move(from->move_reply, &out->move);
    case DKV__V1__MESSAGE__BODY_CLOSE: return read_close(from->close, &out->close);
    case DKV__V1__MESSAGE__BODY_CLOSE_REPLY: return read_close(from->close_reply, &out->close);
    case DKV__V1__MESSAGE__BODY_UPGRADE:
    case DKV__V1__MESSAGE__BODY_UPGRADE_REPLY:
        out->upgrade = (dkv_level_promise){from->upgrade->epoch, from->upgrade->level};
        return DKV_OK;
    case DKV__V1__MESSAGE__BODY_LEAVING:
        out->leaving = read_leaving(from->leaving->returns);
        return DKV_OK;
    case DKV__V1__MESSAGE__BODY_LEASE:
    case DKV__V1__MESSAGE__BODY_LEASE_REPLY: return read_lease(from->lease, &out->lease);
    case DKV__V1__MESSAGE__BODY_REVOKE:
    case DKV__V1__MESSAGE__BODY_REVOKE_REPLY:
    case DKV__V1__MESSAGE__BODY_LEAVING_REPLY:
    case DKV__V1__MESSAGE__BODY_RETURNED:
    case DKV__V1__MESSAGE__BODY_RETURNED_REPLY: return DKV_OK;
    default: return DKV_ERR_PROTOCOL;
    }
}

typedef struct message_sink {
    void (*each)(void *user, const dkv_message *message);
    void *user;
} message_sink;

static bool deliver_message_directly(void *user, dkv_slice item) {
    const message_sink *sink = user;
    dkv_message message;
    if (!dkv_direct_get_message(item, &message)) return false;
    sink->each(sink->user, &message);
    return true;
}

static int deliver_message(void *user, const ProtobufCMessage *item) {
    const message_sink *sink = user;
    dkv_message message;
    int err = read_message((const Dkv__V1__Message *)item, &message);
    if (err) return err;
    sink->each(sink->user, &message);
    return DKV_OK;
}

int dkv_wire_each_message(dkv_slice batch, void (*each)(void *user, const dkv_message *message),
                          void *user) {
    message_sink sink = {each, user};
    return dkv_wire_each_item(batch, deliver_message_directly, &dkv__v1__message__descriptor,
                              deliver_message, &sink, &(uint64_t){0});
}

/* ---- refused messages ---- */

static bool is_never_direct(void *user, dkv_slice item) {
    (void)user;
    (void)item;
    return false;
}

static int explain_message(void *user, const ProtobufCMessage *item) {
    const Dkv__V1__Message *from = (const Dkv__V1__Message *)item;
    dkv_message message;
    int err = read_message(from, &message);
    if (!err) return DKV_OK;
    dkv_unknown_field unknown = find_unknown(from);
    const ProtobufCFieldDescriptor *body =
        protobuf_c_message_descriptor_get_field(item->descriptor, from->body_case);
    if (unknown.number) {
        snprintf(user, DKV_DETAIL_MAX, "this version of dkv does not know field %u of %s",
                 (unsigned)unknown.number, unknown.message);
    } else if (body) {
        snprintf(user, DKV_DETAIL_MAX,
                 "the message `%s` has a kind, an error code or a size that this version of dkv "
                 "does not know",
                 body->name);
    }
    return err;
}

void dkv_wire_explain_messages(dkv_slice batch, char *why) {
    snprintf(why, DKV_DETAIL_MAX, "a message is malformed");
    dkv_wire_each_item(batch, is_never_direct, &dkv__v1__message__descriptor, explain_message, why,
                       &(uint64_t){0});
}
