/* Finds the nodes of a cluster in its registry: "etcd://host:port,host:port/cluster". */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "client/registry.h"
#include "rpc/clock.h"
#include "rpc/etcd.h"
#include "wire/wire.h"

#define CHECK_NS 200000000 /* between two calls of `interrupted` */
#define NODES_MAX 8u       /* addresses to try; one running node is enough */

typedef struct search {
    char registry[DKV_REGISTRY_ENDPOINTS_MAX * (DKV_ADDRESS_MAX + 1) + sizeof DKV_REGISTRY_SCHEME];
    char cluster[DKV_NAME_MAX + 1];
    bool done;
    int err;
    char detail[DKV_DETAIL_MAX / 2];
    dkv_buf *addresses; /* "host:port,host:port" and a NUL */
} search;

static int parse(const char *seeds, search *out) {
    const char *slash = strrchr(seeds, '/');
    size_t len = (size_t)(slash - seeds), name_len = strlen(slash + 1);
    dkv_cluster_map *map;
    if (len >= sizeof out->registry || name_len > DKV_NAME_MAX) return DKV_ERR_INVALID;
    memcpy(out->registry, seeds, len);
    memcpy(out->cluster, slash + 1, name_len);
    int err = dkv_cluster_map_new(out->cluster, 1, &map);
    if (err) return err;
    err = dkv_cluster_map_set_registry(map, out->registry);
    dkv_cluster_map_del(map);
    return err;
}

/* Writes the addresses of members that serve reads. */
static int list_addresses(dkv_slice encoded, dkv_buf *out) {
    dkv_cluster_map *map;
    unsigned n = 0;
    int err = dkv_wire_get_map(encoded, &map);
    if (err) return err;
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        if (member->lost || member->leaves || err || n == NODES_MAX) continue;
        if (n++) err = dkv_buf_append(out, dkv_slice_of(","));
        if (!err) err = dkv_buf_append(out, dkv_slice_of(member->address));
    }
    if (!err) err = dkv_buf_append(out, (dkv_slice){(const uint8_t *)"", 1});
    dkv_cluster_map_del(map);
    return err;
}

static void on_answer(void *user, int err, const char *detail, bool is_known, dkv_slice map) {
    search *self = user;
    (void)is_known;
    self->done = true;
    self->err = err;
    snprintf(self->detail, sizeof self->detail, "%s", detail);
    if (err) return;
    if (map.len) {
        self->err = list_addresses(map, self->addresses);
        snprintf(self->detail, sizeof self->detail, "the cluster map is not valid");
    } else {
        self->err = DKV_ERR_UNAVAILABLE;
        snprintf(self->detail, sizeof self->detail, "it has no cluster with the name %s",
                 self->cluster);
    }
}

/* Polls until the answer is there. etcd's client has its own time limit. */
static void wait_for_answer(const dkv_client_options *options, dkv_rpc_loop *loop, search *self) {
    while (!self->done) {
        dkv_rpc_loop_poll(loop, dkv_monotonic_ns() + CHECK_NS, 1);
        if (self->done || !options->interrupted) continue;
        if (options->interrupted(options->interrupted_user)) return;
    }
}

int dkv_client_ask_registry(const dkv_client_options *options, dkv_buf *out, char *why) {
    search self = {.err = DKV_ERR_CANCELLED, .detail = "interrupted", .addresses = out};
    dkv_rpc_loop *loop;
    dkv_etcd *etcd = NULL;
    int err = parse(options->seeds, &self);
    if (err) {
        snprintf(why, DKV_DETAIL_MAX,
                 "\"%.128s\" is not a registry of the form etcd://host:port,host:port/cluster",
                 options->seeds);
        return err;
    }
    err = dkv_rpc_loop_new(&loop);
    if (err) return err;
    err = dkv_etcd_new(loop, self.registry, self.cluster, &etcd);
    if (!err) err = dkv_etcd_ask(etcd, 0, (dkv_slice){0}, on_answer, &self);
    if (!err) {
        wait_for_answer(options, loop, &self);
        err = self.err;
        snprintf(why, DKV_DETAIL_MAX, "%.128s: %s", self.registry, self.detail);
    }
    dkv_etcd_del(etcd);
    dkv_rpc_loop_del(loop);
    return err;
}
