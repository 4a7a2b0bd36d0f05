#include "host/counting.h"

#include <stdlib.h>
#include <time.h>

#include "script/script.h"
#include "value/transaction.h"

#define SAMPLED_KEYS_MAX 64u /* of one transaction */

static int64_t read_clock_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

void dkv_counting_init(dkv_host *host) {
    dkv_stats_init(&host->stats, (dkv_stats_options){&host->now_ns, &host->wall_ms, read_clock_ns,
                                                     dkv_script_name, dkv_host_random()});
}

/* ---- commands ---- */

static bool is_of_redis(const dkv_running *running) {
    return running->from && running->from->name;
}

/* Whether a Redis session times the command of which this request is a part. */
static bool is_part(const dkv_running *running) {
    return running->from && running->from->run;
}

/* The second argument of the first command in a valid list; empty if there is none. */
static dkv_slice first_argument(dkv_slice list) {
    if (dkv_le32(list.data) < 2) return (dkv_slice){0};
    const uint8_t *at = list.data + 8 + dkv_le32(list.data + 4);
    return (dkv_slice){at + 4, dkv_le32(at)};
}

/* Finds the command to which the time belongs, and counts the calls unless a session has. */
static void read_commands(dkv_host *host, const dkv_running *running, const dkv_request *request) {
    dkv_current *current = &host->current;
    int n = dkv_commands_check(request->commands);
    bool counts = !is_of_redis(running), is_transaction = running->op == DKV_OP_TRANSACTION;
    bool is_exec = is_transaction && (n != 1 || request->conditions.len);
    current->command = is_exec ? DKV_STATS_EXEC : DKV_STATS_READ;
    current->script = (dkv_slice){0};
    current->n_commands = n > 0 ? (uint32_t)n : 0;
    dkv_slice left = request->commands;
    for (int i = 0; i < n && (!i || counts || is_transaction); i++) {
        dkv_slice command = left;
        const dkv_command *row = dkv_command_find(dkv_commands_skip(&left));
        if (!row) continue;
        if (counts) dkv_stats_count(&host->stats, running->from, dkv_stats_number_of(row));
        if (current->script.len) continue;
        if (row->is_script) current->script = first_argument(command);
        if (row->is_script || (!i && !is_exec)) current->command = dkv_stats_number_of(row);
    }
    if (counts && (is_exec || n <= 0))
        dkv_stats_count(&host->stats, running->from, is_exec ? DKV_STATS_EXEC : DKV_STATS_READ);
}

static inline void count_calls(dkv_host *host, const dkv_running *running,
                               const dkv_request *request) {
    if (dkv_op_has_answers(running->op)) {
        read_commands(host, running, request);
        host->current.began_ns = read_clock_ns();
    } else if (!is_of_redis(running)) {
        dkv_stats_count(&host->stats, running->from, host->stats.of_op[running->op]);
    }
}

static uint16_t command_of(const dkv_host *host, dkv_op op) {
    return dkv_op_has_answers(op) ? host->current.command : host->stats.of_op[op];
}

static bool is_counted(dkv_op op) {
    return dkv_op_is_known(op) && op != DKV_OP_WAIT;
}

void dkv_counting_refused(dkv_host *host, dkv_op op, const dkv_request *request) {
    static const dkv_buf name;
    dkv_stats_client counts_nothing = {.name = &name};
    if (!is_counted(op)) return;
    if (dkv_op_has_answers(op))
        read_commands(host, &(dkv_running){.op = op, .from = &counts_nothing}, request);
    host->stats.commands[command_of(host, op)].rejected++;
}

/* ---- keys ---- */

typedef struct sample {
    dkv_hot_keys *hot;
    unsigned n_keys;
} sample;

static int sample_key(void *user, const dkv_named_key *key) {
    sample *of = user;
    dkv_hot_keys_add(of->hot, key->database, key->key, key->writes);
    return ++of->n_keys == SAMPLED_KEYS_MAX;
}

/* A key of a transaction counts once, so its commands come before its conditions, which read. */
static void sample_keys(dkv_host *host, dkv_op op, const dkv_request *request) {
    sample of = {.hot = &host->stats.hot};
    dkv_hot_keys_begin_sample(of.hot, host->now_ns);
    if (op != DKV_OP_TRANSACTION) {
        dkv_hot_keys_add(of.hot, request->database, request->key, dkv_op_writes(op));
        return;
    }
    int ends = dkv_commands_keys(request->database, request->commands, sample_key, &of);
    for (dkv_slice left = request->conditions; left.len && !ends;) {
        dkv_expectation one = dkv_conditions_next(&left);
        ends = sample_key(&of, &(dkv_named_key){.database = one.database, .key = one.key});
    }
}

static int take_first_key(void *user, const dkv_named_key *key) {
    dkv_stats_set_key(user, key->database, key->key);
    return 1;
}

/* ---- runs ---- */

static void describe_current(dkv_host *host, const dkv_running *running, dkv_stats_run *run) {
    const dkv_current *current = &host->current;
    const dkv_request *request = current->request;
    bool has_commands = dkv_op_has_answers(running->op);
    *run = (dkv_stats_run){.began_ns = has_commands ? current->began_ns : running->began_ns,
                           .caller = current->caller,
                           .from = running->from,
                           .n_commands = has_commands ? current->n_commands : 1,
                           .command = command_of(host, running->op)};
    if (running->op == DKV_OP_TRANSACTION) {
        dkv_transaction_keys(request, take_first_key, run);
    } else {
        dkv_stats_set_key(run, request->database, request->key);
    }
    if (has_commands && current->script.len)
        dkv_stats_set_script(&host->stats, run, current->script);
}

void dkv_counting_step(dkv_host *host, uint64_t handle, const dkv_caller *caller,
                       const dkv_request *request) {
    dkv_running *running = &host->running[handle - 1];
    if (is_counted(running->op)) {
        count_calls(host, running, request);
        if (!dkv_hot_keys_skip(&host->stats.hot, host->now_ns))
            sample_keys(host, running->op, request);
        host->current.handle = handle;
        host->current.caller = caller;
        host->current.request = request;
    }
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_REQUEST, .request = {handle, request}});
    if (!host->current.handle) return;
    host->current.handle = 0;
    running = &host->running[handle - 1];
    if (is_part(running)) return;
    running->run = malloc(sizeof *running->run); /* without memory, its time is not counted */
    if (running->run) describe_current(host, running, running->run);
}

void dkv_counting_end(dkv_host *host, const dkv_running *running, const dkv_reply *reply,
                      bool is_current) {
    dkv_stats_run at_once, *run = running->run;
    if (running->op == DKV_OP_QUERY && !reply->err && reply->answers.len)
        ++*(reply->watch.was_present ? &host->stats.hits : &host->stats.misses);
    if (is_current && !is_part(running)) describe_current(host, running, run = &at_once);
    if (!run) return;
    run->has_failed = dkv_stats_is_failure(reply);
    dkv_stats_end(&host->stats, run,
                  dkv_op_has_answers(running->op) ? read_clock_ns() : host->now_ns);
    free(running->run);
}
