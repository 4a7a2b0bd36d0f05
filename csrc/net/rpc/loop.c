/* The completion queue and the one thread that polls it. */
#include <assert.h>
#include <grpc/slice.h>
#include <grpc/support/log.h>
#include <grpc/support/time.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/err.h"
#include "rpc/clock.h"
#include "rpc/internal.h"

#define EMPTY_LOOKS 4u /* see dkv_rpc_loop_drain */

/* gRPC's threads inherit the signal mask, so that only the program's threads receive signals. */
static void init_with_signals_blocked(void) {
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    grpc_init();
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}

/* gRPC logs errors that dkv reports anyway as errors of calls. */
#ifdef DKV_GRPC_IS_RECENT
/* In C, only the environment can tell gRPC so. gRPC reads it once, at its first start. Another gRPC
 * in this process, or in a child, must not find the variable. */
static void silence_grpc(void) {
    if (getenv("GRPC_VERBOSITY")) return;
    setenv("GRPC_VERBOSITY", "NONE", 0);
    init_with_signals_blocked();
    unsetenv("GRPC_VERBOSITY");
    grpc_shutdown_blocking();
}
#else
/* Only a failed assertion, which precedes an abort, is worth printing. */
static void log_assertion(gpr_log_func_args *args) {
    if (strstr(args->message, "assertion failed")) fprintf(stderr, "gRPC: %s\n", args->message);
}

static void silence_grpc(void) {
    gpr_set_log_function(log_assertion);
}
#endif

/* Debian's abseil searches a graph of all mutexes for deadlocks whenever gRPC locks one, which
 * costs about 2 % of a single put. This is absl::SetMutexDeadlockDetectionMode; 0 is kIgnore. Other
 * builds of abseil have no function with this name. */
extern void dkv_absl_set_deadlock_mode(int mode) __asm__(
    "_ZN4absl7debian329SetMutexDeadlockDetectionModeENS0_15OnDeadlockCycleE") __attribute__((weak));

static void set_up_grpc(void) {
    if (dkv_absl_set_deadlock_mode) dkv_absl_set_deadlock_mode(0);
    const char *wanted = getenv("DKV_GRPC_LOG");
    if (!wanted || strcmp(wanted, "1") != 0) silence_grpc();
}

int dkv_rpc_loop_new(dkv_rpc_loop **out) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    dkv_rpc_loop *loop = calloc(1, sizeof *loop);
    if (!loop) return DKV_ERR_NO_MEMORY;
    pthread_once(&once, set_up_grpc);
    init_with_signals_blocked();
    dkv_rpc_list_init(&loop->to_receive);
    dkv_rpc_list_init(&loop->listeners);
    dkv_rpc_list_init(&loop->looking_up);
    dkv_rpc_pause_init(&loop->pause);
    loop->queue = grpc_completion_queue_create_for_next(NULL);
    loop->wake_target = grpc_lame_client_channel_create("wake", GRPC_STATUS_UNAVAILABLE, "wake");
    loop->wake_call = grpc_channel_create_call(loop->wake_target, NULL, GRPC_PROPAGATE_DEFAULTS,
                                               loop->queue, grpc_slice_from_static_string("/wake"),
                                               NULL, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL);
    *out = loop;
    return DKV_OK;
}

/* gRPC's monotonic clock has a different origin, so the deadline is converted as a difference. */
static gpr_timespec deadline_of(int64_t until_ns) {
    int64_t left_ns = until_ns - dkv_monotonic_ns();
    if (left_ns <= 0) return gpr_inf_past(GPR_CLOCK_MONOTONIC);
    return gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), gpr_time_from_nanos(left_ns, GPR_TIMESPAN));
}

void dkv_rpc_loop_set_lock(dkv_rpc_loop *loop, dkv_lock *lock) {
    loop->lock = lock;
}

void dkv_rpc_loop_set_tls(dkv_rpc_loop *loop, dkv_tls *tls) {
    loop->tls = tls;
}

