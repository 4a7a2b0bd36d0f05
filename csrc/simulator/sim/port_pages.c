/* The keys of the cluster, for SCAN, KEYS and FLUSHDB. As in plain/pages.c, a port asks one replica
 * after the other for a current page. If none has one, it unites the pages of all that answer.
 * Here, these questions take no time, and the port knows at once which nodes it cannot reach. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "redis/commands/page_union.h"
#include "sim/port_state.h"

/* See dkv_redis_pages.owners. */
typedef struct listing {
    dkv_redis_pages *pages;
    unsigned n_tried; /* replicas, for the next page */
    bool takes_any;   /* none of them is current */
    dkv_page_union united;
} listing;

static void move_on(listing *l, const dkv_page *page) {
    l->pages->request.from = page->next;
    l->pages->is_last = page->is_last;
    l->pages->has_page = true;
    l->n_tried = 0;
    l->takes_any &= l->pages->deletes;
}

static void on_page(const dkv_sim_call *call, const dkv_reply *reply) {
    listing *l = call->user;
    l->pages->is_asking = false;
    if (reply->err) {
        snprintf(l->pages->why, sizeof l->pages->why, "%.*s", (int)reply->detail.len,
                 (const char *)reply->detail.data);
        return;
    }
    int err = DKV_OK;
    for (size_t i = 0; !err && i < reply->page->n; i++) {
        const dkv_record *record = &reply->page->records[i];
        err = dkv_redis_pages_add(l->pages, record->key, record->type);
    }
    if (!err && l->takes_any) {
        err = dkv_page_union_add(&l->united, call->node, l->pages, reply->page);
    } else if (!err) {
        move_on(l, reply->page);
    }
    l->pages->err = err;
}

static int unite(listing *l, unsigned n_replicas) {
    if (!l->united.n_pages) return DKV_ERR_UNAVAILABLE;
    unsigned majority = l->pages->deletes ? UINT_MAX : n_replicas / 2 + 1;
    int err = dkv_page_union_get(&l->united, majority, l->pages);
    if (!err) move_on(l, &l->united.end);
    dkv_page_union_free(&l->united);
    return err;
}

static bool reaches(const dkv_world *world, uint16_t from, uint16_t to) {
    const dkv_sim_node *sn = &world->nodes[to];
    return sn->node && !sn->own_disk && !sn->paused && !dkv_world_is_cut(world, from, to) &&
           !dkv_world_is_cut(world, to, from);
}

static void ask(dkv_sim_socket *socket, listing *l, uint16_t node) {
    dkv_sim_node *sn = &socket->world->nodes[node];
    l->pages->is_asking = true;
    l->pages->request.if_current = !l->takes_any;
    dkv_sim_call call = {on_page, socket->port, socket, .user = l, .node = node};
    uint64_t handle = dkv_sim_call_add(socket->world, call);
    if (!handle) return;
    dkv_sim_step(sn, &(dkv_event){.kind = DKV_EVENT_LIST, .list = {handle, &l->pages->request}});
    if (node != socket->node) dkv_sim_end_step(sn);
}

/* The session calls it again for as long as it has neither a page nor an error. */
void dkv_sim_port_next_page(dkv_redis_session *s, dkv_redis_pages *pages) {
    dkv_sim_socket *socket = dkv_sim_socket_of(s);
    listing *l = pages->owners ? pages->owners : (pages->owners = calloc(1, sizeof *l));
    if (!l) {
        pages->err = DKV_ERR_NO_MEMORY;
        return;
    }
    l->pages = pages;
    dkv_replicas replicas;
    dkv_placement_find(dkv_node_placement(dkv_sim_node_of(socket)->node), pages->request.from.token,
                       &replicas);
    unsigned n = (unsigned)__builtin_popcount(replicas.reads);
    if (l->n_tried < n) {
        uint16_t node = replicas.list[l->n_tried++];
        if (reaches(socket->world, socket->node, node)) ask(socket, l, node);
    } else if (l->takes_any) {
        pages->err = unite(l, n);
    } else {
        l->takes_any = true;
        l->n_tried = 0;
    }
}

void dkv_sim_port_end_pages(dkv_redis_session *s, dkv_redis_pages *pages) {
    listing *l = pages->owners;
    (void)s;
    dkv_page_union_free(&l->united);
    free(l);
}
