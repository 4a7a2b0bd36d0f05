#include "base/fiber.h"

#include <assert.h>
#include <stdint.h>
#include <stdlib.h>

#ifdef __wasm__

dkv_fiber *dkv_fiber_new(void (*run)(void *user), void *user) {
    (void)run, (void)user;
    return NULL;
}

bool dkv_fiber_resume(dkv_fiber *fiber) {
    (void)fiber;
    abort();
}

void dkv_fiber_yield(dkv_fiber *fiber) {
    (void)fiber;
    abort();
}

void dkv_fiber_del(dkv_fiber *fiber) {
    assert(!fiber);
}

#else

#include <sys/mman.h>
#include <ucontext.h>

/* Sanitizers must be told of each switch. */
#ifndef __has_feature
#define __has_feature(name) 0 /* NOLINT: GCC lacks it */
#endif
#if defined(__SANITIZE_ADDRESS__) || __has_feature(address_sanitizer)
#include <sanitizer/asan_interface.h>
#define WITH_ASAN(call) call
#else
#define WITH_ASAN(call)
#endif
#if defined(__SANITIZE_THREAD__) || __has_feature(thread_sanitizer)
#include <sanitizer/tsan_interface.h>
#define WITH_TSAN(call) call
#else
#define WITH_TSAN(call)
#endif

#define STACK_BYTES (8u << 20) /* like that of a thread; only the used part takes memory */
#define GUARD_BYTES 65536u     /* a multiple of every size of pages */

/* The fiber, or its caller. */
typedef struct side {
    ucontext_t context;
    const void *stack; /* this and the next fields are for sanitizers */
    size_t stack_bytes;
    void *fake_stack, *thread;
} side;

struct dkv_fiber {
    side own, caller;
    uint8_t *mapped;
    void (*run)(void *user);
    void *user;
    bool has_begun, has_ended;
};

static _Thread_local dkv_fiber *beginning; /* makecontext passes no pointers */

/* Like swapcontext, at which the address sanitizer would print a warning. */
static void switch_to(side *from, side *to, bool is_last) {
    volatile bool is_back = false;
    getcontext(&from->context);
    if (is_back) {
        WITH_ASAN(__sanitizer_finish_switch_fiber(from->fake_stack, &to->stack, &to->stack_bytes));
        return;
    }
    is_back = true; /* NOLINT(clang-analyzer-deadcode.DeadStores): getcontext returns again */
    (void)is_last;
    WITH_ASAN(__sanitizer_start_switch_fiber(is_last ? NULL : &from->fake_stack, to->stack,
                                             to->stack_bytes));
    WITH_TSAN(from->thread = __tsan_get_current_fiber());
    WITH_TSAN(__tsan_switch_to_fiber(to->thread, 0));
    setcontext(&to->context);
}

static void begin(void) {
    dkv_fiber *fiber = beginning;
    WITH_ASAN(
        __sanitizer_finish_switch_fiber(NULL, &fiber->caller.stack, &fiber->caller.stack_bytes));
    fiber->run(fiber->user);
    fiber->has_ended = true;
    switch_to(&fiber->own, &fiber->caller, true);
}

static void prepare(side *own, uint8_t *stack) {
    getcontext(&own->context);
    own->stack = own->context.uc_stack.ss_sp = stack;
    own->stack_bytes = own->context.uc_stack.ss_size = STACK_BYTES;
    makecontext(&own->context, begin, 0);
    WITH_TSAN(own->thread = __tsan_create_fiber(0));
}

dkv_fiber *dkv_fiber_new(void (*run)(void *user), void *user) {
    uint8_t *mapped = mmap(NULL, GUARD_BYTES + STACK_BYTES, PROT_READ | PROT_WRITE,
                           MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    if (mapped == MAP_FAILED) return NULL;
    dkv_fiber *fiber = mprotect(mapped, GUARD_BYTES, PROT_NONE) ? NULL : malloc(sizeof *fiber);
    if (!fiber) {
        munmap(mapped, GUARD_BYTES + STACK_BYTES);
        return NULL;
    }
    *fiber = (dkv_fiber){.mapped = mapped, .run = run, .user = user};
    prepare(&fiber->own, mapped + GUARD_BYTES);
    return fiber;
}

bool dkv_fiber_resume(dkv_fiber *fiber) {
    assert(!fiber->has_ended);
    fiber->has_begun = true;
    beginning = fiber;
    switch_to(&fiber->caller, &fiber->own, false);
    return fiber->has_ended;
}

void dkv_fiber_yield(dkv_fiber *fiber) {
    switch_to(&fiber->own, &fiber->caller, false);
}

void dkv_fiber_del(dkv_fiber *fiber) {
    if (!fiber) return;
    assert(fiber->has_begun == fiber->has_ended);
    /* The last two frames have never returned. */
    WITH_ASAN(ASAN_UNPOISON_MEMORY_REGION(fiber->mapped + STACK_BYTES, GUARD_BYTES));
    WITH_TSAN(__tsan_destroy_fiber(fiber->own.thread));
    munmap(fiber->mapped, GUARD_BYTES + STACK_BYTES);
    free(fiber);
}

#endif
