#include "sim/twins.h"

#include <assert.h>

#include "base/err.h"
#include "sim/state.h"

int dkv_world_make_twin(dkv_world *world, uint16_t machine, uint16_t member, bool copies) {
    dkv_sim_node *sn = &world->nodes[machine];
    dkv_sim_disk *disk;
    assert(!sn->node && !dkv_world_is_member(world, machine));
    int err = copies ? dkv_sim_disk_copy(world->nodes[member].disk, &disk)
                     : dkv_sim_disk_new(dkv_rand_next(&world->rand), &disk);
    if (err) return err;
    dkv_sim_disk_del(sn->disk);
    sn->disk = disk;
    sn->runs_as = member;
    return DKV_OK;
}

void dkv_world_move_address(dkv_world *world, uint16_t member, uint16_t machine) {
    world->nodes[member].reached_at = machine;
}
