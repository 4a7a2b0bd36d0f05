/* Tests of host/trouble.h. tests/cluster/test_trouble.py has those with real refusals. */
#include "host/trouble.h"
#include "host_fixture.h"

/* A node whose index has room says nothing about the index if its memory is short. */
static void short_memory_gets_no_advice_about_the_index(void) {
    cluster *c = new_cluster();
    char why[DKV_DETAIL_MAX];
    dkv_host_options options = options_of(c, 0);
    dkv_host *host;
    CHECK(dkv_host_new(&options, &host, why) == DKV_OK);
    dkv_advised room;
    dkv_reply reply = {.err = DKV_ERR_NO_MEMORY};
    CHECK(dkv_trouble_add_cure(host, &reply, &room) == &reply);
    reply.err = DKV_ERR_DEADLINE;
    CHECK(dkv_trouble_add_cure(host, &reply, &room) == &room.reply);
    CHECK(strstr(room.text, "look for a slow node"));
    dkv_host_del(host);
    end_cluster(c);
}

static const check_test tests[] = {
    CHECK_TEST(short_memory_gets_no_advice_about_the_index),
};

CHECK_MAIN(tests)
