/* A fiber is a function with a stack of its own, which can stop in the middle and go on later.
 *
 * It runs only within dkv_fiber_resume, on the thread of that call. So it needs no locks, and
 * simulations repeat. Different threads may resume it, one after the other. */
#ifndef DKV_BASE_FIBER_H
#define DKV_BASE_FIBER_H

#include <stdbool.h>

typedef struct dkv_fiber dkv_fiber;

/* `run` begins at the first dkv_fiber_resume. NULL: there is no memory, or this is WebAssembly. */
dkv_fiber *dkv_fiber_new(void (*run)(void *user), void *user);

/* Runs the fiber until it yields. Returns true if its function has returned instead. */
bool dkv_fiber_resume(dkv_fiber *fiber);

/* For the fiber itself: returns at the next dkv_fiber_resume. */
void dkv_fiber_yield(dkv_fiber *fiber);

/* The fiber has ended, or never begun. Accepts NULL. */
void dkv_fiber_del(dkv_fiber *fiber);

#endif
