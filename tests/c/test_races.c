/* Plain SETs and puts race other writes, and all learn their outcomes
 * (coordinator/outcome/poll.h). */
#define FEATURE_LEVEL 5
#include "campaign/checks/linear.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/poll.h"
#include "coordinator/outcome/shown.h"
#include "redis/commands/renewals.h"
#include "round_world.h"

#define RIVALS 4
#define RACES (2 * (int)check_runs)

static dkv_rand dice;
static int stalls, stalls_left;            /* in each race; in this one */
static int64_t silent_until_ns[NODES_MAX]; /* the links of a node stand still until then */

static const dkv_request *put_form; /* of SETs; NULL: they come from a Redis client */

static int roll(int bound) {
    return (int)dkv_rand_below(&dice, (uint64_t)bound);
}

static dkv_request like_redis(dkv_op op) {
    return (dkv_request){op,
                         DKV_LEVEL_QUORUM,
                         .timeout_ms = DKV_REDIS_TIMEOUT_MS,
                         .local.wait_ms = DKV_REDIS_WAIT_MS,
                         .local.waits_long = true,
                         .awaits_all = true,
                         .peer.awaits_briefly = true,
                         .local.in_bulk = op == DKV_OP_PUT};
}

static const answer *set(int via, const char *key, int64_t value) {
    char text[24];
    snprintf(text, sizeof text, "%d", (int)value);
    dkv_request asked = put_form ? *put_form : like_redis(DKV_OP_PUT);
    asked.key = dkv_slice_of(key);
    asked.value = dkv_slice_of(text);
    return ask(via, &asked);
}

/* ---- random orders of messages ---- */

typedef struct race {
    char key[16];
    int n;
    unsigned victims; /* mask of nodes that have no clients */
    bool may_fail;
    const answer *answers[RIVALS + 1];
    dkv_linear_op history[RIVALS + 1];
} race;

static void add_rival(race *r, dkv_op op) {
    char text[64];
    int via = roll(n_nodes), value = op == DKV_OP_PUT ? 100 * (r->n + 1) : 1;
    while (!nodes[via].node || r->victims >> via & 1) via = roll(n_nodes);
    snprintf(text, sizeof text, "INCR %s%s", r->key, op == DKV_OP_TRANSACTION ? "; INCR y" : "");
    r->history[r->n] = (dkv_linear_op){.from_ns = ++now_ns,
                                       .op = op == DKV_OP_PUT ? op : DKV_OP_INCREMENT,
                                       .value = value,
                                       .lifetime = DKV_FOREVER};
    if (op == DKV_OP_GET) {
        r->history[r->n].op = op;
        dkv_request asked = {op, DKV_LEVEL_QUORUM, .key = dkv_slice_of(r->key),
                             .local.waits_long = true};
        r->answers[r->n++] = ask(via, &asked);
        return;
    }
    r->answers[r->n++] =
        op == DKV_OP_PUT ? set(via, r->key, value) : send_with(via, text, like_redis(op));
}

static bool is_stalled(const link *l) {
    return now_ns < silent_until_ns[l->opener] || now_ns < silent_until_ns[l->acceptor];
}

/* Links keep their order. Returns false if no message can arrive. */
static bool deliver_any(void) {
    if (!n_parked) return false;
    int first = roll(n_parked), skipped = 0, at = 0;
    while (is_stalled(parked[(first + skipped) % n_parked].link)) {
        if (++skipped == n_parked) return false;
    }
    item any = parked[(first + skipped) % n_parked];
    while (parked[at].link != any.link || parked[at].to_opener != any.to_opener) at++;
    push(unpark(at));
    return true;
}

static void note_answer(const race *r, const answer *a, dkv_linear_op *op) {
    op->upto_ns = now_ns;
    op->is_optional = r->may_fail && a->outcome == DKV_OUTCOME_UNKNOWN;
    bool has_failed = a->err && a->err != DKV_ERR_NOT_FOUND && !op->is_optional;
    if (has_failed) printf("%s: %s\n", r->key, last_detail);
    CHECK(!has_failed);
    if (op->op == DKV_OP_PUT && put_form && !put_form->level)
        CHECK(__builtin_popcount(a->holding) == map->replication);
    if (op->op == DKV_OP_INCREMENT && !a->err) op->result = number(a);
    if (op->op != DKV_OP_GET) return;
    op->tells_presence = op->tells_value = true;
    op->was_present = !a->err;
    op->found = atoi(a->value);
    op->version = a->version;
}

