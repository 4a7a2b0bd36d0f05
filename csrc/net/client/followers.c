/* Threads that sleep while another one polls, see poll.c. */
#include <limits.h>
#include <linux/futex.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "client/internal.h"

enum { NOT_WOKEN, WOKEN_DONE, WOKEN_TO_LEAD }; /* waiter.wake_reason */

/* Sleeps until `w` may have been woken, or until `until` (NULL: no limit). */
static void sleep_at(dkv_client *client, const waiter *w, const struct timespec *until) {
    atomic_uint *futex = &client->futexes[w->slot / SLOTS_PER_FUTEX];
    unsigned count = atomic_load(futex);
    if (atomic_load(&w->wake_reason) != NOT_WOKEN) return;
    syscall(SYS_futex, futex, FUTEX_WAIT_BITSET_PRIVATE, count, until, NULL,
            1u << w->slot % SLOTS_PER_FUTEX);
}

/* Removes `w` from the followers. The next dkv_client_unlock wakes it. */
static void wake(dkv_client *client, waiter *w, bool to_lead) {
    w->following = false;
    w->to_lead = to_lead;
    list_remove(&w->node);
    list_add(&client->woken, &w->node);
}

void dkv_client_waiter_tick(dkv_client *client, waiter *w) {
    if (w->left > 0 && --w->left == 0 && w->following) wake(client, w, false);
}

void dkv_client_init_lists(dkv_client *client) {
    list_init(&client->batches);
    list_init(&client->unsettled);
    list_init(&client->to_admit);
    list_init(&client->to_pump);
    list_init(&client->congested);
    list_init(&client->held);
    list_init(&client->followers);
    list_init(&client->woken);
}

void dkv_client_lock(dkv_client *client) {
    dkv_lock_take(&client->mutex);
}

void dkv_client_unlock(dkv_client *client) {
    uint32_t sleepers[FUTEXES] = {0};
    list woken;
    list_node *node;
    list_move(&client->woken, &woken);
    dkv_lock_release(&client->mutex);
    if (list_is_empty(&woken)) return;
    while ((node = list_pop(&woken))) {
        waiter *w = LIST_OWNER(node, waiter, node);
        sleepers[w->slot / SLOTS_PER_FUTEX] |= 1u << w->slot % SLOTS_PER_FUTEX;
        atomic_store(&w->wake_reason,
                     w->to_lead ? WOKEN_TO_LEAD : WOKEN_DONE); /* now `w` may be gone */
    }
    for (size_t i = 0; i < FUTEXES; i++) {
        if (!sleepers[i]) continue;
        atomic_fetch_add(&client->futexes[i], 1);
        syscall(SYS_futex, &client->futexes[i], FUTEX_WAKE_BITSET_PRIVATE, INT_MAX, NULL, NULL,
                sleepers[i]);
    }
}

void dkv_client_promote(dkv_client *client) {
    if (client->polling || list_is_empty(&client->followers)) return;
    wake(client, LIST_OWNER(client->followers.head.prev, waiter, node), true);
}

bool dkv_client_follow(dkv_client *client, waiter *w, int64_t until_ns) {
    const struct timespec until = {until_ns / 1000000000, until_ns % 1000000000};
    atomic_store(&w->wake_reason, NOT_WOKEN);
    w->slot = client->next_slot++ % (FUTEXES * SLOTS_PER_FUTEX);
    w->following = true;
    list_add(&client->followers, &w->node);
    dkv_client_unlock(client);
    while (atomic_load(&w->wake_reason) == NOT_WOKEN && dkv_monotonic_ns() < until_ns) {
        sleep_at(client, w, &until);
    }
    if (atomic_load(&w->wake_reason) == WOKEN_DONE) return true;
    dkv_client_lock(client);
    if (w->following) {
        w->following = false;
        list_remove(&w->node);
    } else {
        /* Another thread is about to wake `w`, which must stay valid until then. If `w` is still in
         * `woken`, this thread wakes it. */
        dkv_client_unlock(client);
        while (atomic_load(&w->wake_reason) == NOT_WOKEN) sleep_at(client, w, NULL);
        dkv_client_lock(client);
    }
    return false;
}
