/* With more nodes than copies, all scripts of a queue find one coordinator
 * (transaction/transaction.h, rule 11). */
#include "lua_world.h"

#define NODES 5
#define ADD "for i = 2, #KEYS do redis.call('incr', KEYS[i]) end return redis.call('incr', KEYS[1])"

static void begin_idle(void) {
    run_script = dkv_script_run;
    setup(NODES, 3);
    advance(1000);
}

/* Each node adds a job at the same moment. Returns how many attempts were aborted. */
static uint64_t add_everywhere(const char *name, const char *job) {
    static unsigned n_jobs;
    const answer *added[NODES];
    uint64_t aborted = 0;
    for (int i = 0; i < NODES; i++) {
        char keys[100];
        snprintf(keys, sizeof keys, "3 %s:id %s:wait %s%u", name, name, job, n_jobs++);
        nodes[i].node->replica->counts.aborted_attempts = 0;
        added[i] = eval(i, ADD, keys);
    }
    hold_all();
    for (int ms = 0; ms < 100; ms += 5, advance(5)) hop();
    go_on();
    for (int i = 0; i < NODES; i++) CHECK(number(added[i]) > 0);
    for (int i = 0; i < NODES; i++) aborted += nodes[i].node->replica->counts.aborted_attempts;
    return aborted;
}

static void the_first_jobs_meet_although_nodes_have_no_links(void) {
    begin_idle();
    advance(120000);
    for (const link *l = links; l < links + n_links; l++) CHECK(!l->open);
    CHECK(!add_everywhere("mail", "mail:job:") && !add_everywhere("video", "video:job:"));
    teardown();
}

static void later_jobs_meet_even_if_their_keys_are_shorter(void) {
    begin_idle();
    add_everywhere("mail", "j");
    for (int i = 0; i < 10; i++) CHECK(!add_everywhere("mail", "j"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(the_first_jobs_meet_although_nodes_have_no_links),
    CHECK_TEST(later_jobs_meet_even_if_their_keys_are_shorter),
};

CHECK_MAIN(tests)