/* Delivers a message, or lets time pass. Returns whether a rival still waits. */
static bool creep(race *r) {
    bool waits = false;
    if (stalls_left && !roll(stalls_left == stalls ? 15 : 100)) {
        int silent = roll(n_nodes);
        silent_until_ns[silent] = now_ns + dkv_ns_of_ms(200 + (uint64_t)roll(300));
        stalls_left--;
    }
    now_ns += deliver_any() || n_queued ? 20000 : dkv_ns_of_ms(2);
    settle();
    for (int i = 0; i < r->n; i++) {
        const answer *a = r->answers[i];
        waits |= !a->times;
        if (a->times && !r->history[i].upto_ns) note_answer(r, a, &r->history[i]);
    }
    return waits;
}

static const dkv_op ops[] = {DKV_OP_PUT,     DKV_OP_PUT,         DKV_OP_COMMAND,
                             DKV_OP_COMMAND, DKV_OP_TRANSACTION, DKV_OP_GET};

static void run_races(int n_races) {
    dice = (dkv_rand){check_seed};
    for (int i = 0; i < n_races; i++) {
        race r = {0};
        snprintf(r.key, sizeof r.key, "k%d", i);
        hold_all();
        stalls_left = stalls;
        memset(silent_until_ns, 0, sizeof silent_until_ns);
        while (r.n < RIVALS) {
            add_rival(&r, ops[roll(5)]);
            for (int steps = roll(2 + i % 8); steps; steps--) creep(&r);
        }
        while (creep(&r)) continue;
        go_on();
        add_rival(&r, DKV_OP_COMMAND);
        while (creep(&r)) continue;
        CHECK(dkv_linear_check(r.history, RIVALS + 1, true) == DKV_LINEAR_YES);
        advance(5);
    }
    teardown();
}

static void races_have_outcomes_in_one_order(void) {
    begin();
    run_races(RACES);
}

static void races_have_outcomes_with_different_clocks(void) {
    begin();
    nodes[B].skew_ms = 3;
    nodes[C].skew_ms = -40;
    run_races(RACES);
}

static void races_have_outcomes_with_relays_and_any_number_of_copies(void) {
    for (uint8_t copies = 2; copies <= 5; copies++) {
        choose_plant();
        setup(5, copies);
        advance(1000);
        run_races(RACES / 3);
    }
}

/* As single gRPC calls and the portable client send them. The default level is ALL. */
static void puts_without_versions_have_outcomes_at_their_level(void) {
    static const dkv_request forms[] = {{.op = DKV_OP_PUT},
                                        {DKV_OP_PUT, .level = DKV_LEVEL_QUORUM},
                                        {DKV_OP_PUT, .local.in_bulk = true}};
    for (put_form = forms; put_form < forms + 3; put_form++) {
        for (uint8_t copies = 2; copies <= 5; copies++) {
            choose_plant();
            setup(5, copies);
            nodes[1].skew_ms = 3;
            advance(1000);
            run_races(RACES / 8);
        }
    }
    put_form = NULL;
}

static void races_have_outcomes_while_a_replica_is_down(void) {
    begin();
    kill(H);
    advance(100);
    run_races(RACES);
}

/* Nodes are silent for long enough to be suspected, but not to be DOWN. */
static void races_have_outcomes_despite_false_suspicions(void) {
    stalls = 2;
    for (int n = 3; n <= 5; n += 2) {
        choose_plant();
        setup(n, 3);
        advance(1000);
        run_races(RACES / 8);
    }
    stalls = 0;
}

/* ---- a replica fails in the middle ---- */

typedef enum fault { DIES, RESTARTS, HAS_RESTARTED, HANGS, FAULTS } fault;

