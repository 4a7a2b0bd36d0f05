/* Begins requests for one key: those of clients and peers, those of other parts of this node, and
 * the deletions of keys that have ended. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "coordinator/edit/ended.h"
#include "coordinator/edit/internal.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/relay.h"
#include "coordinator/write/internal.h"
#include "replica/touches.h"

/* Countdowns delete at most DELETES_MAX keys every DELETES_MS milliseconds. */
#define DELETES_MAX 32u
#define DELETES_MS 2u

static void list_request(dkv_replica *replica, request *r) {
    dkv_request_enlist(&replica->coordinator->requests, r);
    replica->counts.requests++;
}

void dkv_coordinator_refuse_leaving(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                    dkv_op op) {
    dkv_reply reply = {.err = DKV_ERR_UNAVAILABLE,
                       .detail = dkv_slice_of("the node is stopping"),
                       .restarting = true};
    if (dkv_op_writes(op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    dkv_replica_reply(replica, at, to, op, &reply);
}

/* Creates a read or a write with a copy of the key, registers it and sets its timer. Returns NULL
 * if there is no memory. */
static request *request_new(dkv_replica *replica, const dkv_moment *at, reply_to to,
                            const dkv_request *asked, dkv_key_hash hash) {
    bool reads = !dkv_op_writes(asked->op) && !asked->condition;
    size_t size = reads ? sizeof(read_request) : sizeof(write_request);
    request *r = calloc(1, size + asked->key.len);
    if (!r) return NULL;
    uint8_t *key = (uint8_t *)r + size;
    memcpy(key, asked->key.data, asked->key.len);
    r->is_write = !reads;
    r->to = to;
    r->op = asked->op;
    r->level = dkv_request_is_decided(asked) ? dkv_request_level(asked) : asked->level;
    r->in_bulk =
        asked->local.in_bulk && dkv_has(replica->options.features->level, DKV_FEATURE_RELAYS);
    r->in_bulk |= dkv_op_writes(asked->op) && !to.link && dkv_relay_is_crowded(replica);
    r->database = asked->database;
    r->key = (dkv_slice){key, asked->key.len};
    r->hash = hash;
    r->deadline_ns = dkv_kept_deadline_ns(at, asked);
    r->waits_until_ns = dkv_kept_waits_until_ns(at, asked);
    dkv_request *own = reads ? &((read_request *)r)->asked : &((write_request *)r)->asked;
    *own = *asked;
    own->key = r->key;
    own->level = r->level;
    own->is_fresh &= reads && r->level <= DKV_LEVEL_ONE;
    own->local.is_spelled_out = false;
    if (asked->local.announces)
        own->peer.notifies =
            dkv_notifier_classes(replica, at) & dkv_ended_classes(asked->local.announces);
    if (asked->op != DKV_OP_PUT && asked->op != DKV_OP_COMMAND) own->value = (dkv_slice){0};
    own->conditions = own->transaction_id = own->peer.grant = (dkv_slice){0}; /* of transactions */
    dkv_replica_place_request(replica, r);
    if (!dkv_replica_task_set_timer(replica, &r->task, r->deadline_ns) &&
        !dkv_replica_task_add(replica, &r->task, reads ? &dkv_read_kind : &dkv_write_kind)) {
        list_request(replica, r);
        return r;
    }
    dkv_replica_task_remove(replica, &r->task);
    dkv_placement_release(r->placement);
    free(r);
    return NULL;
}

static void begin_write(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_request *asked = &w->asked;
    if (!asked->copies) asked->version.hlc &= ~DKV_HLC_FLAGS;
    if (!dkv_request_is_decided(asked)) { /* it may become an update, but these stay void */
        if (!dkv_ticket_is_marked(asked->ticket)) asked->ticket = (dkv_version){0};
        asked->wants_previous = false;
    } else if (!dkv_write_let_decide(w)) {
        dkv_write_refuse(replica, at, w, DKV_ERR_NO_MEMORY, "the node is out of memory");
        return;
    }
    if (asked->peer.is_step) dkv_step_prepare(w->update, asked);
    if (w->update) dkv_write_note_on_time(at, w);
    dkv_write_begin(replica, at, w);
}

void dkv_coordinator_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                           const dkv_request *asked) {
    dkv_coordinator_begin_hashed(replica, at, to, asked, dkv_request_hash(asked));
}

void dkv_coordinator_begin_hashed(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                  const dkv_request *asked, dkv_key_hash hash) {
    if (replica->coordinator->restart.phase > DKV_LEAVE_DRAINS) {
        dkv_coordinator_refuse_leaving(replica, at, to, asked->op);
        return;
    }
    if (replica->counts.requests >= DKV_REQUESTS_MAX) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY,
                           "too many requests in flight in this node: try again later");
        return;
    }
    if (replica->caches && asked->peer.is_step && dkv_caches_refuse_step(replica, at, to, asked))
        return;
    size_t forwarded_bytes = to.link ? asked->key.len + asked->value.len : 0;
    if (replica->coordinator->forwarded_bytes + forwarded_bytes > DKV_FORWARDED_BYTES_MAX) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY,
                           "too many forwarded bytes in flight in this node: try again later");
        return;
    }
    if (!dkv_is_settings_key(asked->database, asked->key)) replica->served_ns = at->now_ns;
    bool may_touch = replica->caches && asked->op == DKV_OP_GET && !to.link && !to.callee;
    if (may_touch && dkv_touches_apply_to(replica, asked))
        dkv_touches_add(replica, at, asked->database, hash.token);
    if (dkv_read_at_once(replica, at, to, asked, hash)) return;
    request *r = request_new(replica, at, to, asked, hash);
    if (r) replica->coordinator->forwarded_bytes += r->forwarded_bytes = forwarded_bytes;
    if (!r) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_NO_MEMORY,
                           "the node is out of memory");
    } else if (!r->is_write) {
        dkv_read_begin(replica, at, (read_request *)r);
    } else {
        begin_write(replica, at, (write_request *)r);
    }
}

