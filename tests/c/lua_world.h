/* Three replicas at the latest feature level that run Lua scripts, and count the runs. The kernel
 * has all their files in its cache. */
#ifndef DKV_TESTS_LUA_WORLD_H
#define DKV_TESTS_LUA_WORLD_H

#define FEATURE_LEVEL DKV_FEATURE_LEVEL_MAX
#include "round_world.h"
#include "script/script.h"

static unsigned n_runs;
static unsigned bad_reads; /* so many further reads of the kernel's cache bring a wrong byte */

static inline void count_run(const dkv_context *context, dkv_args args, dkv_value *value,
                             dkv_answers *said) {
    n_runs++;
    dkv_script_run(context, args, value, said);
}

static inline int read_from_kernel(void *disk, dkv_disk_job *job) {
    job->only_cached = false;
    int err = dkv_sim_disk_look(disk, job);
    if (bad_reads) {
        bad_reads--;
        job->data[job->len_bytes / 2] ^= 1;
    }
    return err;
}

static inline void begin_with_lua(void) {
    run_script = count_run;
    read_cached = read_from_kernel;
    begin();
    n_runs = bad_reads = 0;
}

/* Sends a script as a Redis client does. `rest`: the words after the source. */
static inline const answer *eval_within(int i, const char *source, const char *rest,
                                        uint32_t timeout_ms) {
    dkv_slice args[16] = {dkv_slice_of("EVAL"), dkv_slice_of(source)};
    size_t n = 2;
    for (; *rest; rest += strspn(rest, " ")) {
        CHECK(n < 16);
        args[n] = (dkv_slice){(const uint8_t *)rest, strcspn(rest, " ")};
        rest += args[n++].len;
    }
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, n}));
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_TRANSACTION,
                                            .commands = dkv_buf_slice(&list),
                                            .awaits_all = true,
                                            .peer.awaits_briefly = true,
                                            .timeout_ms = timeout_ms});
    dkv_buf_free(&list);
    return a;
}

static inline const answer *eval(int i, const char *source, const char *rest) {
    return eval_within(i, source, rest, LONG_MS);
}

#endif