/* A SET races the others. Returns whether all have their outcomes within 800 ms. */
static bool race_into_fault(int n_rivals, fault kind) {
    race r = {.key = "x", .may_fail = n_rivals > 2};
    setup(roll(3) ? 3 : 5, 3);
    advance(1000);
    find_homes("x");
    if (roll(2)) warm_up();
    for (int i = 0; i < n_nodes; i++) nodes[i].skew_ms = roll(4);
    int victim = place("x", roll(3)), sets = roll(n_rivals);
    r.victims = 1u << victim;
    stalls_left = 0;
    memset(silent_until_ns, 0, sizeof silent_until_ns);
    if (kind == HAS_RESTARTED) {
        put(victim, "earlier", "1", DKV_LEVEL_ALL);
        kill(victim);
        start(victim);
        advance(5 * (unsigned)roll(200));
    }
    hold_all();
    while (r.n < n_rivals) {
        add_rival(&r, r.n == sets ? DKV_OP_PUT : ops[roll(6)]);
        for (int steps = roll(r.n < n_rivals ? 6 : 16); steps; steps--) creep(&r);
    }
    int64_t late_ns = now_ns + dkv_ns_of_ms(800);
    if (kind == HANGS) silent_until_ns[victim] = late_ns + dkv_ns_of_ms(50);
    if (kind == DIES || kind == RESTARTS) kill(victim);
    if (kind == RESTARTS) start(victim);
    while (creep(&r)) continue;
    bool is_prompt = now_ns < late_ns;
    silent_until_ns[victim] = 0;
    go_on();
    add_rival(&r, DKV_OP_COMMAND);
    while (creep(&r)) continue;
    for (int i = 0; i < r.n; i++) is_prompt &= !r.history[i].is_optional;
    CHECK(dkv_linear_check(r.history, (size_t)r.n, true) <= DKV_LINEAR_RENEWED);
    teardown();
    return is_prompt;
}

static void two_rivals_have_prompt_outcomes_although_a_replica_fails(void) {
    choose_plant();
    for (uint64_t seed = check_seed; seed < check_seed + check_runs; seed++) {
        dice = (dkv_rand){seed};
        bool is_prompt = race_into_fault(2, (fault)roll(FAULTS));
        if (!is_prompt) printf("seed %d is late\n", (int)seed);
        CHECK(is_prompt);
    }
}

/* A few ties stay, by rule 5 of poll.h. */
static void four_rivals_have_one_order_although_a_replica_fails(void) {
    uint64_t ties = 0;
    choose_plant();
    for (uint64_t seed = check_seed; seed < check_seed + check_runs; seed++) {
        dice = (dkv_rand){seed};
        if (race_into_fault(RIVALS, (fault)roll(FAULTS))) continue;
        printf("seed %d is late\n", (int)seed);
        ties++;
    }
    printf("%d of %d races were late or unknown\n", (int)ties, (int)check_runs);
    CHECK(ties <= 2 + check_runs / 200);
}

/* ---- single cases ---- */

/* H has a later ballot, and the answer of B waits for its disk. */
static void an_overtaken_set_does_not_wait_for_a_disk_that_hangs(void) {
    begin();
    hold_all();
    const answer *a = set(C, "x", 100);
    advance(5);
    const answer *b = send_with(H, "INCR x", like_redis(DKV_OP_COMMAND));
    serve(H, B);
    nodes[B].slow_disk = true;
    set(B, "other", 1);
    go_on();
    CHECK(!await(a)->err && number(b) == 1 && finds(C, "x", "100"));
    nodes[B].slow_disk = false;
    teardown();
}

/* The first pair shows the contest. H dies during the second one. */
static void sets_that_keep_meeting_outlast_a_replica(void) {
    begin();
    for (int dies = 0; dies < 2; dies++) {
        hold_all();
        const answer *a = set(B, "x", 1);
        advance(5);
        const answer *b = set(C, "x", 2);
        get(H, "x", DKV_LEVEL_QUORUM); /* so the first SET cannot be repeated */
        serve(H, B);
        if (dies) kill(H);
        go_on();
        CHECK(!await(a)->err && !await(b)->err);
    }
    teardown();
}

