/* Tests the simulator in C. This also runs the whole core under the sanitizers. */
#include "base/err.h"
#include "base/rand.h"
#include "campaign/campaign.h"
#include "check.h"
#include "script/script.h"
#include "sim/queue.h"
#include "value/request.h"

/* Events leave the queue ordered by time, then in the order in which they were pushed. */
static void queue_orders_events_by_time_then_push(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed + run};
        dkv_sim_queue queue = {0};
        dkv_sim_event last = {.time_ns = -1}, event;
        uint64_t pushed = 0, popped = 0;
        while (popped < 200) {
            bool push = pushed < 200 && dkv_rand_below(&rand, 3) > 0;
            unsigned far = (unsigned)dkv_rand_below(&rand, 36); /* up to a minute ahead */
            int64_t later = (int64_t)dkv_rand_below(&rand, UINT64_C(4) << far);
            int64_t now = last.time_ns < 0 ? 0 : last.time_ns;
            if (push) {
                event = (dkv_sim_event){.time_ns = now + later, .id = pushed++};
                CHECK(dkv_sim_queue_push(&queue, event) == DKV_OK);
            } else if (dkv_sim_queue_next(&queue) != INT64_MAX) {
                CHECK(dkv_sim_queue_pop(&queue, &event));
                CHECK(event.time_ns > last.time_ns ||
                      (event.time_ns == last.time_ns && event.id > last.id));
                last = event;
                popped++;
            }
        }
        CHECK(!dkv_sim_queue_pop(&queue, &event));
        dkv_sim_queue_free(&queue);
    }
}

/* The same seed gives the same events; another seed gives others. */
static void same_seed_gives_same_trace(void) {
    dkv_campaign_options options = {.faults = DKV_FAULTS_ALL};
    dkv_campaign_report first, again, other;
    CHECK(dkv_sim_campaign(check_seed, &options, &first, NULL) == DKV_OK);
    CHECK(dkv_sim_campaign(check_seed, &options, &again, NULL) == DKV_OK);
    CHECK(dkv_sim_campaign(check_seed + 1, &options, &other, NULL) == DKV_OK);
    CHECK(first.trace_hash == again.trace_hash && first.events == again.events);
    CHECK(first.trace_hash != other.trace_hash);
}

static unsigned count_scripts(const dkv_world *world) {
    unsigned n = 0;
    for (uint64_t i = 0; i < dkv_world_ops(world); i++) {
        const dkv_sim_op *op = dkv_world_op(world, i);
        n += dkv_op_has_answers(op->request.op) && !op->result.err &&
             dkv_commands_needs(op->request.commands).is_script;
    }
    return n;
}

/* The page has no interpreter. Its imitations of the scripts give the same events as Lua. */
static void imitated_scripts_give_the_same_trace(void) {
    const dkv_campaign_options real = {.faults = DKV_FAULTS_ALL, .run_script = dkv_script_run};
    const dkv_campaign_options imitated = {.faults = DKV_FAULTS_ALL};
    static const uint32_t kinds[] = {DKV_PART(SETTINGS_DRILLS), DKV_PART(COMMANDS),
                                     DKV_PART(QUEUES)};
    for (size_t k = 0; k < sizeof kinds / sizeof *kinds; k++) {
        unsigned n_scripts = 0;
        for (uint64_t seed = check_seed, i = 0; n_scripts < 10; seed++, i++) {
            while (!(dkv_campaign_parts(seed, DKV_FAULTS_ALL) & kinds[k])) seed++;
            dkv_campaign_report first, second;
            dkv_world *world;
            CHECK(i < 100 && dkv_sim_campaign(seed, &real, &first, &world) == DKV_OK);
            CHECK(dkv_sim_campaign(seed, &imitated, &second, NULL) == DKV_OK);
            CHECK(first.trace_hash == second.trace_hash);
            n_scripts += count_scripts(world);
            dkv_world_del(world);
        }
    }
}

/* Random clusters with random workloads and faults break no rule of campaign/checks/check.h. */
static void campaigns_keep_all_promises(void) {
    uint64_t first = check_seed, runs = check_runs;
    dkv_campaign_options options = {.faults = DKV_FAULTS_ALL};
    for (uint64_t seed = first; seed < first + runs; seed++) {
        dkv_campaign_report report;
        CHECK(dkv_sim_campaign(seed, &options, &report, NULL) == DKV_OK);
        if (report.ok) continue;
        printf("%s: %s\n", dkv_rule_name(report.violation.rule), report.violation.text);
        check_seed = seed; /* for the replay command */
        check_runs = 1;
        CHECK(report.ok);
    }
}

static const check_test tests[] = {
    CHECK_TEST(queue_orders_events_by_time_then_push),
    CHECK_SLOW_TEST(same_seed_gives_same_trace),
    CHECK_SLOW_TEST(imitated_scripts_give_the_same_trace),
    CHECK_SLOW_TEST(campaigns_keep_all_promises),
};

CHECK_MAIN(tests)
