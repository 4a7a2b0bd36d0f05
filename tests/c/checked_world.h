/* A simulated cluster under the checks of campaigns, in which tests build rare cases step by step.
 * */
#ifndef DKV_TESTS_CHECKED_WORLD_H
#define DKV_TESTS_CHECKED_WORLD_H

#include "base/plant.h"
#include "campaign/checks/check_state.h"
#include "campaign/workloads/bank.h"
#include "change_world.h"

static dkv_check *judge;
static bool is_calm; /* for the next judge */

static inline void begin(uint16_t machines, uint16_t spares, uint8_t replication) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    forget_ms = 200;
    setup(machines, spares, replication);
    CHECK(dkv_check_new(&(dkv_check_options){.is_calm = is_calm, .world = world}, &judge) ==
          DKV_OK);
    is_calm = false;
    dkv_world_observe(
        world, &(dkv_sim_observer){
                   .user = judge, .message = dkv_check_on_message, .taken = dkv_check_on_record});
}

static inline void expect(bool is_kept, const dkv_violation *violation) {
    if (!is_kept) printf("%s: %s\n", dkv_rule_name(violation->rule), violation->text);
    CHECK(is_kept);
}

static inline void advance(unsigned ms) {
    dkv_violation violation;
    for (unsigned passed = 0; passed < ms; passed += 50) {
        CHECK(dkv_world_run_for(world, 50 * MS) == DKV_OK);
        expect(dkv_check_running(judge, world, &violation), &violation);
    }
}

static inline void discard(void) {
    dkv_world_del(world);
    dkv_check_del(judge);
}

static inline void end(void) {
    dkv_violation violation;
    advance(5000);
    expect(dkv_check_converged(judge, world, &violation), &violation);
    expect(dkv_check_whole(judge, world, &violation), &violation);
    expect(dkv_check_history(judge, world, &violation), &violation);
    discard();
}

/* Checks the history, and returns the number of cases that have this excuse. */
static inline uint32_t count_excuses(dkv_excuse kind) {
    dkv_violation violation;
    expect(dkv_check_history(judge, world, &violation), &violation);
    return dkv_check_excuses(judge).excused[kind];
}

static inline const dkv_sim_result *run_for_client_0(dkv_request request) {
    uint64_t number;
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &request, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    return &dkv_world_op(world, number)->result;
}

static const dkv_request increment_by_one = {.op = DKV_OP_INCREMENT, .by = 1};

static inline void die(uint16_t node) {
    dkv_world_power_cut(world, node);
    CHECK(dkv_world_wipe(world, node) == DKV_OK);
}

/* Lets the horizon pass all writes so far. It moves only while there is something to forget. */
static inline void move_horizon(void) {
    CHECK(run_op(DKV_OP_DELETE, 1, 0, DKV_LEVEL_ALL)->err == DKV_OK);
    advance(3000);
}

#define ACCOUNT DKV_BANK_PREFIX "1a"

/* Adds one command for ACCOUNT to the request, and runs it. */
static inline const dkv_sim_result *run_command(const char *name, dkv_request request) {
    dkv_buf list = {0};
    request.key = dkv_slice_of(ACCOUNT);
    dkv_slice args[] = {dkv_slice_of(name), request.key};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 2}) == DKV_OK);
    request.commands = dkv_buf_slice(&list);
    const dkv_sim_result *result = run_for_client_0(request);
    dkv_buf_free(&list);
    return result;
}

static const dkv_request command = {.op = DKV_OP_COMMAND, .level = DKV_LEVEL_ALL};

#endif
