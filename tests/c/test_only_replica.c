/* Reads through another node, after the only replica of a key has lost data
 * (coordinator/read/read.c). */
#define FEATURE_LEVEL 4
#include "base/plant.h"
#include "replica_world.h"

static void another_node_gets_its_values_but_no_absence(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(2, 1);
    advance(1000);
    owner = place(KEY, 0);
    char missing[] = "a";
    while (place(missing, 0) != owner) missing[0]++;
    CHECK(!put(owner, KEY, "value", DKV_LEVEL_ALL)->err);
    dkv_trust_mark_all_lost((dkv_trust *)(uintptr_t)dkv_node_trust(nodes[owner].node));
    for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
        for (int i = 0; i < n_nodes; i++) {
            const answer *a = get(i, KEY, level);
            CHECK(a->times && !a->err && strcmp(a->value, "value") == 0);
            CHECK(get_in_vain(i, missing, level) == DKV_ERR_UNAVAILABLE);
            CHECK(strstr(last_detail, "dkv recover"));
        }
    }
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(another_node_gets_its_values_but_no_absence),
};
CHECK_MAIN(tests)
