/* The steps of a campaign, as campaign.h lists them. */
#include <inttypes.h>

#include "base/err.h"
#include "campaign/campaign_state.h"
#include "sim/operator.h"

#define SCRUB_NS (240000 * MS)  /* to read all logs; damage delays a scrub by up to a minute */
#define GIVE_UP_NS (64000 * MS) /* scrub tries an unreadable place for so long */
#define HEAL_NS (120000 * MS)   /* from the end of all faults until the replicas are identical */

static bool check_disks(campaign *c, dkv_violation *out) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) dkv_world_power_cut(c->world, i);
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        if (!dkv_world_is_member(c->world, i)) continue;
        if (!dkv_check_disk(c->check, c->world, i, out)) return false;
    }
    return true;
}

/* Whether every node must know which keys exist. A node that has lost data does not, until its
 * peers have healed it; without peers it never does. A full disk can cause a loss too: a segment
 * that was removed without a note counts as lost (store/merge.h). */
static bool is_healed(const campaign *c) {
    bool has_peers = dkv_ring_replication(dkv_world_ring(c->world)) > 1;
    bool was_full = has_fault(c, DKV_FAULT_CAPACITY);
    return has_peers || (!was_full && !dkv_campaign_any_damage(c));
}

/* Checks that writes succeed, and reads if they must. */
static bool check_serving(campaign *c, int *err, dkv_violation *out) {
    bool reads = is_healed(c);
    for (unsigned key = 0; key < c->n_keys; key++) {
        if (reads && !dkv_campaign_must_succeed(c, DKV_OP_GET, DKV_LEVEL_ALL, key, err, out))
            return false;
        if (!dkv_campaign_must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, key, err, out)) return false;
        if (!dkv_campaign_must_succeed(c, DKV_OP_GET, DKV_LEVEL_ONE, key, err, out)) return false;
    }
    return true;
}

/* ---- listing keys ---- */

#define GAPS_EVERY 32u /* pages */

/* The last operation on the key at `token`, which makes the report show the key's history. */
static uint64_t last_op_of(const campaign *c, uint64_t token) {
    uint64_t number = dkv_world_ops(c->world);
    while (number-- > 0) {
        const dkv_sim_op *op = dkv_world_op(c->world, number);
        if (dkv_request_hash(&op->request).token == token) return number;
    }
    return NO_OP;
}

/* Whether the key with this hash is on the page `all`, and has the prefix. */
static bool has_prefix(const dkv_keys_request *request, const dkv_sim_page *all,
                       dkv_key_hash hash) {
    for (size_t i = 0; i < all->n; i++) {
        dkv_slice key = all->keys[i];
        if (dkv_key_hash_cmp(dkv_hash_key(request->database, key), hash) != 0) continue;
        return key.len >= request->prefix.len &&
               dkv_slice_eq((dkv_slice){key.data, request->prefix.len}, request->prefix);
    }
    return false;
}

/* Compares a page with the index of the node that has listed it. The index has no keys, so a
 * request with a prefix needs `all`: the page without that prefix, which ends no earlier. */
static bool check_page(const campaign *c, uint16_t node, const dkv_keys_request *request,
                       const dkv_sim_page *page, const dkv_sim_page *all, dkv_violation *out) {
    const dkv_store *store = dkv_node_store(dkv_world_node(c->world, node));
    dkv_key_hash from = request->from, hash;
    dkv_store_entry entry;
    size_t n = 0;
    while (dkv_store_next(store, from, &hash, &entry) == DKV_OK) {
        if (!page->is_last && dkv_key_hash_cmp(hash, page->next) >= 0) break;
        if (entry.kind == DKV_KIND_VALUE && entry.database == request->database &&
            (!all || has_prefix(request, all, hash)) &&
            !dkv_check_has_ended(c->check, c->world, entry.version)) {
            bool is_listed =
                n < page->n &&
                dkv_key_hash_cmp(dkv_hash_key(request->database, page->keys[n]), hash) == 0;
            if (!is_listed) {
                return dkv_check_fail(out, DKV_RULE_WRONG_LIST, last_op_of(c, hash.token), NO_OP,
                                      "node %u left out this key", node);
            }
            n++;
        }
        from = hash;
        if (!dkv_key_hash_next(&from)) break;
    }
    if (n == page->n) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_LIST, NO_OP, NO_OP,
                          "node %u listed %zu keys, but it has %zu there", node, page->n, n);
}

