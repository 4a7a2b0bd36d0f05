/* Tests of page/, and of what it needs from the simulator. tests/page tests the web page. */
#include <inttypes.h>

#include "base/err.h"
#include "campaign/campaign.h"
#include "check.h"
#include "page/film.h"
#include "page/play.h"
#include "page/scene.h"

#define SECOND INT64_C(1000000)
/* Every kind of step. */
#define STEPS                                                                                     \
    "0,load,25,quorum,one;1000000,kill,1;1500000,put,a%20key,v%2C,one;2000000,start,1;"           \
    "3000000,split,aabbb;5000000,heal;6000000,wipe,2;6100000,get,visits,one,2;8000000,power,3;"   \
    "9000000,start,3;9500000,clock,4,9000;10000000,pause,5;11000000,resume,5;11000000,cut,1,2;"   \
    "12000000,disk,1,full;12000000,disk,2,slow;13000000,delete,visits,all;14000000,disk,1,ok;"    \
    "14000000,heal;15000000,add;15500000,add;20000000,cancel;21000000,kill,3;22000000,replace,3;" \
    "30000000,split,aabbbbba;32000000,heal;33000000,remove,6;36000000,cut,8,2"
#define STEPS_US (45 * SECOND)

static dkv_play *new_play(const char *link, bool keep) {
    char why[DKV_DETAIL_MAX] = "";
    dkv_play *play = NULL;
    int err = dkv_play_new(link, keep, &play, why);
    if (err) printf("%s\n", why);
    CHECK(err == DKV_OK);
    return play;
}

static uint64_t hash_of(const dkv_play *play) {
    return dkv_world_trace(dkv_play_world(play))->hash;
}

/* A run has the same events if it is observed, looked at and forgotten all the time. */
static void looking_changes_nothing(void) {
    static const char link[] = "nodes=5&seed=3&do=" STEPS;
    dkv_play *plain = new_play(link, true), *watched = new_play(link, false);
    dkv_scene *scene;
    CHECK(dkv_scene_new(dkv_play_world(watched), 0, &scene) == DKV_OK);
    for (int64_t us = 0; us <= STEPS_US; us += 70000) {
        while (dkv_play_run(watched, us, 100) > 0) {
        }
        CHECK(dkv_scene_look(scene) && dkv_scene_messages(scene));
    }
    CHECK(dkv_play_run(watched, STEPS_US, UINT32_MAX) == DKV_OK);
    CHECK(dkv_play_run(plain, STEPS_US, UINT32_MAX) == DKV_OK);
    CHECK(hash_of(plain) == hash_of(watched));
    dkv_scene_del(scene);
    dkv_play_del(watched);
    dkv_play_del(plain);
}

/* Steps that are done one by one give a link, which leads to the same moment. */
static void a_link_repeats_the_run(void) {
    static const char *const steps[] = {"load,50,one,one", "put,k%25,50 %25,quorum", "wipe,1",
                                        "split,abb",       "clock,2,-5000",          "heal"};
    char why[DKV_DETAIL_MAX];
    dkv_play *first = new_play("nodes=3&net=room&seed=9", false);
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        CHECK(dkv_play_do(first, steps[i], why) == DKV_OK);
        CHECK(dkv_play_run(first, dkv_play_now_us(first) + 123457, UINT32_MAX) == DKV_OK);
    }
    dkv_play *again = new_play(dkv_play_link(first, false), true);
    CHECK(dkv_play_run(again, dkv_play_moment_us(again), UINT32_MAX) == DKV_OK);
    CHECK(dkv_play_agrees(again) && hash_of(first) == hash_of(again));
    dkv_play_del(again);
    dkv_play_del(first);
}

/* A new step replaces those that were still to come. */
static void a_new_step_drops_later_ones(void) {
    char why[DKV_DETAIL_MAX];
    dkv_play *play = new_play("do=1000000,kill,1;5000000,kill,2", false);
    CHECK(dkv_play_run(play, 2 * SECOND, UINT32_MAX) == DKV_OK);
    CHECK(dkv_play_do(play, "kill,9", why) == DKV_ERR_INVALID);
    CHECK(strstr(dkv_play_link(play, true), "kill,1;5000000,kill,2"));
    CHECK(!strstr(dkv_play_link(play, false), "kill,2"));
    CHECK(dkv_play_do(play, "pause,3", why) == DKV_OK);
    CHECK(strstr(dkv_play_link(play, true), "kill,1;2000000,pause,3"));
    dkv_play_del(play);
}

static void wrong_links_are_refused(void) {
    static const char *const links[] = {
        "nodes=2",           "nodes=101",        "copies=6",
        "nodes=3&copies=4",  "net=moon",         "seed=-1",
        "trace=12",          "do=kill,1",        "do=1,kill",
        "do=1,kill,6",       "do=1,kill,1,2",    "do=1,put,,v,all",
        "do=1,put,k,v,most", "do=1,heal,1",      "do=1,split,ab",
        "do=1,put,%4,v,all", "do=2,heal;1,heal", "do=1,clock,1,9999999999999999999999"};
    for (size_t i = 0; i < sizeof links / sizeof *links; i++) {
        char why[DKV_DETAIL_MAX] = "";
        dkv_play *play;
        CHECK(dkv_play_new(links[i], false, &play, why) == DKV_ERR_INVALID);
        CHECK(strlen(why) > 10);
    }
}