/* Delivers what is parked now in this direction. */
static void pass(int from, int to) {
    flow();
    for (int at = 0; at < n_parked; at++) {
        const link *l = parked[at].link;
        if (end_of(&parked[at]) == to && l->opener + l->acceptor == from + to) push(unpark(at--));
    }
    flow();
}

static void lose_home(void) {
    flow();
    memset(parks, 0, sizeof parks);
    cut(H, B);
    cut(H, C);
    serve(B, C);
    serve(C, B);
}

/* B has stored its own SET, and C has not. */
static const answer *tie_without_home(bool is_read) {
    begin();
    hold_all();
    const answer *a = set(B, "x", 1);
    advance(5);
    if (is_read) { /* B cannot know whether the read ends with its vote */
        get(H, "x", DKV_LEVEL_QUORUM);
        pass(H, B);
    }
    set(C, "x", 2);
    lose_home();
    return a;
}

static void a_tied_set_that_nobody_has_read_is_repeated(void) {
    const answer *a = tie_without_home(false);
    advance(800);
    CHECK(a->times && !a->err && finds(C, "x", "1"));
    teardown();
}

/* B reads its own SET, with a get or in a round. H has voted for it, but B hasn't heard that. */
static const answer *read_own_set(bool is_round, const answer **written) {
    begin();
    hold_all();
    const answer *a = *written = set(B, "x", 1);
    pass(B, H);
    advance(5);
    drop_parked(); /* C never gets the SET, and the confirmation is lost */
    const answer *read = is_round ? send_with(B, "SET x 9 NX GET", like_redis(DKV_OP_COMMAND))
                                  : get(B, "x", DKV_LEVEL_QUORUM);
    pass(B, H);
    advance(5);
    CHECK(!a->times && !read->times);
    return read;
}

/* B loses the links that its SET waits for, and C hides that SET with another one. */
static void tie_with_own_read(void) {
    set(C, "x", 2);
    lose_home();
    break_link(B, C);
}

static void a_tied_set_that_a_survivor_has_returned_is_not_repeated(void) {
    for (int is_round = 0; is_round < 2; is_round++) {
        const answer *a, *read = read_own_set(is_round, &a);
        pass(H, B);
        CHECK(read->times && !read->err);
        tie_with_own_read();
        advance(3000);
        go_on();
        CHECK(!await(a)->err && finds(C, "x", "2"));
        teardown();
    }
}

static void a_tied_set_that_a_survivor_is_still_reading_is_repeated(void) {
    for (int is_round = 0; is_round < 2; is_round++) {
        begin();
        hold_all();
        const answer *a = set(B, "x", 1);
        const answer *read = is_round ? send_with(B, "SETNX x 9", like_redis(DKV_OP_COMMAND))
                                      : get(B, "x", DKV_LEVEL_QUORUM);
        advance(5);
        set(C, "x", 2);
        lose_home();
        advance(800);
        CHECK(a->times && !a->err && !await(read)->err && finds(C, "x", "1"));
        teardown();
    }
}

static void a_reader_does_not_return_a_set_that_it_has_denied(void) {
    for (int is_round = 0; is_round < 2; is_round++) {
        const answer *a, *read = read_own_set(is_round, &a);
        dkv_store_entry first;
        CHECK(!dkv_store_peek(store_of(B), hash_of("x"), &first));
        set(C, "x", 2);
        serve(C, B);
        dkv_shown *shown = &nodes[B].node->replica->coordinator->shown;
        CHECK(!dkv_shown_close(shown, hash_of("x").token, first.version));
        pass(H, B);
        go_on();
        CHECK(!await(read)->err && read->value[read->len - 1] == '2');
        teardown();
    }
}

static void a_denied_set_gets_no_vote_for_a_read(void) {
    begin();
    dkv_replica *home = nodes[H].node->replica;
    dkv_shown *shown = &home->coordinator->shown;
    dkv_version first = await(set(H, "x", 1))->version, next = await(set(H, "x", 2))->version;
    dkv_store_applied repair = {.hash = hash_of("x"), .held = DKV_HELD};
    await(set(H, "x", 3));
    CHECK(!dkv_shown_close(shown, repair.hash.token, first));
    dkv_shown_note_repair(home, next, (uint16_t)B, &repair);
    CHECK(repair.held == DKV_HELD && dkv_shown_close(shown, repair.hash.token, next));
    dkv_shown_note_repair(home, first, (uint16_t)B, &repair);
    CHECK(repair.held != DKV_HELD);
    teardown();
}