/* No replica has a key in a gap of a request without a prefix. The replicas are identical by now,
 * so the first one of each place speaks for all. */
static bool check_gaps(const campaign *c, uint16_t node, uint8_t database, const dkv_sim_page *page,
                       dkv_violation *out) {
    const dkv_ring *ring = dkv_world_ring(c->world);
    for (size_t i = 0; i < page->n_gaps; i++) {
        for (uint64_t token = page->gaps[2 * i], last = page->gaps[2 * i + 1];;) {
            uint64_t end = dkv_ring_end(ring, dkv_ring_find(ring, token));
            if (end < token || end > last) end = last;
            dkv_node *holder = dkv_world_node(c->world, dkv_ring_replicas(ring, token)[0]);
            dkv_key_hash hash = {token, 0};
            dkv_store_entry entry;
            while (holder && !dkv_store_next(dkv_node_store(holder), hash, &hash, &entry) &&
                   hash.token <= end) {
                if (entry.kind == DKV_KIND_VALUE && entry.database == database &&
                    !dkv_check_has_ended(c->check, c->world, entry.version)) {
                    return dkv_check_fail(out, DKV_RULE_WRONG_LIST, last_op_of(c, hash.token),
                                          NO_OP, "node %u put this key in a gap", node);
                }
                if (!dkv_key_hash_next(&hash)) break;
            }
            if (end == last) break;
            token = end + 1;
        }
    }
    return true;
}

/* Asks for the page `all` again, with the beginning of one of its keys as the prefix. */
static bool check_prefix(campaign *c, uint16_t node, dkv_keys_request request,
                         const dkv_sim_page *all, int *err, dkv_violation *out) {
    dkv_sim_page page;
    request.prefix = all->keys[below(c, all->n)];
    size_t len = 1 + (size_t)below(c, 6);
    if (len < request.prefix.len) request.prefix.len = len;
    *err = dkv_world_list_keys(c->world, node, &request, &page);
    bool is_longer = !all->is_last && (page.is_last || dkv_key_hash_cmp(page.next, all->next) > 0);
    if (is_longer) {
        page.next = all->next;
        page.is_last = false;
        while (page.n && dkv_key_hash_cmp(dkv_hash_key(request.database, page.keys[page.n - 1]),
                                          page.next) >= 0)
            page.n--;
    }
    bool good = !*err && (page.err || check_page(c, node, &request, &page, all, out));
    dkv_sim_page_free(&page);
    return good;
}

/* Lists a database, each page through some replica. A node that is not in sync refuses. */
static bool check_listing(campaign *c, uint8_t database, int *err, dkv_violation *out) {
    const dkv_ring *ring = dkv_world_ring(c->world);
    dkv_keys_request request = {.with_values = below(c, 2), .any_type = true, .database = database};
    /* Long values have no flat form, and neither have hashes with fields that expire. */
    request.any_size = c->longs.is_on || (c->large.is_on && c->uses_ttl);
    unsigned n_pages = 0;
    for (bool ends = false; !ends;) {
        const uint16_t *list = dkv_ring_replicas(ring, request.from.token);
        uint16_t node = list[below(c, dkv_ring_replication(ring))];
        dkv_sim_page page;
        request.with_gaps = n_pages++ % GAPS_EVERY == 0;
        *err = dkv_world_list_keys(c->world, node, &request, &page);
        bool good = !*err && check_gaps(c, node, database, &page, out);
        if (good && !page.err) good = check_page(c, node, &request, &page, NULL, out);
        if (good && !page.err && page.n) good = check_prefix(c, node, request, &page, err, out);
        if (good && page.err && is_healed(c) && !dkv_campaign_is_temporary(c, page.err)) {
            good = dkv_check_fail(out, DKV_RULE_WRONG_LIST, NO_OP, NO_OP, "node %u: %s", node,
                                  dkv_err_name(page.err));
        }
        ends = page.err || page.is_last;
        request.from = page.next;
        dkv_sim_page_free(&page);
        if (!good) return false;
    }
    return true;
}

