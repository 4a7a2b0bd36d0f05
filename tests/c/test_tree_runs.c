/* Rounds, queries and attempts that lack pages, step by step (coordinator/edit/workspace.h), and
 * the STAGE of a transaction (transaction/transaction.h, rule 16).
 *
 * There are four nodes with tiny pages. The node `outsider` is no replica of the key. */
static unsigned char test_level = 3;
#define FEATURE_LEVEL test_level
#define VALUE_BYTES 128
#include "base/plant.h"
#include "coordinator/edit/steps.h"
#include "coordinator/request/meeting.h"
#include "node/internal.h"
#include "replica/loads.h"
#include "replica_world.h"
#include "script/script.h"

#define ITEMS 400

static int outsider;
static bool trusts_one; /* queries have level ONE */

/* Commands are separated by ";". The word K stands for the key, and ~ for a space. A word with %d
 * stands for ITEMS words. */
static const answer *send(int i, dkv_op op, const char *commands) {
    static char text[256], many[ITEMS][16];
    static dkv_slice args[ITEMS + 8];
    dkv_buf list = {0};
    size_t n = 0;
    snprintf(text, sizeof text, "%s", commands);
    for (char *at = text; *at; at += strspn(at, " ;")) {
        dkv_slice word = {(uint8_t *)at, strcspn(at, " ;")};
        for (size_t j = 0; j < word.len; j++) {
            if (at[j] == '~') at[j] = ' ';
        }
        bool is_many = word.len == 3 && at[1] == '%';
        for (int j = 0; is_many && j < ITEMS; j++) {
            snprintf(many[j], sizeof *many, "%c%d", *at, j);
            args[n++] = dkv_slice_of(many[j]);
        }
        if (!is_many) args[n++] = word.len == 1 && *at == 'K' ? dkv_slice_of(KEY) : word;
        at += word.len;
        if (*at == ' ') continue;
        CHECK(!dkv_commands_add(&list, (dkv_args){args, n}));
        n = 0;
    }
    dkv_request asked = {.op = op, .commands = dkv_buf_slice(&list), .timeout_ms = 60000};
    if (op != DKV_OP_TRANSACTION) asked.key = dkv_slice_of(KEY);
    if (trusts_one) asked.level = DKV_LEVEL_ONE, asked.local.trusts_one = true;
    const answer *a = ask(i, &asked);
    dkv_buf_free(&list);
    return a;
}

static dkv_answer result_of(const answer *a) {
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && a->len < sizeof a->value);
    return dkv_answers_next(&(dkv_slice){(const uint8_t *)a->value, a->len});
}

static dkv_answer run(int i, dkv_op op, const char *commands) {
    return result_of(send(i, op, commands));
}

static bool is(dkv_answer answer_, const char *text) {
    return answer_.kind == DKV_ANSWER_BYTES && dkv_slice_eq(answer_.bytes, dkv_slice_of(text));
}

static void begin(const char *commands) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    leaf_bytes = 32;
    sweep_ms = 20;
    run_script = dkv_script_run;
    setup(4, 3);
    find_replicas();
    outsider = 6 - owner - second - third;
    advance(1000);
    CHECK(run(owner, DKV_OP_COMMAND, commands).number == ITEMS);
    advance(100);
}

/* Afterwards no page is in memory. */
static void restart_all(void) {
    for (int i = 0; i < n_nodes; i++) kill(i);
    for (int i = 0; i < n_nodes; i++) start(i);
    advance(3000);
    meet();
    advance(100);
}

static void go_on(void) {
    memset(parks, 0, sizeof parks);
    release_parked();
}

static void park_from_outsider(dkv_message_kind kind) {
    for (int i = 0; i < n_nodes; i++) park(outsider, i, kind, true);
}

static unsigned fetches(void) {
    unsigned n = 0;
    for (int i = 0; i < n_nodes; i++) n += delivered[i][DKV_MSG_FETCH_PAGES];
    return n;
}

