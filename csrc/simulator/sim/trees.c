/* Checks the trees of large collections in the stores, without the marks on which nodes rely. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "sim/state.h"
#include "store/pages.h"

/* A token of a node, as it was when its tree was last checked. */
typedef struct checked {
    dkv_version version;
    uint64_t n_pages;
} checked;

typedef struct descent {
    dkv_sim_node *sn;
    uint64_t token;
    dkv_map *reached; /* gets the ids; may be NULL */
    uint64_t missing; /* the id of a page that the index lacks */
} descent;

/* What lies below a damaged page cannot be known. */
static int descend(void *user, const dkv_child *child) {
    descent *d = user;
    const dkv_store *store = dkv_node_store(d->sn->node);
    if (!dkv_store_peek_page(store, d->token, child->id).len_bytes) {
        d->missing = child->id;
        return 1;
    }
    if (d->reached && dkv_map_set(d->reached, child->id, d)) d->sn->world->err = DKV_ERR_NO_MEMORY;
    dkv_buf bytes = {0};
    dkv_slice page;
    int result = 0;
    if (child->height && !dkv_store_read_page_now(store, d->token, child->id, dkv_sim_disk_look,
                                                  d->sn->disk, &bytes, &page)) {
        result = dkv_children_visit(child->height, page, descend, d);
    }
    dkv_buf_free(&bytes);
    return result;
}

static void descend_from(descent *d, dkv_key_hash hash) {
    dkv_buf bytes = {0};
    dkv_record root;
    const dkv_store *store = dkv_node_store(d->sn->node);
    if (!dkv_store_read_now(store, hash, dkv_sim_disk_look, d->sn->disk, &bytes, &root)) {
        dkv_roots_visit(root.type, root.value, descend, d);
    }
    dkv_buf_free(&bytes);
}

/* The keys of campaigns have different tokens. */
static bool find_root(const dkv_sim_node *sn, uint64_t token, dkv_key_hash *hash,
                      dkv_store_entry *entry) {
    return !dkv_store_next(dkv_node_store(sn->node), (dkv_key_hash){token, 0}, hash, entry) &&
           hash->token == token && entry->names_pages;
}

/* Until the store finds a damaged page, it builds further roots on it. */
static void prolong_losses(dkv_sim_node *sn, uint64_t token) {
    for (size_t i = 0; i < sn->n_losses; i++) {
        dkv_sim_loss *loss = &sn->losses[i];
        if (loss->is_page && loss->token == token) loss->at = sn->world->now;
    }
}

/* `may_be_damaged`: the node has started, or found damage, since the last check. */
static void check_tree(dkv_sim_node *sn, const dkv_anchor *anchor, bool may_be_damaged) {
    dkv_key_hash hash;
    dkv_store_entry entry;
    if (anchor->has_hole) prolong_losses(sn, anchor->token);
    if (!find_root(sn, anchor->token, &hash, &entry)) return;
    checked *last = dkv_map_get(&sn->trees, anchor->token);
    if (!last) {
        last = calloc(1, sizeof *last);
        if (!last || dkv_map_set(&sn->trees, anchor->token, last)) {
            free(last);
            sn->world->err = DKV_ERR_NO_MEMORY;
            return;
        }
    }
    bool is_new = dkv_version_cmp(last->version, entry.version) != 0;
    bool has_shrunk = anchor->n_pages < last->n_pages;
    *last = (checked){entry.version, anchor->n_pages};
    if (!is_new && !has_shrunk && !may_be_damaged && !sn->has_hole) return;
    descent d = {.sn = sn, .token = anchor->token};
    descend_from(&d, hash);
    if (!d.missing) return;
    sn->has_hole = true;
    bool is_known = sn->damaged_at >= 0 && !dkv_node_has_share(sn->node, anchor->token);
    if ((is_known && (may_be_damaged || !is_new)) || sn->world->torn_tree[0]) return;
    snprintf(sn->world->torn_tree, sizeof sn->world->torn_tree,
             "at %" PRId64 " us, %s lacks page %" PRIx64 " of version %" PRIu64 ".%" PRIx64,
             sn->world->now / 1000, sn->world->map->members[sn->index].id, d.missing,
             entry.version.hlc, entry.version.origin);
}

void dkv_sim_check_trees(dkv_sim_node *sn) {
    dkv_store *store = dkv_node_store(sn->node);
    const dkv_anchors *anchors = dkv_store_anchors(store);
    if (anchors->by_token.len == 0) return;
    dkv_store_stats stats;
    dkv_store_stats_get(store, &stats);
    uint64_t changes = stats.log_bytes + stats.swept_pages + stats.damaged_records;
    if (sn->has_hole) changes += dkv_node_trust(sn->node)->changes;
    if (changes == sn->tree_changes) return;
    bool may_be_damaged = !sn->tree_changes || stats.damaged_records != sn->tree_damage;
    sn->tree_changes = changes;
    sn->tree_damage = stats.damaged_records;
    for (size_t i = 0; i < anchors->by_token.cap; i++) {
        const dkv_anchor *anchor = anchors->by_token.slots[i].value;
        if (anchor) check_tree(sn, anchor, may_be_damaged);
    }
}

void dkv_sim_forget_trees(dkv_sim_node *sn) {
    for (size_t i = 0; i < sn->trees.cap; i++) free(sn->trees.slots[i].value);
    dkv_map_free(&sn->trees);
    sn->tree_changes = 0;
    sn->has_hole = false;
}

const char *dkv_world_torn_tree(const dkv_world *world) {
    return world->torn_tree[0] ? world->torn_tree : NULL;
}

uint64_t dkv_world_dead_pages(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node) return 0;
    const dkv_anchors *anchors = dkv_store_anchors(dkv_node_store(sn->node));
    dkv_store_stats stats;
    dkv_store_stats_get(dkv_node_store(sn->node), &stats);
    uint64_t dead = stats.pages;
    for (size_t i = 0; i < anchors->by_token.cap; i++) {
        const dkv_anchor *anchor = anchors->by_token.slots[i].value;
        dkv_key_hash hash;
        dkv_store_entry entry;
        dkv_map reached = {0};
        if (!anchor) continue;
        if (find_root(sn, anchor->token, &hash, &entry)) {
            descend_from(&(descent){sn, anchor->token, &reached, 0}, hash);
        } else {
            dead++;
        }
        dead -= reached.len;
        dkv_map_free(&reached);
    }
    return dead;
}
