/* Waits for sockets without sleeping, if an event is expected within microseconds.
 *
 * When one get follows the other, client and node wake each other twice for each. On a virtual
 * machine these wake-ups take more than half of the time, and of the CPU time. So the node looks
 * for the next get of a single Redis client for up to DKV_SPIN_NS before it sleeps. dkv's own
 * client does not spin: waiting like this for an answer costs more CPU time than it saves.
 *
 * Spinning is wasted if the other side is far away or busy, or if other threads need the core. So
 * each miss doubles the number of waits that sleep at once, and each hit halves it. If spinning
 * never helps, one of 1,024 waits tries it. */
#ifndef DKV_RPC_SPIN_H
#define DKV_RPC_SPIN_H

#include <stdbool.h>
#include <sys/epoll.h>

#define DKV_SPIN_NS 50000

/* All zero is valid. */
typedef struct dkv_spin {
    unsigned pause; /* waits that will sleep at once after the next miss */
    unsigned left;  /* waits that still sleep at once after the latest miss */
} dkv_spin;

/* Does what epoll_wait does. `is_soon`: the caller expects an event within microseconds. */
int dkv_spin_wait(dkv_spin *spin, bool is_soon, int epoll, struct epoll_event *events, int most,
                  int wait_ms);

#endif