static void a_run_that_lacks_pages_has_no_effect(void) {
    static const dkv_op ops[] = {DKV_OP_COMMAND, DKV_OP_TRANSACTION};
    for (size_t i = 0; i < 2; i++) {
        begin("RPUSH K a%d");
        restart_all();
        CHECK(is(run(second, DKV_OP_QUERY, "LINDEX K 100"), "a100"));
        CHECK(is(run(i ? outsider : owner, ops[i],
                     "EVAL return~redis.call('lindex',KEYS[1],200)~or~redis.call('del',KEYS[1]) 1 K"
                     ";RPUSH K last"),
                 "a200"));
        CHECK(run(third, DKV_OP_QUERY, "LLEN K").number == ITEMS + 1);
        teardown();
    }
}

/* The outsider fetches one page of each height for a member, and a few neighbours. */
static void each_run_has_the_same_time_and_random_numbers(void) {
    static const char *const commands[] = {
        "SRANDMEMBER K",
        "EVAL_RO return~redis.call('sismember',KEYS[1],redis.call('time')[2]) 1 K"};
    for (size_t i = 0; i < 2; i++) {
        begin("SADD K a%d");
        park_from_outsider(DKV_MSG_FORWARD);
        unsigned before = fetches();
        CHECK(run(outsider, DKV_OP_QUERY, commands[i]).kind != DKV_ANSWER_NIL);
        CHECK(fetches() > before && fetches() - before <= 8);
        teardown();
    }
}

static void a_reader_begins_again_if_a_page_is_gone(void) {
    static const dkv_op ops[] = {DKV_OP_QUERY, DKV_OP_TRANSACTION};
    for (size_t i = 0; i < 2; i++) {
        begin("RPUSH K a%d");
        park_from_outsider(i ? DKV_MSG_FETCH_PAGES : DKV_MSG_FORWARD);
        park_from_outsider(DKV_MSG_FETCH_PAGES);
        const answer *a = send(outsider, ops[i], "LINDEX K 200");
        advance(1000);
        CHECK(!a->times && run(owner, DKV_OP_COMMAND, "DEL K; RPUSH K b%d").number == 1);
        advance(2000);
        go_on();
        CHECK(is(result_of(a), "b200"));
        teardown();
    }
}

/* The dead replica cannot say that it lacks the page too. */
static void so_does_a_reader_while_a_replica_is_dead(void) {
    static const dkv_op ops[] = {DKV_OP_QUERY, DKV_OP_TRANSACTION};
    for (size_t i = 0; i < 2; i++) {
        begin("RPUSH K a%d");
        kill(third);
        if (!i) park_from_outsider(DKV_MSG_FORWARD);
        park_from_outsider(DKV_MSG_FETCH_PAGES);
        const answer *a = send(outsider, ops[i], "LINDEX K 200");
        advance(500);
        CHECK(!a->times && run(owner, DKV_OP_COMMAND, "DEL K; RPUSH K b%d").number == 1);
        advance(500);
        go_on();
        CHECK(is(result_of(a), "b200"));
        teardown();
    }
}

/* The third replica has missed a change, and must store it before it answers. Its link to the owner
 * is cut. */
static void so_does_a_replica_that_brings_itself_up_to_date(void) {
    begin("RPUSH K a%d");
    memset(parks[owner][third], true, sizeof parks[owner][third]);
    memset(parks[third][owner], true, sizeof parks[third][owner]);
    park(second, third, DKV_MSG_APPLY, true);
    park(third, second, DKV_MSG_FETCH_PAGES, true);
    advance(3000);
    CHECK(run(owner, DKV_OP_COMMAND, "RPUSH K b%d").number == ITEMS + ITEMS);
    const answer *a = send(third, DKV_OP_QUERY, "LINDEX K 200");
    advance(300);
    CHECK(!a->times && run(owner, DKV_OP_COMMAND, "DEL K; RPUSH K c%d").number == 1);
    advance(300);
    park(third, second, DKV_MSG_FETCH_PAGES, false);
    release_parked();
    CHECK(is(result_of(a), "c200"));
    teardown();
}

