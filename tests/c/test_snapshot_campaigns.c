/* Campaigns that take snapshots under faults (campaign/ledgers.h). --seed is the first one, and
 * --runs 100 are three of them. */
#include "base/plant.h"
#include "campaign/campaign.h"
#include "check.h"

static void snapshots_are_whole_under_faults(void) {
    dkv_campaign_options options = {.faults = DKV_FAULTS_ALL, .takes_snapshots = true};
    uint64_t snapshots = 0;
    CHECK(!dkv_plant_choose(getenv("DKV_PLANT"))); /* see test_planted.py */
    for (uint64_t run = 0; run < 1 + check_runs / 50; run++) {
        dkv_campaign_report report;
        uint64_t seed = (check_seed / 8 + run) * 8 + 3; /* these have transactions */
        CHECK(!dkv_sim_campaign(seed, &options, &report, NULL));
        if (!report.ok) printf("seed %" PRIu64 ": %s\n", seed, report.violation.text);
        CHECK(report.ok);
        snapshots += report.snapshots;
    }
    CHECK(snapshots > 0);
}

static const check_test tests[] = {CHECK_TEST(snapshots_are_whole_under_faults)};

CHECK_MAIN(tests)
