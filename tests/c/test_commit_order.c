/* The rules of csrc/core/pubsub/commit_order.h, without nodes. A set of keys has a bit for each. */
#include "base/rand.h"
#include "check.h"
#include "model/commands.h"
#include "model/effects.h"
#include "model/publication.h"
#include "pubsub/commit_order.h"

enum { KEYS = 5, REQUESTS = 12 };

typedef struct request {
    dkv_ordered ordered; /* first */
    enum { NEW, BEGUN, COMMITTED, REPLIED } phase;
    unsigned keys, commit;
    dkv_buf stamps;
} request;

static dkv_commit_order order;
static dkv_hlc versions[KEYS];

static void begin(request *r, unsigned keys, bool is_script) {
    dkv_buf list = {0};
    dkv_slice script[] = {dkv_slice_of("EVAL"), dkv_slice_of("return"), dkv_slice_of("0")};
    if (is_script) CHECK(!dkv_commands_add(&list, (dkv_args){script, 3}));
    for (unsigned i = 0; i < 2 * KEYS && !is_script; i++) {
        uint8_t key = (uint8_t)(i % KEYS);
        dkv_slice words[] = {dkv_slice_of("INCR"), {&key, 1}};
        if (keys >> key & 1) CHECK(!dkv_commands_add(&list, (dkv_args){words, 2}));
    }
    *r = (request){.phase = BEGUN, .keys = keys};
    dkv_commit_order_begin(
        &order, &r->ordered,
        &(dkv_request){.op = DKV_OP_TRANSACTION, .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
}

static void commit(request *r) {
    static unsigned n_commits;
    r->phase = COMMITTED;
    r->commit = ++n_commits;
    for (unsigned i = 0; i < KEYS; i++) {
        uint8_t key = (uint8_t)i;
        if (!(r->keys >> key & 1)) continue;
        dkv_stamp stamp = {dkv_stamp_key(0, (dkv_slice){&key, 1}), {++versions[key], 1}, 1};
        CHECK(!dkv_stamps_add(&r->stamps, stamp));
    }
}

static void reply(request *r) {
    r->phase = REPLIED;
    dkv_commit_order_hold(&order, &r->ordered, 0, dkv_buf_slice(&r->stamps), (dkv_version){0});
    dkv_buf_free(&r->stamps);
}

static void end(void) {
    CHECK(!order.n_claims && !order.keys.len && dkv_commit_order_next_timer(&order) == INT64_MAX);
    dkv_map_free(&order.keys);
}

static void replies_in_any_order_leave_in_that_of_their_commits(void) {
    dkv_rand rand = {check_seed};
    for (unsigned run = 0; run < 500; run++) {
        request all[REQUESTS] = {0};
        unsigned latest[KEYS] = {0}, n_left = 0;
        for (unsigned n_replies = 0; n_replies < REQUESTS;) {
            request *r = &all[dkv_rand_below(&rand, REQUESTS)];
            unsigned keys = 1u << dkv_rand_below(&rand, KEYS);
            keys |= 1u << dkv_rand_below(&rand, KEYS);
            n_replies += r->phase == COMMITTED;
            if (r->phase == COMMITTED) reply(r);
            if (r->phase == BEGUN) commit(r);
            if (r->phase == NEW) begin(r, keys, !dkv_rand_below(&rand, 6));
            for (; (r = (request *)dkv_commit_order_next(&order)); n_left++) {
                for (unsigned key = 0; key < KEYS; key++) {
                    if (!(r->keys >> key & 1)) continue;
                    CHECK(latest[key] < r->commit);
                    latest[key] = r->commit;
                }
            }
        }
        CHECK(n_left == REQUESTS);
        end();
    }
}

/* How long a new request for these keys is held. */
static int64_t wait_ns(unsigned keys) {
    static request r;
    int64_t now_ns = 0;
    begin(&r, keys, false);
    commit(&r);
    reply(&r);
    while (!dkv_commit_order_next(&order)) {
        now_ns = dkv_commit_order_next_timer(&order);
        dkv_commit_order_tick(&order, now_ns);
    }
    return now_ns;
}

static void a_stuck_request_holds_others_up_only_once(void) {
    static request multi, script;
    begin(&multi, 1, false);
    CHECK(!wait_ns(2));
    begin(&script, 1, true);
    CHECK(wait_ns(2) == dkv_ns_of_ms(DKV_ORDER_SCRIPTS_MS));
    CHECK(!wait_ns(2));
    CHECK(wait_ns(3) == dkv_ns_of_ms(DKV_ORDER_KEYS_MS));
    CHECK(!wait_ns(3));
    end();
}

static const check_test tests[] = {
    CHECK_TEST(replies_in_any_order_leave_in_that_of_their_commits),
    CHECK_TEST(a_stuck_request_holds_others_up_only_once),
};
CHECK_MAIN(tests)