/* As an import does, gives a node that has missed the last change its result in the flat form. */
static void import_list(int i, dkv_version version, int items) {
    dkv_value flat = {0};
    dkv_answers said = {0};
    dkv_slice words[] = {dkv_slice_of("RPUSH"), dkv_slice_of(KEY), dkv_slice_of("a")};
    while (items--)
        dkv_value_run(&(dkv_context){.key = words[1]}, (dkv_args){words, 3}, &flat, &said);
    dkv_record record = {
        .key = words[1], .value = flat.bytes, .version = version, .type = (uint8_t)flat.type};
    CHECK(!dkv_store_apply(dkv_node_store(nodes[i].node), &record, UINT64_MAX >> 2, NULL));
    dkv_value_free(&flat);
    dkv_buf_free(&said.encoded);
}

/* The coordinator has the flat form, and the others have the root. Its disk is so slow at first
 * that the round asks them for their values, and these always come before its own. */
static void a_round_builds_on_its_own_flat_form(void) {
    begin("RPUSH K a%d");
    dkv_homes homes =
        dkv_homes_at(nodes[0].node->replica, dkv_hash_key(0, dkv_slice_of(KEY)).token);
    int home = homes.members[0];
    kill(home);
    const answer *a = send(homes.members[1], DKV_OP_COMMAND, "RPUSH K b");
    CHECK(result_of(a).number == ITEMS + 1);
    start(home);
    import_list(home, a->version, ITEMS + 1);
    advance(1000);
    restart_all();
    nodes[home].slow_reads = true;
    a = send(home, DKV_OP_COMMAND, "RPUSH K c");
    advance(1100);
    CHECK(!a->times);
    for (int i = 0; i < 200 && !a->times; i++) { /* each read takes up to 20 ms */
        nodes[home].slow_reads = false;
        settle();
        nodes[home].slow_reads = true;
        advance(20);
    }
    CHECK(a->times && result_of(a).number == ITEMS + 2);
    CHECK(run(homes.members[2], DKV_OP_QUERY, "LLEN K").number == ITEMS + 2);
    teardown();
}

static void note_step(void *user, const dkv_message *message) {
    *(dkv_step_kind *)user = dkv_step_kind_of(&message->forward);
}

/* Delivers the parked steps before this one. */
static void deliver_until(dkv_step_kind wanted) {
    for (dkv_step_kind kind = DKV_STEP_NONE;;) {
        ADVANCE_UNTIL(n_parked);
        CHECK(!dkv_wire_each_message(dkv_buf_slice(&parked[0].bytes), note_step, &kind));
        if (kind == wanted) return;
        push(parked[0]);
        memmove(parked, parked + 1, (size_t)--n_parked * sizeof *parked);
        settle();
    }
}

/* The outsider begins a transaction. This step for the key does not arrive. */
static void stop_at(dkv_step_kind wanted, const char *commands) {
    park_from_outsider(DKV_MSG_FORWARD);
    send(outsider, DKV_OP_TRANSACTION, commands);
    deliver_until(wanted);
}

/* Each replica has all pages of a list with a%d, and then perhaps b%d. */
static void check_whole(bool has_both) {
    for (int i = 0; i < n_nodes; i++) {
        if (!nodes[i].node || i == outsider) continue;
        dkv_answer found = run(i, DKV_OP_QUERY, has_both ? "LPOS K b399" : "LPOS K a399");
        CHECK(found.number == (has_both ? 2 * ITEMS - 1 : ITEMS - 1));
        CHECK(run(i, DKV_OP_QUERY, "LLEN K").number == found.number + 1);
    }
}

/* The starts void all marks, so sweeps walk the lock. */
static void a_lock_keeps_the_pages_of_both_roots(void) {
    static const dkv_step_kind steps[] = {DKV_STEP_COMMIT, DKV_STEP_UNLOCK};
    for (size_t i = 0; i < 2; i++) {
        begin("RPUSH K a%d");
        if (!i) { /* the decision may have the outsider as a replica */
            stop_at(DKV_STEP_STAGE, "LTRIM K 0 9; RPUSH K b%d");
            for (int j = 0; j < n_nodes; j++) park(j, outsider, DKV_MSG_FORWARD_REPLY, true);
            release_parked();
            advance(50);
        } else {
            stop_at(steps[i], "RPUSH K b%d");
        }
        kill(outsider);
        drop_parked();
        memset(parks, 0, sizeof parks);
        for (int j = 0; j < n_nodes; j++) {
            if (j != outsider) kill(j), start(j);
        }
        advance(3000);
        check_whole(i);
        teardown();
    }
}

