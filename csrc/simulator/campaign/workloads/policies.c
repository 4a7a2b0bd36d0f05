#include "campaign/workloads/policies.h"

#define SALT 0x9011C4u

/* `plain_write: one` is left out: the histories of conditional writes must be linearizable, and the
 * ordinary clients write at that level anyway. */
void dkv_policies_draw(uint64_t seed, dkv_redis_policy *policy) {
    dkv_rand rand = {seed ^ SALT};
    if (dkv_rand_below(&rand, 3)) return;
    switch (dkv_rand_below(&rand, 5)) {
    case 0: break;
    case 1: policy->sets_need_all = true; break;
    case 2: policy->write_level = DKV_LEVEL_ALL; break;
    default: policy->write_level = DKV_LEVEL_QUORUM;
    }
    if (dkv_rand_below(&rand, 3) == 0) policy->read_level = DKV_LEVEL_QUORUM;
    policy->trusts_one = dkv_rand_below(&rand, 3) == 0;
}

void dkv_policies_apply_to_set(dkv_redis_policy *policy, const dkv_world *world, int via,
                               dkv_request *request) {
    if (!policy || via == DKV_SIM_ANY) return;
    bool is_ordinary = dkv_op_writes(request->op) && !dkv_request_is_decided(request);
    if (!is_ordinary || request->copies || request->level != DKV_LEVEL_QUORUM) return;
    const dkv_node *node = dkv_world_node(world, (uint16_t)via);
    uint8_t level = node ? dkv_node_feature_level(node) : dkv_world_map(world)->feature_level;
    dkv_redis_policy_apply(policy, NULL, level, dkv_world_now(world), request);
}