/* ---- keys that have ended ---- */

/* Other nodes do not know the condition on the end, so the deletion is never forwarded. */
void dkv_coordinator_delete_ended(dkv_replica *replica, const dkv_moment *at,
                                  const dkv_record *record, dkv_condition condition) {
    dkv_request asked = {.op = DKV_OP_DELETE,
                         .condition = condition,
                         .local.announces = (uint8_t)dkv_ended_kind(record),
                         .database = record->database,
                         .key = record->key};
    request *r =
        request_new(replica, at, (reply_to){.link = NOBODY}, &asked, dkv_request_hash(&asked));
    write_request *w = (write_request *)r;
    if (!r) return;
    if (r->own_place < 0 || !dkv_write_let_decide(w)) {
        dkv_write_refuse(replica, at, w, DKV_ERR_UNAVAILABLE, "");
        return;
    }
    if (!DKV_PLANTED(DELETE_ANY_END)) w->update->if_end_ms = dkv_end_ms(record->expires_ms);
    dkv_write_begin(replica, at, w);
}

int64_t dkv_coordinator_countdowns_due(const dkv_replica *replica) {
    if (replica->is_stopping) return INT64_MAX;
    int64_t due_ns = dkv_timers_next(&replica->countdowns.timers);
    return due_ns > replica->coordinator->deletes_ns ? due_ns : replica->coordinator->deletes_ns;
}

/* Half of DKV_REQUESTS_MAX stays free for clients. */
void dkv_coordinator_end_countdowns(dkv_replica *replica, const dkv_moment *at) {
    dkv_record record;
    if (at->now_ns < dkv_coordinator_countdowns_due(replica)) return;
    replica->coordinator->deletes_ns = at->now_ns + dkv_ns_of_ms(DELETES_MS);
    for (unsigned i = 0; i < DELETES_MAX && replica->counts.requests < DKV_REQUESTS_MAX / 2; i++) {
        if (!dkv_countdowns_next(&replica->countdowns, at, replica->options.store, &record)) return;
        dkv_coordinator_delete_ended(replica, at, &record, DKV_IF_PRESENT);
    }
}
