/* A machine that runs a node of another cluster for a while. */
#include "base/err.h"
#include "sim/state.h"

#define RECORDS_MAX 16u

static int make_other_ring(dkv_world *world) {
    if (world->other_ring) return DKV_OK;
    dkv_cluster_map *map;
    int err = dkv_cluster_map_clone(world->map, &map);
    if (err) return err;
    map->cluster_id++;
    err = dkv_ring_new(map, &world->other_ring);
    dkv_cluster_map_del(map);
    return err;
}

/* Stores newer records of the keys that clients used last, with a value that no client wrote. */
static int fill(const dkv_sim_node *sn, dkv_store *store, dkv_sim_disk *disk) {
    const dkv_world *world = sn->world;
    dkv_store_event event;
    for (size_t i = 0; i < world->n_ops && i < RECORDS_MAX; i++) {
        const dkv_request *used = &world->ops[world->n_ops - 1 - i].request;
        dkv_record record = {.database = used->database,
                             .key = used->key,
                             .value = dkv_slice_of(DKV_SIM_FOREIGN_VALUE),
                             .version = {dkv_hlc_of_ms(dkv_sim_wall_ms(sn)), i + 1}};
        int err = dkv_store_apply(store, &record, i, NULL);
        if (!err) err = dkv_sim_store_event(store, disk, &event);
        if (err) return err;
    }
    return dkv_store_close_clean(store, dkv_sim_disk_run, disk);
}

/* Makes the disk of this node's namesake in the other cluster. */
static int make_disk(dkv_sim_node *sn, dkv_sim_disk **out) {
    dkv_sim_disk *disk;
    dkv_store *store = NULL;
    dkv_store_report report;
    int err = dkv_sim_disk_new(dkv_rand_next(&sn->world->rand), &disk);
    if (err) return err;
    dkv_store_options options = dkv_sim_store_options(sn, dkv_rand_next(&sn->world->rand) | 1, 1);
    options.cluster_id++;
    err = dkv_store_open(&options, dkv_sim_disk_run, disk, &store, &report);
    if (!err) err = fill(sn, store, disk);
    dkv_store_del(store);
    if (err) {
        dkv_sim_disk_del(disk);
    } else {
        *out = disk;
    }
    return err;
}

int dkv_world_start_foreign(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_world_kill(world, node);
    dkv_sim_disk *own = sn->disk, *foreign;
    uint64_t own_id = sn->store_id;
    int err = make_other_ring(world);
    if (!err) err = make_disk(sn, &foreign);
    if (err) return err;
    dkv_sim_note(sn, DKV_TRACE_WIPE, 1, "the disk is replaced with one of another cluster");
    sn->disk = foreign;
    if (dkv_world_start(world, node) == DKV_OK) {
        dkv_sim_disk_del(own); /* a mistake of the store, which the check will find */
        return DKV_OK;
    }
    sn->own_disk = own;
    sn->own_store_id = own_id;
    err = dkv_sim_start(sn);
    if (err) dkv_sim_foreign_ended(sn);
    return err;
}