/* ---- the whole course ---- */

/* Waits until the replicas are identical, for HEAL_NS at most. */
static bool check_converged(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    while (!dkv_check_converged(c->check, c->world, out)) {
        if (dkv_world_now(c->world) >= end) return false;
        if (!dkv_campaign_advance(c, 1000 * MS, false, err, out)) return false;
    }
    return true;
}

/* The number of deletions that the node has not forgotten. Those by clocks that were hours ahead do
 * not count: the horizon passes them only then. */
static uint64_t count_deletions(const campaign *c, dkv_node *node) {
    dkv_hlc now = dkv_hlc_of_ms(dkv_sim_true_ms(dkv_world_now(c->world)));
    const dkv_store *store = dkv_node_store(node);
    dkv_key_hash at = {0};
    dkv_store_entry entry;
    uint64_t n = 0;
    while (!dkv_store_next(store, at, &at, &entry)) {
        n += entry.kind == DKV_KIND_TOMBSTONE && entry.version.hlc <= now;
        if (!dkv_key_hash_next(&at)) break;
    }
    return n;
}

/* Waits until all nodes have forgotten all deletions, for HEAL_NS at most. */
static bool check_forgotten(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    for (uint16_t i = 0; i < c->chaos.n_nodes && c->forget_ms != DKV_FORGET_NEVER; i++) {
        dkv_node *running;
        while ((running = dkv_world_node(c->world, i)) && dkv_world_is_member(c->world, i)) {
            uint64_t left = count_deletions(c, running);
            if (!left) break;
            if (dkv_world_now(c->world) >= end) {
                return dkv_check_fail(out, DKV_RULE_KEEPS_DELETED, NO_OP, NO_OP,
                                      "node %u still has %" PRIu64 " tombstones", i, left);
            }
            if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
        }
    }
    return true;
}

static uint64_t scrub_passes(const campaign *c, uint16_t node) {
    const dkv_node *running = dkv_world_node(c->world, node);
    dkv_node_status status = {0};
    if (running) dkv_node_status_get(running, &status);
    return status.store.scrub_passes;
}

/* Waits until every node has read its whole log again. The pass that is running now may have
 * started earlier, so two passes must end. */
static bool wait_for_scrub(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + SCRUB_NS;
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        uint64_t upto = scrub_passes(c, i) + 2;
        while (dkv_world_is_member(c->world, i) && scrub_passes(c, i) < upto) {
            if (dkv_world_now(c->world) >= end) {
                return dkv_check_fail(out, DKV_RULE_NOT_CONVERGED, NO_OP, NO_OP,
                                      "node %u has not scrubbed its whole log", i);
            }
            if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
        }
    }
    return true;
}

/* Whether a session's heavy request is running, and still within its time limit. */
static bool has_heavy_in_flight(const campaign *c) {
    int64_t since_ns = dkv_world_now(c->world) - dkv_ns_of_ms(DKV_HEAVY_MS);
    for (uint64_t i = 0; i < dkv_world_ops(c->world); i++) {
        const dkv_sim_op *op = dkv_world_op(c->world, i);
        bool is_heavy = op->request.peer.weight == DKV_WEIGHT_HEAVY && op->request.local.waits_long;
        if (is_heavy && op->answered_ns < 0 && op->invoked_ns > since_ns) return true;
    }
    return false;
}

/* Lets the last requests end. With tiny pages and slow disks, a heavy one can take longer than
 * QUIET_NS to store a long string. Those that wait for it then begin again. */
static bool wait_for_quiet(campaign *c, int *err, dkv_violation *out) {
    for (bool goes_on = true; goes_on;) {
        goes_on = has_heavy_in_flight(c);
        if (!dkv_campaign_advance(c, QUIET_NS, false, err, out)) return false;
        goes_on |= has_heavy_in_flight(c);
    }
    return true;
}