/* One in a hundred records is not read. Each millisecond has a hundred. */
static void reads_of_other_keys_do_not_count_for_a_set(void) {
    for (uint64_t n = 50000; n <= 500000; n *= 10) {
        begin();
        dkv_replica *home = nodes[H].node->replica;
        for (uint64_t i = 0; i < n; i++) {
            dkv_version version = {dkv_hlc_of_ms(1 + i / 100), 1};
            if (i % 100) dkv_shown_note(home, i, version, (uint16_t)B);
        }
        for (uint64_t i = 0; i < n; i++) {
            dkv_version version = {dkv_hlc_of_ms(1 + i / 100), 1};
            bool denies = !dkv_shown_close(&home->coordinator->shown, i, version);
            CHECK(i % 100 ? !denies : denies || n - i > 50000);
        }
        teardown();
    }
}

/* Otherwise its node would write it again, although the round may have built on it. */
static void a_late_set_hears_of_a_promise_that_was_overtaken_and_forgotten(void) {
    begin();
    advance(5);
    dkv_version stored = await(set(H, "x", 2))->version;
    dkv_version ballot = {stored.hlc - 4, DKV_BALLOT_ORIGIN | 1}, late = {stored.hlc - 8, 1};
    dkv_promises *promises = nodes[H].node->replica->promises;
    dkv_promises_give(promises, hash_of("x"), ballot);
    for (uint64_t i = 1; i <= DKV_PROMISES_MAX; i++)
        dkv_promises_give(promises, (dkv_key_hash){.token = i}, ballot);
    CHECK(dkv_version_is_none(dkv_promises_find(promises, hash_of("x").token)));
    dkv_store_applied applied = {.hash = hash_of("x"), .held = DKV_NOT_HELD, .newer = stored};
    dkv_promises_check(promises, late, &applied);
    CHECK(dkv_version_is_ballot(applied.newer));
    teardown();
}

/* B begins a round of two steps. The promise of H is in flight. */
static const answer *ask_home_for_promise(void) {
    begin();
    advance(300);
    hold_all();
    const answer *a = send_with(B, "INCR x", like_redis(DKV_OP_COMMAND));
    pass(B, H);
    advance(5);
    return a;
}

/* So the two do not collide, and no tie has to be broken. */
static void a_set_joins_the_rounds_after_a_promise(void) {
    const answer *a = ask_home_for_promise(), *joined = set(H, "x", 100);
    go_on();
    CHECK(!await(a)->err && !await(joined)->err && dkv_version_is_ballot(joined->version));
    teardown();
}

/* H stores the put, and then gives a promise. A round of B and C passes the put by. */
static const answer *skip_put(int via, dkv_request asked) {
    asked.key = dkv_slice_of("x");
    asked.value = dkv_slice_of("100");
    hold_all();
    const answer *a = ask(via, &asked);
    pass(via, H);
    advance(5);
    dkv_version ballot = {dkv_hlc_of_ms(wall_ms(H) - 1), DKV_BALLOT_ORIGIN | 1};
    dkv_promises_give(nodes[H].node->replica->promises, hash_of("x"), ballot);
    const answer *rival = send_with(B, "INCR x", (dkv_request){.op = DKV_OP_COMMAND});
    for (pass(B, H); !rival->times; advance(1)) serve(B, C);
    CHECK(number(rival) == 1);
    go_on();
    return await(a);
}

