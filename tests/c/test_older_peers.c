/* A node closes a link on which it gets an unknown field. So replies to peers have the fields of
 * feature level 3 only at that level (model/features.h). */
#define FEATURE_LEVEL 2

#include "model/commands.h"
#include "replica_world.h"

static void note_reply(void *user, const dkv_message *message) {
    CHECK(message->kind == DKV_MSG_FORWARD_REPLY);
    *(dkv_reply *)user = message->forward_reply;
}

/* Returns the owner's reply to a forwarded command, without its bytes. */
static dkv_reply forward(dkv_args args) {
    dkv_buf commands = {0};
    dkv_reply reply = {0};
    CHECK(!dkv_commands_add(&commands, args));
    park(owner, second, DKV_MSG_FORWARD_REPLY, true);
    ask(second, &(dkv_request){.op = DKV_OP_COMMAND,
                               .awaits_all = true,
                               .key = dkv_slice_of(KEY),
                               .commands = dkv_buf_slice(&commands)});
    dkv_buf_free(&commands);
    ADVANCE_UNTIL(n_parked);
    CHECK(!dkv_wire_each_message(dkv_buf_slice(&parked[0].bytes), note_reply, &reply));
    return reply;
}

static void a_reply_names_no_missing_replica(void) {
    setup_replicas();
    advance(1000);
    kill(third);
    advance(1000);
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of(KEY)};
    dkv_reply reply = forward((dkv_args){args, 2});
    CHECK(!reply.err && reply.holding.n == 2 && reply.missing.n == 0);
    teardown();
}

/* The receiver derives the reason from the sentence. */
static void an_error_has_no_field_for_its_reason(void) {
    setup_replicas();
    advance(1000);
    dkv_slice args[] = {dkv_slice_of("RENAME"), dkv_slice_of(KEY), dkv_slice_of("other")};
    CHECK(!put(owner, KEY, "v", DKV_LEVEL_ALL)->err);
    CHECK(forward((dkv_args){args, 3}).reason == DKV_REASON_NEEDS_TRANSACTION);
    const uint8_t field[] = {13 << 3, DKV_REASON_NEEDS_TRANSACTION};
    CHECK(!memmem(parked[0].bytes.data, parked[0].bytes.len, field, sizeof field));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_reply_names_no_missing_replica),
    CHECK_TEST(an_error_has_no_field_for_its_reason),
};
CHECK_MAIN(tests)