/* With an interval, a power cut can take the STAGE from all replicas, and leave the commit. Here
 * they get the former lock again. The key then misses the change, but must keep its items. */
static void a_collection_outlasts_the_loss_of_its_stage(void) {
    dkv_buf bytes = {0};
    dkv_record lock;
    begin("RPUSH K a%d");
    stop_at(DKV_STEP_STAGE, "RPUSH K b%d");
    CHECK(!dkv_store_read_now(dkv_node_store(nodes[owner].node), dkv_hash_key(0, dkv_slice_of(KEY)),
                              dkv_sim_disk_look, nodes[owner].disk, &bytes, &lock));
    deliver_until(DKV_STEP_UNLOCK);
    advance(5);
    lock.version.hlc = dkv_hlc_of_ms(wall_ms(owner));
    for (int i = 0; i < n_nodes; i++) {
        dkv_store *store = dkv_node_store(nodes[i].node);
        CHECK(i == outsider || !dkv_store_apply(store, &lock, UINT64_MAX >> 2, NULL));
    }
    dkv_buf_free(&bytes);
    advance(10 * sweep_ms);
    go_on();
    advance(3000);
    check_whole(false);
    teardown();
}

/* Its pages are too many for a message, and the replicas do not get them. If the sender refuses
 * them, the STAGE fails before the replicas abort the attempt for its age. */
