/* What ordinary writes (write.c) and those on which a majority decides (update.c) have in common,
 * above all how they end. */
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/request/internal.h"
#include "heal/heal.h"
#include "value/request.h"

void dkv_write_del(dkv_replica *replica, write_request *w) {
    dkv_placement_release(w->r.placement);
    dkv_buf_free(&w->value_copy);
    if (w->update) dkv_replica_drop(replica, &w->update->value);
    if (w->update) dkv_lanes_release(&replica->coordinator->lanes, w->update->lane);
    free(w->update);
    free(w);
}

int dkv_write_keep_value(write_request *w) {
    if (w->value_copy.data || !w->asked.value.len) return DKV_OK;
    int err = dkv_buf_append(&w->value_copy, w->asked.value);
    if (!err) w->asked.value = dkv_buf_slice(&w->value_copy);
    return err;
}

bool dkv_write_let_decide(write_request *w) {
    dkv_request *asked = &w->asked;
    w->update = calloc(1, sizeof *w->update);
    if (!w->update) return false;
    dkv_use use =
        w->r.op == DKV_OP_PUT || w->r.op == DKV_OP_INCREMENT ? DKV_USE_ADD : DKV_USE_DELETE;
    if (w->r.op == DKV_OP_COMMAND) {
        dkv_writes room = dkv_commands_needs(asked->commands).room;
        use = dkv_writes_use(room, asked->peer.paid);
        /* A script may only read. If it writes to a full store, it runs again with its real use. */
        if (room.has_script && use == DKV_USE_FINISH) use = DKV_USE_READ;
    }
    w->update->use = (uint8_t)use;
    w->update->needs_space = use != DKV_USE_DELETE;
    w->update->gives_tickets = dkv_op_writes(w->r.op) && !asked->ticket.hlc &&
                               !asked->peer.is_step && w->r.to.link != NOBODY;
    asked->version = (dkv_version){0};
    /* Other nodes may know another default. */
    asked->level = w->r.level = dkv_op_level(w->r.op, w->r.level);
    return true;
}

dkv_outcome dkv_write_outcome(const write_request *w, dkv_outcome outcome, dkv_slice *detail) {
    if (!dkv_op_writes(w->r.op)) return DKV_OUTCOME_NONE; /* see dkv_read_let_decide */
    if (!w->was_relayed || outcome != DKV_OUTCOME_NOT_APPLIED) return outcome;
    *detail = dkv_slice_of(
        "the outcome of the write is unknown: replicas have got it, but a "
        "majority could not confirm it; " DKV_ADVICE_UNKNOWN);
    return DKV_OUTCOME_UNKNOWN;
}

static bool has_confirmed(const request *r, unsigned i) {
    return DKV_SET(r->progress[i]) & CONFIRMED;
}

/* Leaves a hint for each replica that has not confirmed the write. If this node's own store has not
 * confirmed it, leaves a hint for each replica that has, so that this node gets the record from
 * there. */
void dkv_write_leave_hints(dkv_replica *replica, const request *r) {
    for (unsigned i = 0; i < r->n; i++) {
        if (has_confirmed(r, i)) continue;
        for (unsigned k = 0; k < r->n; k++) {
            bool from_other = dkv_replica_is_own(r, i) && has_confirmed(r, k);
            if (from_other) dkv_heal_add_hint(replica->heal, r->list[k], r->hash.token);
        }
        if (dkv_replica_is_own(r, i)) continue;
        dkv_heal_add_hint(replica->heal, r->list[i], r->hash.token);
    }
}

int dkv_write_client_err(int err) {
    switch (err) {
    case DKV_ERR_BUSY:
    case DKV_ERR_NO_SPACE:
    case DKV_ERR_IO:
    case DKV_ERR_NO_MEMORY:
    case DKV_ERR_DATA_LOSS: return err;
    default: return DKV_ERR_UNAVAILABLE;
    }
}
