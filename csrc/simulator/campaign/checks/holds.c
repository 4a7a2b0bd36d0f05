/* Checks how snapshots are taken (snapshot/snapshot.h, rules 2 to 4). A witness must have made its
 * cut before the moment, and must have confirmed no later record until then. Readers notice a
 * breach only if a transaction falls into the gap, so this check follows the messages instead. The
 * starter sends none to itself, and is not checked. */
#include <stdlib.h>

#include "base/err.h"
#include "base/map.h"
#include "campaign/campaign_state.h"

/* The latest hold of a node. */
struct hold {
    uint64_t snapshot;
    dkv_map cut;       /* the records of the store when it answered HOLD, by `id_of` */
    const char *fault; /* why it must not become a witness; NULL: it may */
};

static uint64_t id_of(dkv_key_hash hash, dkv_version version) {
    return (hash.token + version.hlc) * 31 + version.origin;
}

static int note_cut(hold *h, const dkv_store *store, uint64_t snapshot) {
    dkv_key_hash at = {0};
    dkv_store_entry entry;
    int err = DKV_OK;
    dkv_map_free(&h->cut);
    h->snapshot = snapshot;
    h->fault = "made its cut after the moment";
    while (!err && !dkv_store_next(store, at, &at, &entry)) {
        err = dkv_map_set(&h->cut, id_of(at, entry.version), h);
        if (!dkv_key_hash_next(&at)) break;
    }
    return err;
}

static void note_moment(hold *h, const dkv_store *store) {
    dkv_key_hash at = {0};
    dkv_store_entry entry;
    h->fault = NULL;
    while (!dkv_store_next(store, at, &at, &entry)) {
        if (entry.durable && !dkv_map_get(&h->cut, id_of(at, entry.version))) {
            h->fault = "confirmed a record between its cut and the moment";
        }
        if (!dkv_key_hash_next(&at)) break;
    }
}

int dkv_holds_begin(campaign *c) {
    c->holds.all = calloc(c->chaos.n_nodes, sizeof *c->holds.all);
    return c->holds.all ? DKV_OK : DKV_ERR_NO_MEMORY;
}

void dkv_holds_see(campaign *c, uint16_t from, uint16_t to, const dkv_message *message) {
    bool is_reply = message->kind == DKV_MSG_CUT_REPLY;
    if (!is_reply && message->kind != DKV_MSG_CUT) return;
    const dkv_cut_body *body = &message->cut;
    uint16_t node = is_reply ? from : to;
    dkv_node *running = dkv_world_node(c->world, node);
    hold *h = &c->holds.all[node];
    if (!running || body->err) return;
    if (is_reply && body->step == DKV_CUT_HOLD) {
        if (note_cut(h, dkv_node_store(running), body->snapshot)) c->holds.err = DKV_ERR_NO_MEMORY;
    } else if (body->step != DKV_CUT_RELEASE || body->snapshot != h->snapshot) {
        return;
    } else if (!is_reply) { /* the starter sends all these in one step */
        note_moment(h, dkv_node_store(running));
    } else if (h->fault) {
        c->holds.fault = h->fault;
        c->holds.witness = node;
    }
}

bool dkv_holds_check(const campaign *c, int *err, dkv_violation *out) {
    if ((*err = c->holds.err)) return false;
    return !c->holds.fault ||
           dkv_check_fail(out, DKV_RULE_WRONG_SNAPSHOT, NO_OP, NO_OP,
                          "node %u is a witness, but has %s", c->holds.witness, c->holds.fault);
}

void dkv_holds_free(campaign *c) {
    for (uint16_t i = 0; c->holds.all && i < c->chaos.n_nodes; i++) {
        dkv_map_free(&c->holds.all[i].cut);
    }
    free(c->holds.all);
}