/* A get may have seen the first try, so the client must not report *not applied* later. */
static void a_skipped_put_with_a_chosen_version_goes_back_to_its_client(void) {
    for (int is_forwarded = 0; is_forwarded < 2; is_forwarded++) {
        choose_plant();
        setup(4, 3);
        advance(1000);
        find_homes("x");
        await(command(H, "SET x 0 XX")); /* H keeps promises from now on */
        advance(2000);
        dkv_request asked = {DKV_OP_PUT, is_forwarded ? DKV_LEVEL_QUORUM : DKV_LEVEL_ALL,
                             .version = {dkv_hlc_of_ms(wall_ms(H)), 77}};
        const answer *a = skip_put(is_forwarded ? 0 + 1 + 2 + 3 - H - B - C : H, asked);
        CHECK(a->err == DKV_ERR_UNAVAILABLE && a->stale && a->outcome == DKV_OUTCOME_UNKNOWN);
        CHECK(finds(H, "x", "1"));
        teardown();
    }
}

/* Only C has the earlier put, whose clock is ahead. B has promised a ballot between the two. */
static void a_put_at_all_is_not_confirmed_behind_an_earlier_one(void) {
    begin();
    nodes[C].skew_ms = 100;
    hold_all();
    CHECK(!await(put(C, "x", "earlier", DKV_LEVEL_ONE))->err);
    const answer *a = put(H, "x", "later", DKV_LEVEL_ALL);
    dkv_version ballot = {dkv_hlc_of_ms(wall_ms(B) + 50), DKV_BALLOT_ORIGIN | 1};
    dkv_promises_give(nodes[B].node->replica->promises, hash_of("x"), ballot);
    pass(H, B);
    go_on();
    CHECK(await(a)->outcome == DKV_OUTCOME_UNKNOWN || finds(H, "x", "later"));
    teardown();
}

static void the_retry_of_a_skipped_put_keeps_its_end(void) {
    begin();
    uint64_t end_ms = wall_ms(H) + 60000;
    const answer *a = skip_put(H, (dkv_request){DKV_OP_PUT, .ttl_ms = 60000});
    const answer *read = await(get(B, "x", DKV_LEVEL_ONE));
    CHECK(!a->err && a->holding == 7 && !strcmp(read->value, "100"));
    CHECK(read->expires_ms + 2 >= end_ms && read->expires_ms <= end_ms + 2);
    teardown();
}

/* The put joins a round, which only H stores. A round of B and C wins against it. */
static void a_put_that_was_read_and_is_repeated_in_vain_is_unknown(void) {
    begin_with_cut();
    number(command(H, "INCR x"));
    next_step();
    hold_all();
    const answer *a = ask(H, &(dkv_request){DKV_OP_PUT, DKV_LEVEL_QUORUM, .key = dkv_slice_of("x"),
                                            .value = dkv_slice_of("100"), .timeout_ms = 1500});
    pass(H, C);
    pass(C, H);
    CHECK(!strcmp(await(get(H, "x", DKV_LEVEL_ONE))->value, "100"));
    advance(5);
    const answer *rival = send_with(B, "INCR x", like_redis(DKV_OP_COMMAND));
    for (; !rival->times; advance(1)) {
        serve(B, C);
        serve(C, B);
    }
    CHECK(number(rival) == 2);
    while (!nodes[H].node->replica->counts.repeated) {
        CHECK(!a->times);
        pass(H, C);
        pass(C, H);
        advance(1);
    }
    CHECK(await(a)->outcome == DKV_OUTCOME_UNKNOWN);
    teardown();
}

static void a_tied_round_that_was_read_does_not_run_again(void) {
    const answer *a = ask_home_for_promise();
    pass(H, B);
    pass(B, H);
    const answer *seen = get(H, "x", DKV_LEVEL_QUORUM);
    serve(H, B);
    CHECK(seen->times && !strcmp(seen->value, "1") && !a->times);
    set(C, "x", 100);
    kill(H);
    go_on();
    CHECK(number(a) == 1 && finds(C, "x", "100"));
    teardown();
}

static void an_update_that_joins_after_a_confirmed_write_sees_it(void) {
    ask_home_for_promise();
    const answer *confirmed = put(C, "x", "100", DKV_LEVEL_QUORUM);
    serve(C, H);
    CHECK(confirmed->times && !confirmed->err);
    const answer *late = send_with(B, "INCR x", like_redis(DKV_OP_COMMAND));
    pass(H, B);
    lose_home();
    advance(800);
    CHECK(late->times && number(late) > 100);
    teardown();
}