static void a_transaction_commits_only_after_its_stages(void) {
    for (int refuses = 0; refuses < 2; refuses++) {
        begin("RPUSH K a%d");
        dkv_replica *sender = nodes[outsider].node->replica;
        park_all_to(outsider, DKV_MSG_FETCH_PAGES, !refuses);
        sender->counts.serves += refuses ? DKV_SERVES_MAX : 0;
        const answer *a = send(outsider, DKV_OP_TRANSACTION, "RPUSH K b%d");
        for (int i = 0; i < 70 && !a->times; i++) advance(1000);
        CHECK(a->err && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        sender->counts.serves -= refuses ? DKV_SERVES_MAX : 0;
        go_on();
        advance(3000);
        check_whole(false);
        CHECK(run(outsider, DKV_OP_TRANSACTION, "RPUSH K b%d").number == 2 * ITEMS);
        check_whole(true);
        teardown();
    }
}

static void the_pages_of_a_stage_outlast_sweeps(void) {
    begin("RPUSH K a%d");
    park_all_to(outsider, DKV_MSG_FETCH_PAGES, true);
    const answer *a = send(outsider, DKV_OP_TRANSACTION, "RPUSH K b%d");
    advance(4 * sweep_ms);
    CHECK(n_parked && !a->times);
    go_on();
    CHECK(result_of(a).number == ITEMS + ITEMS);
    CHECK(!nodes[outsider].node->replica->counts.aborted_attempts);
    check_whole(true);
    teardown();
}

static void a_large_stage_gets_around_a_broken_link(void) {
    for (int i = 0; i < 3; i++) { /* one of the replicas is the home */
        test_level = DKV_FEATURE_SUSPICION;
        begin("RPUSH K a%d");
        test_level = 3;
        meet();
        for (int kind = 0; kind < KINDS; kind++)
            parks[outsider][place(KEY, i)][kind] = parks[place(KEY, i)][outsider][kind] = true;
        const answer *a = send(outsider, DKV_OP_TRANSACTION, "RPUSH K b%d");
        advance(800); /* neither end counts the other as down yet */
        CHECK(a->times && result_of(a).number == ITEMS + ITEMS);
        CHECK(delivered[outsider][DKV_MSG_FETCH_PAGES]);
        check_whole(true);
        teardown();
    }
}

/* The pushes join the round while that waits for the outsider's pages. */
static void a_stage_without_its_pages_fails_alone(void) {
    begin("RPUSH K a%d");
    for (int i = 0; i < n_nodes; i++) park(i, outsider, DKV_MSG_FETCH_PAGES, true);
    const answer *large = send(outsider, DKV_OP_TRANSACTION, "RPUSH K b%d");
    advance(500);
    const answer *pushes[3]; /* one of the replicas is the home */
    for (int i = 0; i < 3; i++) pushes[i] = send(place(KEY, i), DKV_OP_COMMAND, "RPUSH K c");
    advance(DKV_LOAD_SILENCE_MS);
    CHECK(!delivered[outsider][DKV_MSG_FETCH_PAGES]);
    go_on();
    for (int i = 0; i < 3; i++) CHECK(result_of(pushes[i]).number > ITEMS);
    ADVANCE_UNTIL(large->times);
    CHECK(run(third, DKV_OP_QUERY, "LLEN K").number == (large->err ? 0 : ITEMS) + ITEMS + 3);
    teardown();
}

/* ---- the kernel's cache ---- */

static unsigned n_scripts;

static void count_script(const dkv_context *context, dkv_args args, dkv_value *value,
                         dkv_answers *said) {
    n_scripts++;
    dkv_script_run(context, args, value, said);
}

static int read_from_kernel(void *disk, dkv_disk_job *job) {
    job->only_cached = false;
    return dkv_sim_disk_look(disk, job);
}

/* The list has twice as many bytes as the cache of a store. Only the kernel has its pages. */
static void begin_with_long_list(void) {
    begin("RPUSH K a%d");
    leaf_bytes = 0;
    restart_all();
    for (int i = 0; i < 10; i++) {
        run(owner, DKV_OP_TRANSACTION,
            "EVAL for~i=1,200~do~redis.call('rpush',KEYS[1],('b'):rep(1000))~end 1 K");
    }
    advance(100);
    read_cached = read_from_kernel;
    run_script = count_script;
    restart_all();
    read_cached = NULL;
}

static void a_run_reads_the_kernels_cache_at_once(void) {
    begin_with_long_list();
    n_scripts = 0;
    const char *script = "EVAL return~redis.call('lset',KEYS[1],200,'c') 1 K";
    CHECK(run(owner, DKV_OP_COMMAND, script).kind == DKV_ANSWER_STATUS && n_scripts == 1);
    teardown();
}

/* At level ONE, a query gets its root from the cache, where the first one has put it. */
static void a_root_outlasts_the_pages_that_replace_it(void) {
    begin_with_long_list();
    trusts_one = true;
    CHECK(run(owner, DKV_OP_QUERY, "LLEN K").number == ITEMS + 2000);
    const answer *a = send(owner, DKV_OP_QUERY, "LPOS K absent; LINDEX K 200");
    trusts_one = false;
    CHECK(result_of(a).kind == DKV_ANSWER_NIL);
    dkv_slice said = {(const uint8_t *)a->value, a->len};
    dkv_answers_next(&said);
    CHECK(is(dkv_answers_next(&said), "a200"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_run_reads_the_kernels_cache_at_once),
    CHECK_TEST(a_root_outlasts_the_pages_that_replace_it),
    CHECK_TEST(a_run_that_lacks_pages_has_no_effect),
    CHECK_TEST(each_run_has_the_same_time_and_random_numbers),
    CHECK_TEST(a_reader_begins_again_if_a_page_is_gone),
    CHECK_TEST(so_does_a_reader_while_a_replica_is_dead),
    CHECK_TEST(so_does_a_replica_that_brings_itself_up_to_date),
    CHECK_TEST(a_round_builds_on_its_own_flat_form),
    CHECK_TEST(a_lock_keeps_the_pages_of_both_roots),
    CHECK_TEST(a_collection_outlasts_the_loss_of_its_stage),
    CHECK_TEST(a_transaction_commits_only_after_its_stages),
    CHECK_TEST(the_pages_of_a_stage_outlast_sweeps),
    CHECK_TEST(a_large_stage_gets_around_a_broken_link),
    CHECK_TEST(a_stage_without_its_pages_fails_alone),
};
CHECK_MAIN(tests)
