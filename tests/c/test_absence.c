/* Members that are left behind (node/absence.h). The drill has the scenarios. */
#include "base/err.h"
#include "campaign/drills/drill.h"
#include "check.h"
#include "node/facts.h"

#define SEEDS 16u

static void no_absence_brings_a_key_back_or_loses_one(void) {
    static campaign c;
    for (unsigned i = 0; i < SEEDS; i++) {
        int err = DKV_OK;
        dkv_violation violation;
        c.seed = check_seed + i;
        dkv_drill s = {.c = &c, .err = &err, .out = &violation};
        dkv_drills_absence(&s);
        if (s.has_failed && !err) printf("%s: %s\n", dkv_rule_name(violation.rule), violation.text);
        CHECK(!s.has_failed);
    }
}

static dkv_placement *place(dkv_rings *rings) {
    static char *const ids[] = {"n1", "n2", "n3"};
    uint32_t indices[] = {0};
    dkv_cluster_map *map;
    dkv_placement *placement;
    CHECK(dkv_cluster_map_new("test", 3, &map) == DKV_OK);
    for (unsigned i = 0; i < 3; i++) {
        dkv_member member = {.id = ids[i], .token_indices = indices, .n_token_indices = 1};
        CHECK(dkv_cluster_map_add(map, &member) == DKV_OK);
    }
    CHECK(dkv_placement_new(rings, map, 0, &placement) == DKV_OK);
    dkv_cluster_map_del(map);
    return placement;
}

static int restore(const dkv_placement *placement, dkv_slice bytes, dkv_trust *out) {
    dkv_facts facts;
    *out = (dkv_trust){0};
    int err = dkv_facts_get(bytes, &facts);
    if (!err) err = dkv_trust_init(out, placement, 7, facts.trust);
    return err ? err : dkv_facts_restore_times(&facts, out);
}

/* The earlier format cannot say that nothing was waived. */
static void the_facts_keep_marks_and_declarations(void) {
    dkv_rings rings = {0};
    dkv_placement *placement = place(&rings);
    dkv_trust trust, again;
    CHECK(dkv_trust_init(&trust, placement, 7, (dkv_slice){0}) == DKV_OK);
    for (uint32_t i = 0; i < placement->shares.n; i++) dkv_trust_regained(&trust, i);
    dkv_trust_declare_lost(&trust, 2, 1000);
    dkv_trust_learn_mark(&trust, 2, dkv_hlc_of_ms(500));
    for (int is_new = 0; is_new < 2; is_new++) {
        dkv_buf bytes = {0};
        CHECK(dkv_facts_put(&(dkv_facts){.has_absences = is_new}, &trust, &bytes) == DKV_OK);
        CHECK(restore(placement, dkv_buf_slice(&bytes), &again) == DKV_OK);
        CHECK(again.has_waived == !is_new && again.is_gone[2] == is_new);
        CHECK(dkv_trust_is_left(&again, 2) == is_new && again.closed == trust.closed);
        dkv_trust_free(&again);
        for (size_t len = 1; len < bytes.len; len++) {
            dkv_facts facts;
            dkv_slice cut = {bytes.data, len};
            if (dkv_facts_get(cut, &facts) || !facts.trust.len) continue;
            CHECK(restore(placement, cut, &again) == DKV_ERR_PROTOCOL);
        }
        dkv_buf_free(&bytes);
    }
    dkv_trust_free(&trust);
    dkv_placement_release(placement);
}

static const check_test tests[] = {
    CHECK_TEST(no_absence_brings_a_key_back_or_loses_one),
    CHECK_TEST(the_facts_keep_marks_and_declarations),
};
CHECK_MAIN(tests)
