/* How nodes start, and clusters whose map has a member without an address (server/start.c). */
#include "host_fixture.h"

#include <errno.h>

#include "host/disk_files.h"
#include "server/server.h"
#include "wire/wire.h"

static void take_address(cluster *c, unsigned i) {
    free(c->map->members[i].address);
    CHECK((c->map->members[i].address = strdup("")));
}

/* For the others, a member without an address is one that does not answer. */
static void a_member_without_an_address_harms_no_other(void) {
    cluster *c = new_cluster();
    take_address(c, 2);
    for (unsigned i = 0; i < 2; i++) {
        dkv_host_options options = options_of(c, i);
        options.timing.silence_ms = 1000;
        start_with(c, i, &options);
    }
    dkv_request put = put_of("key", dkv_slice_of("value"));
    put.level = DKV_LEVEL_QUORUM;
    run_until_ok(c, 0, &put);

    char why[DKV_DETAIL_MAX];
    dkv_host *host;
    dkv_host_options options = options_of(c, 2);
    CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_INVALID && strstr(why, "n3"));
    end_cluster(c);
}

static void no_member_loses_its_address(void) {
    cluster *c = new_cluster();
    start(c, 0);
    take_address(c, 1);
    c->map->epoch++;
    dkv_buf map = {0};
    CHECK(dkv_wire_put_map(&map, c->map) == DKV_OK);
    answer a = call(c, 0, "/dkv.v1.Admin/Change", dkv_buf_slice(&map));
    CHECK(a.err == DKV_ERR_INVALID && strstr(a.detail, "node n2 has no address"));
    dkv_buf_free(&a.bytes);
    dkv_buf_free(&map);
    end_cluster(c);
}

/* n1, n2 and n3 have the numbers 0, 2 and 3, because a node was replaced. An edited list of nodes
 * gives n3 the number of n2. */
static void a_node_with_an_edited_list_takes_no_other_identity(void) {
    cluster *c = new_cluster();
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_clone(c->map, &map) == DKV_OK);
    CHECK(dkv_cluster_map_extend(map, 4) == DKV_OK);
    map->epoch = 5;
    map->members[3] = map->members[2];
    map->members[2] = map->members[1];
    map->members[1] = (dkv_member){0};
    dkv_host_options options = options_of(c, 0);
    options.map = map;
    start_with(c, 0, &options);
    start(c, 2);
    AWAIT(c, atomic_load(&c->nodes[2].ended));
    CHECK(join_node(&c->nodes[2]) == DKV_ERR_PRECONDITION);
    dkv_cluster_map_del(map);
    end_cluster(c);
}

/* Otherwise each attempt would add a run to the store. */
static void a_plain_address_in_use_is_noticed_before_the_store_opens(void) {
    cluster *c = new_cluster();
    start(c, 0);
    char why[DKV_DETAIL_MAX];
    dkv_host *host;
    dkv_host_options options = options_of(c, 1);
    options.plain = c->map->members[0].address;
    CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_UNAVAILABLE);
    CHECK(strstr(why, options.plain) && access(options.data_dir, F_OK) != 0);
    end_cluster(c);
}

/* So that the exit status is that of a failed disk, and the node starts again. */
static void a_read_only_disk_counts_as_failed(void) {
    CHECK(dkv_disk_err_of(EROFS) == DKV_ERR_IO && dkv_disk_err_of(EACCES) == DKV_ERR_PERMISSION);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(a_member_without_an_address_harms_no_other),
    CHECK_TEST(no_member_loses_its_address),
    CHECK_TEST(a_node_with_an_edited_list_takes_no_other_identity),
    CHECK_TEST(a_plain_address_in_use_is_noticed_before_the_store_opens),
    CHECK_TEST(a_read_only_disk_counts_as_failed),
};

CHECK_MAIN(tests)