/* Neither H nor C has stored the round that B and C have put on the path. */
static void all_polls_find_the_same_path(void) {
    const answer *a = ask_home_for_promise(), *hider = set(C, "x", 100);
    serve(C, H);
    pass(H, B);
    lose_home();
    CHECK(number(a) == 1 && !await(hider)->err);
    dkv_trace_body trace = {hash_of("x").token, {1, 1}, a->version.hlc - 1, .from = hider->version};
    dkv_poll poll = {.bid.promised = {1000, 1}};
    dkv_placement_find(nodes[H].node->replica->options.placement, trace.token, &poll.replicas);
    dkv_turn turn;
    dkv_poll_state state;
    do {
        uint8_t question[DKV_TESTIMONY_BYTES], bytes[DKV_TESTIMONY_BYTES];
        trace.receipt = dkv_testimony_write(&(dkv_testimony){.vote = poll.bid}, question);
        for (uint16_t i = 0; i < 3; i++) {
            if (i == B) continue;
            dkv_trace_body said = dkv_hidden_answer(nodes[i].node->replica, &trace, bytes);
            dkv_poll_note(&poll, i, &said);
        }
        state = dkv_poll_count(&(dkv_moment){.now_ns = now_ns}, &poll, &trace, false, &turn);
    } while (state == DKV_POLL_PROPOSES);
    CHECK(state == DKV_POLL_TURNS && turn.is_on_path && !dkv_version_cmp(turn.version, a->version));
    teardown();
}

static void a_tie_waits_for_a_replica_that_has_stalled(void) {
    const answer *a = tie_without_home(true);
    advance(31000);
    CHECK(!a->times);
    go_on();
    CHECK(!await(a)->err && finds(C, "x", "1"));
    teardown();
}

static void a_tie_ends_if_the_replica_has_died_or_stays_silent(void) {
    for (int dies = 0; dies < 2; dies++) {
        const answer *a = tie_without_home(true);
        if (dies) kill(H);
        advance(dies ? 4000 : 45000);
        CHECK(a->times && a->outcome == DKV_OUTCOME_UNKNOWN);
        teardown();
    }
}

static void a_set_waits_for_the_links_of_its_relay_unless_a_replica_hangs(void) {
    for (int hung = -1; hung < 3; hung++) {
        setup(4, 3);
        for (int i = 0; i < 2000; i++, settle()) now_ns += dkv_ns_of_ms(100); /* links close */
        find_homes("x");
        if (hung >= 0) nodes[place("x", hung)].mute = true;
        int64_t begun_ns = now_ns;
        dkv_request asked = like_redis(DKV_OP_PUT);
        asked.key = asked.value = dkv_slice_of("x");
        const answer *a = await(ask(0 + 1 + 2 + 3 - H - B - C, &asked));
        CHECK(!a->err && dkv_version_is_ballot(a->version) == (hung >= 0));
        CHECK(now_ns - begun_ns < dkv_ns_of_ms(800));
        teardown();
    }
}

static bool is_heard(dkv_renewals *renewals, dkv_notification_kind kind, const char *key,
                     uint64_t stamp) {
    dkv_notifications sent = {.wanted = DKV_CLASSES_ALL};
    dkv_notification one = {kind, .key = dkv_slice_of(key), .stamp = stamp};
    dkv_notifications_add(&sent, one);
    dkv_slice list = dkv_buf_slice(&sent.list), torn = {list.data, list.len - 1};
    CHECK(!dkv_notifications_next(&torn, &one) && dkv_notifications_next(&list, &one));
    CHECK(!list.len && !one.channels && one.stamp == stamp);
    bool is_admitted = dkv_renewals_admit(renewals, &one);
    dkv_buf_free(&sent.list);
    return is_admitted;
}

static void only_an_expired_that_a_set_has_overtaken_is_dropped(void) {
    dkv_renewals renewals = {0};
    choose_plant();
    CHECK(is_heard(&renewals, DKV_NOTIFY_SET, "x", 30));
    CHECK(is_heard(&renewals, DKV_NOTIFY_SET, "x", 10));
    CHECK(!is_heard(&renewals, DKV_NOTIFY_EXPIRED, "x", 20));
    CHECK(is_heard(&renewals, DKV_NOTIFY_EXPIRED, "y", 20));
    CHECK(is_heard(&renewals, DKV_NOTIFY_EXPIRED, "x", 0));
    CHECK(is_heard(&renewals, DKV_NOTIFY_EXPIRED, "x", 40));
    dkv_renewals_free(&renewals);
}

