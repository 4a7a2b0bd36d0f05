/* The notification `hexpired` (coordinator/cleanup/expirer.h, rule 7). E has the subscriber. */
#define FEATURE_LEVEL 6
#include "heavy_world.h"

static char heard[256];

static uint32_t hear(void *user, const dkv_publication *publication) {
    (void)user;
    dkv_slice list = publication->payload;
    for (dkv_notification one; dkv_notifications_next(&list, &one);) {
        size_t len = strlen(heard);
        snprintf(heard + len, sizeof heard - len, " %s", dkv_notification_name(one.kind));
    }
    return 1;
}

static bool hears(unsigned ms, const char *expected) {
    advance(ms);
    bool fits = !strcmp(heard, expected);
    if (!fits) printf("heard:%s\n", heard);
    heard[0] = 0;
    return fits;
}

static void begin_with_hash(const char *commands) {
    begin_roomy();
    dkv_request setting = {.op = DKV_OP_COMMAND, .database = DKV_DATABASE_RESERVED};
    CHECK(
        !await(send_with(H, "HMSET " DKV_SETTINGS_KEY " " DKV_SETTING_EVENTS " KA", setting))->err);
    advance(100);
    number(command(H, commands));
    advance(50);
    nodes[E].effects.deliver = hear;
}

#define TWO_FIELDS "HSETEX x PX 1000 FIELDS 1 a 1; HSETEX x PX 6000 FIELDS 1 b 1"

static void each_end_is_announced_once(void) {
    for (int kills = 0; kills < 2; kills++) {
        begin_with_hash(TWO_FIELDS);
        if (kills) kill(H);
        CHECK(hears(900, "") && hears(400, " hexpired"));
        CHECK(hears(4600, "") && hears(400, " hexpired del") && hears(4000, ""));
        end();
    }
}

static void so_is_one_that_a_write_finds_first(void) {
    for (int way = 0; way < 4; way++) {
        begin_with_hash("HSETEX x PX 1000 FIELDS 1 a 1");
        advance(960);
        if (way == 3) number(heavy(E, "HDEL x a")); /* only locks the key */
        number((way == 1 ? transact : way == 2 ? heavy : command)(B, "HSET x a 2"));
        CHECK(hears(4000, " hexpired del hset"));
        end();
    }
}

static void a_key_with_an_earlier_end_of_its_own_expires(void) {
    begin_with_hash(TWO_FIELDS "; PEXPIRE x 2000");
    CHECK(hears(8000, " hexpired expired"));
    end();
}

static void a_renewed_field_stays(void) {
    begin_with_hash(TWO_FIELDS);
    number(command(B, "HSET x a 2"));
    CHECK(hears(5000, " hset") && hears(4000, " hexpired") && number(light(B, "HLEN x")) == 1);
    end();
}

static void timers_return_after_a_restart(void) {
    begin_with_hash("HSET x stays 1; HSETEX x PX 1000 FIELDS 1 a 1");
    for (int i = 0; i < n_nodes; i++) kill(i);
    for (int i = 0; i < n_nodes; i++) start(i);
    CHECK(hears(8000, " hexpired"));
    end();
}

static const check_test tests[] = {
    CHECK_TEST(each_end_is_announced_once),
    CHECK_TEST(so_is_one_that_a_write_finds_first),
    CHECK_TEST(a_key_with_an_earlier_end_of_its_own_expires),
    CHECK_TEST(a_renewed_field_stays),
    CHECK_TEST(timers_return_after_a_restart),
};
CHECK_MAIN(tests)