/* Waits until no key is locked, although nobody asks for one. Then reads all accounts. */
static bool close_bank(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    while (!dkv_bank_check_unlocked(c->bank, out)) {
        if (dkv_world_now(c->world) >= end) return false;
        if (!dkv_campaign_advance(c, 1000 * MS, false, err, out)) return false;
    }
    *err = dkv_bank_audit(c->bank);
    return !*err && dkv_bank_check(c->bank, c->check, out);
}

/* Waits until the last change of the cluster is over, and no member is lost. It waits for the only
 * copy of a key until scrub has given that up, for one unreadable place after the other. */
static bool wait_for_change(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    if (dkv_world_map(c->world)->replication == 1) {
        end += c->chaos.n_faults[DKV_FAULT_UNREADABLE] * GIVE_UP_NS;
    }
    while (dkv_world_map(c->world)->move != DKV_MOVE_NONE ||
           dkv_deaths_are_pending(&c->chaos.deaths) ||
           dkv_operator_remove_lost(c->world, &c->rand)) {
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_NOT_CONVERGED, NO_OP, NO_OP,
                                  "the change of the cluster does not end");
        }
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
    return true;
}

/* Finishes the upgrade, if the campaign has one. */
static bool finish_upgrade(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    while (dkv_upgrades_finish(&c->upgrades)) {
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_WRONG_LEVEL, NO_OP, NO_OP,
                                  "the upgrade cannot be finished");
        }
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
    return true;
}

/* A cluster stays at feature level 1 if it is changed before all its nodes have met. */
static void keep_to_level(campaign *c) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        const dkv_node *running =
            dkv_world_is_member(c->world, i) ? dkv_world_node(c->world, i) : NULL;
        if (running && dkv_node_feature_level(running) < 2) c->database = c->updates.database = 0;
    }
}

static void count_evictions(campaign *c) {
    DKV_EACH_MEMBER(m, dkv_world_map(c->world)) {
        const dkv_node *node = dkv_world_node(c->world, m);
        if (node) c->evictions += dkv_node_cache(node, c->admin.database).evicted;
    }
}

/* Waits until the cache is within its budget, for HEAL_NS at most. */
static bool wait_for_evictions(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    while (is_healed(c) && !dkv_cache_clients_fit(&c->cache, c->check, out)) {
        if (dkv_world_now(c->world) >= end) return false;
        if (!dkv_campaign_advance(c, 1000 * MS, false, err, out)) return false;
    }
    return true;
}

/* Waits for the last notifications, or the news of their loss. Then checks them. */
static bool unsubscribe(campaign *c, int *err, dkv_violation *out) {
    if (!has_part(c, DKV_PART_NOTIFICATIONS)) return true;
    bool good = dkv_campaign_advance(c, 3000 * MS, false, err, out) &&
                dkv_subscriber_check(&c->subscriber, c->check, &c->notifications, out);
    dkv_subscriber_free(&c->subscriber);
    return good;
}

/* Whatever a backup has been through, it must catch up with a healed cluster. */
static bool wait_for_moment(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    dkv_backups_demand_moment(c->backups);
    while (dkv_backups_owe_moment(c->backups)) {
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_WRONG_BACKUP, NO_OP, NO_OP, "no round is a moment");
        }
        if (!dkv_campaign_advance(c, 100 * MS, false, err, out)) return false;
    }
    return true;
}

/* This step follows the last check of the history, because it loses data on purpose. */
static bool end_with_little_room(campaign *c, int *err, dkv_violation *out) {
    if (!c->large.is_on || dkv_ring_replication(dkv_world_ring(c->world)) < 3) return true;
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) dkv_world_limit_index(c->world, i, 0);
    return dkv_campaign_advance(c, QUIET_NS, false, err, out) && check_converged(c, err, out) &&
           dkv_campaign_check_little_room(c, err, out) && check_converged(c, err, out) &&
           dkv_large_end(c, true, err, out);
}

