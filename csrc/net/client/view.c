/* The client's view of the cluster, which follows changes of the cluster map. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "client/internal.h"
#include "ring/map_change.h"
#include "ring/teams.h"
#include "wire/wire.h"

#define MAP_TIMEOUT_MS 2000u
#define ASK_PAUSE_NS 1000000000LL
#define LOOK_PAUSE_NS 1000000000LL
#define LOOK_MS 250u
#define LOOKS_MAX 4u

/* ---- views ---- */

static void view_free(view *v) {
    if (!v) return;
    dkv_ring_del(v->ring);
    dkv_cluster_map_del(v->map);
    free(v->targets);
    free(v);
}

static target *find_target(const dkv_client *client, const char *id) {
    target *t = client->targets;
    while (t && strcmp(t->id, id) != 0) t = t->next;
    return t;
}

static target *target_for(dkv_client *client, const dkv_member *member) {
    target *t = find_target(client, member->id);
    if (t) return t;
    t = calloc(1, sizeof *t);
    if (!t) return NULL;
    dkv_client_target_init(t, client, member);
    t->next = client->targets;
    client->targets = t;
    return t;
}

static int view_new(dkv_client *client, const dkv_cluster_map *map, view **out) {
    view *v = calloc(1, sizeof *v);
    if (!v) return DKV_ERR_NO_MEMORY;
    int err = dkv_cluster_map_clone(map, &v->map);
    if (!err) err = dkv_ring_new(dkv_map_for_reads(map), &v->ring);
    if (!err) v->targets = calloc(map->n_numbers, sizeof(target *));
    if (!err && !v->targets) err = DKV_ERR_NO_MEMORY;
    DKV_EACH_MEMBER(m, map) {
        if (!err) v->targets[m] = target_for(client, &map->members[m]);
        if (!err && !v->targets[m]) err = DKV_ERR_NO_MEMORY;
    }
    if (err) {
        view_free(v);
        return err;
    }
    *out = v;
    return DKV_OK;
}

/* Members may have other addresses now. All are known before any operation goes on. */
static void locate_targets(const view *v) {
    list lost;
    list_init(&lost);
    DKV_EACH_MEMBER(m, v->map) {
        dkv_client_target_locate(v->targets[m], &v->map->members[m], &lost);
    }
    dkv_client_fail_attempts(&lost, DKV_ERR_UNAVAILABLE);
}

int dkv_client_view_set(dkv_client *client, const dkv_cluster_map *map) {
    view *made;
    int err = view_new(client, map, &made);
    if (err) return err;
    if (!dkv_map_has_teams(map))
        made->relay = made->targets[dkv_ring_first(made->ring, client->number)];
    view *former = atomic_exchange(&client->view, made);
    if (former) former->next = client->former;
    if (former) client->former = former;
    client->epoch = map->epoch;
    client->cluster_id = map->cluster_id;
    client->transport.has_one_member = map->n_members == 1;
    client->transport.gateways.has_one_copy = map->replication == 1;
    if (client->latest_epoch < map->epoch) client->latest_epoch = map->epoch;
    /* A thread that begins to read now gets the new view. */
    while (client->former && !atomic_load(&client->readers)) {
        view *next = client->former->next;
        view_free(client->former);
        client->former = next;
    }
    locate_targets(made);
    return DKV_OK;
}

void dkv_client_views_free(dkv_client *client) {
    view_free(dkv_client_view(client));
    while (client->former) {
        view *next = client->former->next;
        view_free(client->former);
        client->former = next;
    }
    while (client->targets) {
        target *next = client->targets->next;
        free(client->targets);
        client->targets = next;
    }
}

/* ---- later maps ---- */

int dkv_client_view_update(dkv_client *client, const dkv_cluster_map *map) {
    const view *v = dkv_client_view(client);
    if (v && !dkv_cluster_map_same_cluster(v->map, map)) return DKV_ERR_PRECONDITION;
    return !v || map->epoch > client->epoch ? dkv_client_view_set(client, map) : DKV_OK;
}

/* Other calls must reach a node that has forgotten the cluster, so that operators can see it. */
static bool reads_keys(const char *method) {
    return !strcmp(method, "/dkv.v1.KV/ListKeys") || !strcmp(method, "/dkv.v1.KV/ListDatabase") ||
           !strcmp(method, "/dkv.v1.KV/Snapshot");
}

dkv_slice dkv_client_address_call(dkv_client *client, const char *method, dkv_slice request) {
    dkv_buf *to = &client->scratch;
    to->len = 0;
    bool fits =
        !dkv_buf_append(to, request) && !dkv_wire_put_call_cluster_id(to, client->cluster_id);
    if (fits && reads_keys(method))
        fits = !dkv_wire_put_map_mark(to, dkv_map_mark_of(dkv_client_view(client)->map));
    return fits ? dkv_buf_slice(to) : request;
}

static void ask_next(dkv_client *client, int64_t now_ns);

static void on_map(void *user, int err, const char *detail, dkv_slice bytes) {
    dkv_client *client = user;
    dkv_cluster_map *map;
    (void)detail;
    client->asks_map = false;
    if (client->closed) return;
    if (err) {
        ask_next(client, dkv_monotonic_ns());
        return;
    }
    if (dkv_wire_get_map(bytes, &map)) return;
    dkv_client_view_update(client, map);
    dkv_cluster_map_del(map);
}

static void ask_map(dkv_client *client, target *t, uint32_t timeout_ms) {
    client->asked_ns = dkv_monotonic_ns();
    const char *method = "/dkv.v1.KV/Map";
    dkv_slice request = dkv_client_address_call(client, method, (dkv_slice){0});
    client->asks_map =
        !dkv_endpoint_call(&t->endpoint, method, request, timeout_ms, on_map, client);
}

void dkv_client_view_check(dkv_client *client, target *t, uint64_t epoch) {
    if (epoch > client->latest_epoch) client->latest_epoch = epoch;
    if (client->latest_epoch <= client->epoch || client->asks_map || client->closed) return;
    bool is_repeated = epoch <= client->epoch; /* the last question did not get the latest map */
    if (is_repeated && dkv_monotonic_ns() < client->asked_ns + ASK_PAUSE_NS) return;
    client->looks_left = 0;
    ask_map(client, t, MAP_TIMEOUT_MS);
}

/* Asks the next node with this reach. Returns false if there is none. */
static bool ask_any(dkv_client *client, reach wanted, uint32_t timeout_ms, int64_t now_ns) {
    const view *v = dkv_client_view(client);
    for (unsigned i = 0; i < v->map->n_numbers && !client->asks_map; i++) {
        target *t = v->targets[client->turn++ % v->map->n_numbers];
        if (t && dkv_client_target_reach(t, now_ns) == wanted) ask_map(client, t, timeout_ms);
    }
    return client->asks_map;
}

/* Asks the next node that is not known to be unreachable. The last look goes to a suspect, and
 * gives it more time: the nodes that are left may only be slow. */
static void ask_next(dkv_client *client, int64_t now_ns) {
    if (!client->looks_left) return;
    if (--client->looks_left && ask_any(client, REACH_GOOD, LOOK_MS, now_ns)) return;
    client->looks_left = 0;
    ask_any(client, REACH_SUSPECT, MAP_TIMEOUT_MS, now_ns);
}

bool dkv_client_view_look(dkv_client *client, int64_t now_ns) {
    if (!client->asks_map && now_ns >= client->next_look_ns) {
        client->next_look_ns = now_ns + LOOK_PAUSE_NS;
        client->looks_left = LOOKS_MAX;
        ask_next(client, now_ns);
    }
    return client->asks_map;
}