static dkv_trace_body stored_before(int i, dkv_version bound, dkv_version sought) {
    dkv_trace_body asked = {hash_of("x").token, sought, sought.hlc - 1, .from = bound};
    static uint8_t question[DKV_TESTIMONY_BYTES], bytes[DKV_TESTIMONY_BYTES];
    asked.receipt = dkv_testimony_write(&(dkv_testimony){0}, question);
    return dkv_hidden_answer(nodes[i].node->replica, &asked, bytes);
}

static void a_replica_tells_only_what_is_final_and_complete(void) {
    begin();
    dkv_version first = await(set(H, "x", 1))->version;
    cut(H, C);
    dkv_version next = await(put(H, "x", "2", DKV_LEVEL_QUORUM))->version;
    CHECK(stored_before(C, next, first).traced == DKV_TRACED_UNSURE);
    go_on();
    dkv_testimony said;
    CHECK(dkv_testimony_read(stored_before(C, next, first).receipt, &said) && said.had_write);
    kill(C);
    start(C);
    advance(3000);
    CHECK(stored_before(C, next, first).traced == DKV_TRACED_UNSURE);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(races_have_outcomes_in_one_order),
    CHECK_TEST(races_have_outcomes_with_different_clocks),
    CHECK_TEST(races_have_outcomes_with_relays_and_any_number_of_copies),
    CHECK_TEST(puts_without_versions_have_outcomes_at_their_level),
    CHECK_TEST(the_retry_of_a_skipped_put_keeps_its_end),
    CHECK_TEST(a_skipped_put_with_a_chosen_version_goes_back_to_its_client),
    CHECK_TEST(a_put_at_all_is_not_confirmed_behind_an_earlier_one),
    CHECK_TEST(races_have_outcomes_while_a_replica_is_down),
    CHECK_TEST(races_have_outcomes_despite_false_suspicions),
    CHECK_TEST(two_rivals_have_prompt_outcomes_although_a_replica_fails),
    CHECK_TEST(four_rivals_have_one_order_although_a_replica_fails),
    CHECK_TEST(a_tied_set_that_nobody_has_read_is_repeated),
    CHECK_TEST(a_tied_set_that_a_survivor_has_returned_is_not_repeated),
    CHECK_TEST(a_tied_set_that_a_survivor_is_still_reading_is_repeated),
    CHECK_TEST(a_reader_does_not_return_a_set_that_it_has_denied),
    CHECK_TEST(a_denied_set_gets_no_vote_for_a_read),
    CHECK_TEST(reads_of_other_keys_do_not_count_for_a_set),
    CHECK_TEST(a_late_set_hears_of_a_promise_that_was_overtaken_and_forgotten),
    CHECK_TEST(a_set_joins_the_rounds_after_a_promise),
    CHECK_TEST(a_put_that_was_read_and_is_repeated_in_vain_is_unknown),
    CHECK_TEST(a_tied_round_that_was_read_does_not_run_again),
    CHECK_TEST(an_update_that_joins_after_a_confirmed_write_sees_it),
    CHECK_TEST(all_polls_find_the_same_path),
    CHECK_TEST(an_overtaken_set_does_not_wait_for_a_disk_that_hangs),
    CHECK_TEST(sets_that_keep_meeting_outlast_a_replica),
    CHECK_TEST(a_tie_waits_for_a_replica_that_has_stalled),
    CHECK_TEST(a_tie_ends_if_the_replica_has_died_or_stays_silent),
    CHECK_TEST(a_set_waits_for_the_links_of_its_relay_unless_a_replica_hangs),
    CHECK_TEST(only_an_expired_that_a_set_has_overtaken_is_dropped),
    CHECK_TEST(a_replica_tells_only_what_is_final_and_complete),
};

CHECK_MAIN(tests)