/* Step 1. */
static bool run_with_faults(campaign *c, int *err, dkv_violation *out) {
    *err = dkv_campaign_try_too_early(c);
    if (*err || !dkv_campaign_advance(c, c->length_ns, true, err, out)) return false;
    count_evictions(c);
    dkv_chaos_end(&c->chaos);
    dkv_upgrades_end(&c->upgrades);
    if (!wait_for_quiet(c, err, out)) return false;
    if (!dkv_queues_wait_for_quiet(c, err, out)) return false;
    dkv_outcomes_free(&c->outcomes);
    /* Now, because the next steps may lose data on purpose, which would excuse earlier answers. */
    if (!dkv_check_history(c->check, c->world, out)) return false;
    if (!dkv_typed_check(c->typed, c->check, out)) return false;
    if (!dkv_bank_check(c->bank, c->check, out)) return false;
    if (!dkv_ledgers_check(c->ledgers, c->check, out)) return false;
    if (!dkv_queues_check(c->queues, c->check, out)) return false;
    return dkv_cache_clients_check(&c->cache, c->check, out) && dkv_restarts_check(c, out);
}

bool dkv_campaign_run(campaign *c, int *err, dkv_violation *out) {
    if (!run_with_faults(c, err, out)) return false;
    bool must_upgrade = has_fault(c, DKV_FAULT_UPGRADE);
    if (dkv_check_is_change_stuck(c->check, c->world, must_upgrade)) {
        dkv_campaign_skip_drills(c);
        return check_disks(c, out);
    }
    if (!wait_for_change(c, err, out) || !finish_upgrade(c, err, out)) return false;
    if (!wait_for_scrub(c, err, out) || !close_bank(c, err, out)) return false;
    if (!dkv_queues_end(c, is_healed(c), err, out)) return false;
    if (!wait_for_evictions(c, err, out) || !unsubscribe(c, err, out)) return false;
    if (!check_converged(c, err, out)) return false;
    if (!dkv_watchers_end(c, err, out) || !dkv_large_end(c, is_healed(c), err, out)) return false;
    if (is_healed(c) && !dkv_longs_end(c, err, out)) return false;
    if (is_healed(c) && !wait_for_moment(c, err, out)) return false;
    if (!dkv_check_whole(c->check, c->world, out) || !check_disks(c, out)) return false;
    if (!dkv_campaign_advance(c, QUIET_NS, false, err, out)) return false;
    keep_to_level(c);
    if (!check_serving(c, err, out)) return false;
    bool good = true;
    if (is_healed(c)) *err = dkv_updates_check_serving(&c->updates, &good, out);
    if (!*err && good && is_healed(c)) *err = dkv_typed_check_serving(c->typed, &good, out);
    if (!*err && good && is_healed(c)) *err = dkv_bank_check_serving(c->bank, &good, out);
    if (*err || !good) return false;
    if (is_healed(c) && !dkv_campaign_check_backup(c, err, out)) return false;
    if (c->silence_ms && !dkv_campaign_check_return(c, err, out)) return false;
    if (!dkv_campaign_check_lasting(c, err, out)) return false;
    bool fills = has_fault(c, DKV_FAULT_CAPACITY);
    if (fills && !dkv_campaign_check_full_disk(c, err, out)) return false;
    if (fills && !dkv_campaign_check_full_index(c, err, out)) return false;
    if (!dkv_campaign_advance(c, QUIET_NS, false, err, out))
        return false; /* lets the slower halves of hedged reads end */
    if (!check_converged(c, err, out)) return false;
    if (fills && is_healed(c)) {
        *err = dkv_campaign_pass_full_index(c);
        if (*err || !dkv_campaign_advance(c, QUIET_NS, false, err, out)) return false;
        if (!check_converged(c, err, out)) return false;
    }
    if (is_healed(c) && !check_forgotten(c, err, out)) return false;
    if (!dkv_check_whole(c->check, c->world, out)) return false;
    if (!check_listing(c, 0, err, out)) return false;
    if (c->database && !check_listing(c, c->database, err, out)) return false;
    if (!dkv_check_history(c->check, c->world, out) || !check_disks(c, out)) return false;
    if (fills && !end_with_little_room(c, err, out)) return false;
    return dkv_campaign_play_drills(c, is_healed(c), err, out);
}