typedef struct seen {
    unsigned blocked, later; /* departures from node 0 to node 1 */
} seen;

static void on_departure(void *user, uint16_t from, uint16_t to, int64_t arrives_ns, bool blocked) {
    (void)arrives_ns;
    seen *s = user;
    if (from != 0 || to != 1) return;
    s->blocked += blocked;
    s->later += !blocked && s->blocked;
}

/* The observer learns that messages are blocked by a cut, and that they go on after it. */
static void blocked_messages_go_on(void) {
    char why[DKV_DETAIL_MAX];
    dkv_play *play = new_play("nodes=3&do=0,load,50,all,one", false);
    seen s = {0};
    const dkv_sim_observer observer = {.user = &s, .departed = on_departure};
    dkv_world_observe(dkv_play_world(play), &observer);
    CHECK(dkv_play_run(play, SECOND, UINT32_MAX) == DKV_OK);
    CHECK(s.blocked == 0);
    CHECK(dkv_play_do(play, "cut,1,2", why) == DKV_OK);
    CHECK(dkv_play_run(play, 2 * SECOND, UINT32_MAX) == DKV_OK);
    CHECK(s.blocked > 0 && s.later == 0);
    CHECK(dkv_play_do(play, "heal", why) == DKV_OK);
    CHECK(s.later > 0);
    dkv_play_del(play);
}

/* A film has the same events as its campaign, and an end. */
static void a_film_shows_a_campaign(void) {
    const uint32_t parts[] = {DKV_PART(CACHE), DKV_PART(TRACKING), DKV_PART(NOTIFICATIONS)};
    for (uint64_t i = 0, seed = 1; i < 3; i++, seed++) {
        while (!(dkv_campaign_parts(seed, DKV_FAULTS_ALL) & parts[i])) seed++;
        dkv_campaign_report report;
        const dkv_campaign_options options = {.faults = DKV_FAULTS_ALL};
        CHECK(dkv_sim_campaign(seed, &options, &report, NULL) == DKV_OK);
        char *film = dkv_film_new(seed, DKV_FAULTS_ALL), end[80];
        CHECK(film && strstr(film, "\n{\"look\":{\"us\":") && strstr(film, "\"owners\":") &&
              strstr(film, "\"value\":"));
        snprintf(end, sizeof end, "{\"trace\":\"%016" PRIx64 "\",\"violation\":\"\"}",
                 report.trace_hash);
        CHECK(strcmp(strrchr(film, '\n') + 1, end) == 0);
        free(film);
    }
}

/* Runs until `text` appears in the scene. */
static void run_until(dkv_play *play, dkv_scene *scene, const char *text) {
    int64_t end_us = dkv_play_now_us(play) + 60 * SECOND;
    const char *look = dkv_scene_look(scene);
    while (look && !strstr(look, text) && dkv_play_now_us(play) < end_us) {
        CHECK(dkv_play_run(play, dkv_play_now_us(play) + 100000, UINT32_MAX) == DKV_OK);
        look = dkv_scene_look(scene);
    }
    CHECK(look && strstr(look, text));
}

/* The scene shows each step of a change, and new nodes as soon as somebody wants them. */
static void nodes_join_and_leave(void) {
    char why[DKV_DETAIL_MAX];
    dkv_play *play = new_play("do=0,load,25,quorum,one", false);
    dkv_scene *scene;
    CHECK(dkv_scene_new(dkv_play_world(play), dkv_play_start_ns(play), &scene) == DKV_OK);
    CHECK(dkv_play_do(play, "add", why) == DKV_OK);
    run_until(play, scene, "{\"state\":\"new\"");
    run_until(play, scene, "\"step\":1,\"done\":0.000,\"adds\":[5],\"removes\":[]");
    run_until(play, scene, "\"step\":2,\"done\":0.");
    run_until(play, scene, "\"step\":3,\"done\":1.000,\"adds\":[5],\"removes\":[],\"waits\":[]");
    run_until(play, scene, "\"change\":null");
    CHECK(dkv_play_do(play, "kill,2", why) == DKV_OK);
    CHECK(dkv_play_do(play, "replace,2", why) == DKV_OK);
    run_until(play, scene, "\"adds\":[6],\"removes\":[1]");
    run_until(play, scene, "\"change\":null");
    run_until(play, scene, "{\"state\":\"out\"");
    CHECK(dkv_play_do(play, "remove,3", why) == DKV_OK);
    run_until(play, scene, "\"step\":4,\"done\":1.000,\"adds\":[],\"removes\":[2]");
    run_until(play, scene, "\"change\":null");
    dkv_scene_del(scene);
    dkv_play_del(play);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(looking_changes_nothing), CHECK_TEST(a_link_repeats_the_run),
    CHECK_TEST(a_new_step_drops_later_ones),  CHECK_TEST(wrong_links_are_refused),
    CHECK_TEST(blocked_messages_go_on),       CHECK_SLOW_TEST(a_film_shows_a_campaign),
    CHECK_SLOW_TEST(nodes_join_and_leave),
};

CHECK_MAIN(tests)