static grpc_metadata header(const char *name, const char *value) {
    return (grpc_metadata){.key = grpc_slice_from_static_string(name),
                           .value = grpc_slice_from_copied_string(value)};
}

void dkv_rpc_loop_set_login(dkv_rpc_loop *loop, const char *user, const char *password) {
    loop->login[0] = header(DKV_RPC_USER_HEADER, user);
    loop->login[1] = header(DKV_RPC_PASSWORD_HEADER, password);
    loop->n_login = 2;
}

static grpc_event wait_first(dkv_rpc_loop *loop, gpr_timespec deadline) {
    if (loop->lock) dkv_lock_release(loop->lock);
    grpc_event event = grpc_completion_queue_next(loop->queue, deadline, NULL);
    if (loop->lock) dkv_lock_take(loop->lock);
    return event;
}

static void complete_early(dkv_rpc_loop *loop) {
    while (loop->early) {
        dkv_rpc_tag *tag = loop->early;
        loop->early = tag->next;
        tag->complete(tag, tag->ok);
    }
}

/* Returns false if the event is only a wake. */
static bool complete(dkv_rpc_loop *loop, grpc_event event) {
    dkv_rpc_tag *tag = event.tag;
    bool is_wake = tag == &loop->wake;
    if (is_wake) atomic_store(&loop->waking, false);
    complete_early(loop); /* they came first */
    if (!is_wake) tag->complete(tag, event.success);
    return !is_wake;
}

unsigned dkv_rpc_loop_poll(dkv_rpc_loop *loop, int64_t until_ns, unsigned max) {
    unsigned handled = 0;
    dkv_rpc_streams_receive(&loop->to_receive);
    until_ns = dkv_rpc_channels_advance(&loop->looking_up, until_ns);
    until_ns = dkv_rpc_listeners_open(&loop->listeners, until_ns);
    until_ns = dkv_rpc_pause_before_wait(&loop->pause, until_ns);
    gpr_timespec no_wait = gpr_inf_past(GPR_CLOCK_MONOTONIC);
    grpc_event event = wait_first(loop, deadline_of(until_ns));
    dkv_rpc_pause_look(&loop->pause);
    while (event.type == GRPC_OP_COMPLETE) {
        if (complete(loop, event) && ++handled == max) break;
        event = grpc_completion_queue_next(loop->queue, no_wait, NULL);
    }
    return handled;
}

/* Each look lets gRPC read one socket. If that completes nothing, gRPC reports a timeout although
 * other sockets are ready. So only several empty looks in a row show that no input is left. */
bool dkv_rpc_loop_drain(dkv_rpc_loop *loop, int64_t until_ns) {
    gpr_timespec no_wait = gpr_inf_past(GPR_CLOCK_MONOTONIC);
    for (unsigned empty = 0; empty < EMPTY_LOOKS;) {
        dkv_rpc_streams_receive(&loop->to_receive);
        grpc_event event = grpc_completion_queue_next(loop->queue, no_wait, NULL);
        empty = event.type == GRPC_OP_COMPLETE ? 0 : empty + 1;
        if (!empty && complete(loop, event) && dkv_monotonic_ns() >= until_ns) return false;
    }
    return true;
}

void dkv_rpc_loop_del(dkv_rpc_loop *loop) {
    if (!loop) return;
    assert(loop->open == 0);
    while (loop->live > 0) dkv_rpc_loop_poll(loop, INT64_MAX, UINT_MAX);
    grpc_call_unref(loop->wake_call);
    grpc_channel_destroy(loop->wake_target);
    grpc_completion_queue_shutdown(loop->queue);
    gpr_timespec never = gpr_inf_future(GPR_CLOCK_MONOTONIC);
    while (grpc_completion_queue_next(loop->queue, never, NULL).type != GRPC_QUEUE_SHUTDOWN) {
        /* A wake may still be in the queue. */
    }
    grpc_completion_queue_destroy(loop->queue);
    dkv_buf_free(&loop->joined);
    for (size_t i = 0; i < loop->n_login; i++) grpc_slice_unref(loop->login[i].value);
    free(loop);
    grpc_shutdown_blocking();
}
