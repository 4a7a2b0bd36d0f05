/* A client that takes one snapshot and keeps it for long, as an export does. It waits for the
 * answer to each request, and dkv_campaign_advance lets it renew the snapshot. */
#include <string.h>

#include "base/err.h"
#include "campaign/campaign_state.h"
#include "snapshot/snapshot.h"
#include "store/cuts.h"

#define FIRST_CALL 0x80000000u /* those of ledgers.c are lower */
#define PATIENCE_NS (5000 * MS)
#define RENEW_NS (DKV_SNAPSHOT_KEEP_MS / 3 * MS)
#define STEP_NS 50000

static void answered(void *user, uint32_t id, const dkv_reply *reply) {
    exporter *e = user;
    if (!e->waits || id != FIRST_CALL + e->n_calls) return;
    const dkv_page *page = reply->page;
    e->waits = false;
    e->failure = reply->err;
    if (reply->err) return;
    if (page->snapshot.len > sizeof e->handle) {
        e->failure = DKV_ERR_PROTOCOL;
    } else if (page->snapshot.len) {
        memcpy(e->handle, page->snapshot.data, page->snapshot.len);
        e->handle_len = page->snapshot.len;
    } else if (e->got) {
        e->got(e->user, page);
    }
}

static void tell_all(campaign *c, dkv_snapshot_action action) {
    exporter *e = &c->exporter;
    dkv_snapshot_request request = {.action = action, .handle = {e->handle, e->handle_len}};
    for (uint16_t i = 0; e->handle_len && i < c->chaos.n_nodes; i++) {
        dkv_world_snapshot(c->world, i, 0, &request, answered, e);
    }
    e->renewed_ns = dkv_world_now(c->world);
}

void dkv_exporter_ask(campaign *c, uint16_t node, dkv_snapshot_request request) {
    exporter *e = &c->exporter;
    request.handle = (dkv_slice){e->handle, e->handle_len};
    request.is_admin = request.with_values = true;
    e->failure = DKV_ERR_UNAVAILABLE;
    e->waits = true;
    if (!dkv_world_snapshot(c->world, node, FIRST_CALL + ++e->n_calls, &request, answered, e)) {
        e->waits = false;
    }
}

int dkv_exporter_await(campaign *c, int holder) {
    exporter *e = &c->exporter;
    int64_t end = dkv_world_now(c->world) + PATIENCE_NS;
    int err = DKV_OK;
    while (!err && e->waits && dkv_world_now(c->world) < end) {
        dkv_node *running = holder < 0 ? NULL : dkv_world_node(c->world, (uint16_t)holder);
        if (running && dkv_store_cuts(dkv_node_store(running))) return DKV_OK;
        err = dkv_world_run_for(c->world, STEP_NS);
    }
    e->waits = false;
    return err;
}

void dkv_exporter_step(campaign *c) {
    if (dkv_world_now(c->world) >= c->exporter.renewed_ns + RENEW_NS) {
        tell_all(c, DKV_SNAPSHOT_RENEW);
    }
}

void dkv_exporter_end(campaign *c, bool dies) {
    if (!dies) tell_all(c, DKV_SNAPSHOT_END);
    c->exporter = (exporter){.n_calls = c->exporter.n_calls};
}
