#include "pubsub/probation.h"

#include "base/plant.h"
#include "model/features.h"

bool dkv_is_on_probation(const dkv_cluster_map *map, uint16_t member) {
    if (!map->former || !dkv_has(map->feature_level, DKV_FEATURE_FAREWELLS)) return false;
    if (!map->members[member].id || map->members[member].lost) return false;
    if (map->returns) return map->members[member].leaves;
    bool is_new = member >= map->former->n_numbers || !map->former->members[member].id;
    return is_new && map->move != DKV_MOVE_ENDS;
}

dkv_probation dkv_probation_start(const dkv_cluster_map *map, uint16_t self) {
    dkv_probation p = {.self = self, .before = map->epoch - 1};
    dkv_probation_adopt(&p, map);
    return p;
}

void dkv_probation_adopt(dkv_probation *p, const dkv_cluster_map *map) {
    p->map = map;
    DKV_EACH_MEMBER(m, map) {
        if (dkv_is_on_probation(map, m)) return;
    }
    p->before = map->epoch;
}

bool dkv_probation_applies(const dkv_probation *p) {
    return dkv_is_on_probation(p->map, p->self) && !DKV_PLANTED(SKIP_PROBATION);
}

bool dkv_probation_binds(const dkv_probation *p) {
    return dkv_probation_applies(p) && p->witnessed <= p->before;
}

void dkv_probation_doubt(dkv_probation *p) {
    if (p->doubt <= p->before && p->before < p->map->epoch) p->doubt = p->map->epoch;
}

void dkv_probation_hear(dkv_probation *p, uint16_t peer, uint64_t doubt) {
    if (doubt > p->doubt) p->doubt = doubt;
    if (doubt > p->witnessed && (!dkv_is_on_probation(p->map, peer) || DKV_PLANTED(ANY_WITNESS)))
        p->witnessed = doubt;
}

void dkv_probation_excuse(dkv_probation *p, uint64_t epoch) {
    p->excused_after = p->before;
    p->excused_until = epoch - 1;
}

bool dkv_probation_revoke(dkv_probation *p) {
    if (p->doubt <= p->excused_after || p->doubt > p->excused_until) return false;
    p->excused_until = 0;
    return true;
}
