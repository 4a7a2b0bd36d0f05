/* One thread polls for all (the leader/followers pattern).
 *
 * A thread that has to wait becomes the leader if no thread polls. The other waiting threads are
 * followers: they sleep until what they wait for has happened. A leader that stops waiting wakes
 * the most recent follower to take over, because that one will lead the longest. A thread that
 * starts an operation while the leader polls sends it itself. It wakes the leader only if
 * the leader would sleep past the operation's timer. That is rare, because the timer of an older
 * operation is usually due earlier.
 *
 * With many threads that each run one operation at a time, the cost of an operation is mostly
 * sleeping, waking and sending. Therefore:
 * - Followers are woken after the mutex is released, and do not need it again if they are done.
 * - One system call, or a few, wake all followers that are done. They sleep on the client's
 *   futexes, each with its own slot, which is a bit in the futex's wait set; one call wakes a set
 *   of slots. With one call per thread, each woken thread would interrupt the thread that wakes the
 *   others. Slots are assigned in turn. If there are more sleepers than slots, some wake without
 *   reason and sleep again: only waiter.wake_reason tells what has happened.
 * - After waking followers the leader lets them run before it polls again. They leave the sending
 *   of new operations to the leader (client.gathering), so that those leave in few messages. */
#include <sched.h>

#include "base/err.h"
#include "client/internal.h"

#define MAP_WAIT_NS (250 * DKV_NS_PER_MS)

static int64_t min_i64(int64_t a, int64_t b) {
    return a < b ? a : b;
}

/* ---- rounds --------------------------------------------------------------------------------- */

int64_t dkv_client_due(const dkv_client *client) {
    int64_t due_ns = dkv_timers_next(&client->timers);
    const list_node *first = list_first(&client->held);
    return first ? min_i64(due_ns, LIST_OWNER(first, lane, pump)->nagle.due_ns) : due_ns;
}

static bool settle_once(dkv_client *client) {
    list_node *node;
    bool did = false;
    dkv_timer *timer;
    int64_t now_ns = dkv_timers_next(&client->timers) == INT64_MAX ? 0 : dkv_monotonic_ns();
    while ((timer = dkv_timers_pop(&client->timers, now_ns))) {
        dkv_client_flight_due(client, LIST_OWNER(timer, flight, timer));
        did = true;
    }
    while ((node = list_pop(&client->unsettled))) {
        dkv_client_batch_settle(client, LIST_OWNER(node, batch, unsettled));
        did = true;
    }
    while ((node = list_pop(&client->to_admit))) {
        dkv_client_admit(client, LIST_OWNER(node, window, node));
        did = true;
    }
    return dkv_client_send(client) || did;
}

void dkv_client_settle(dkv_client *client) {
    while (settle_once(client)) {
        /* Sending may fail, which ends operations, which lets others start. */
    }
    if (client->polling && dkv_client_due(client) < client->poll_until_ns) {
        client->poll_until_ns = dkv_client_due(client);
        dkv_transport_wake(&client->transport);
    }
}

/* ---- waiting --------------------------------------------------------------------------------- */

/* Wakes the threads in `woken`. Call it before a poll: none may be left while the poll waits. */
static void wake_now(dkv_client *client) {
    if (list_is_empty(&client->woken)) return;
    dkv_client_unlock(client);
    dkv_client_lock(client);
}

static void poll_once(dkv_client *client, int64_t until_ns) {
    client->poll_until_ns = min_i64(until_ns, dkv_client_due(client));
    dkv_transport_poll(&client->transport, client->poll_until_ns);
    client->polled_ns = dkv_monotonic_ns();
    client->poll_until_ns = 0; /* awake: other threads need not wake it */
    list_node *node;
    while ((node = list_pop(&client->congested))) list_add(&client->to_pump, node);
    dkv_client_release_held(client);
    dkv_client_settle(client);
}

/* Wakes the threads that are done and lets them run, so that their next requests leave together. */
static void wake_and_yield(dkv_client *client) {
    if (list_is_empty(&client->woken)) return;
    client->gathering = true;
    dkv_client_unlock(client);
    sched_yield();
    dkv_client_lock(client);
    client->gathering = false;
    dkv_client_settle(client);
}

/* Polls at least once, so that a wait with a timeout of 0 makes progress. But it does not poll if
 * other threads have ended what `w` waits for while they held the mutex: no event would end that
 * poll. */
static void lead(dkv_client *client, const waiter *w, int64_t until_ns) {
    client->polling = true;
    do {
        wake_now(client);
        if (w->left == 0) break;
        poll_once(client, until_ns);
        wake_and_yield(client);
    } while (w->left > 0 && client->polled_ns < until_ns);
    client->polling = false;
}

/* Whether nobody polls when the current thread has left. */
static bool is_last(const dkv_client *client) {
    return !client->polling && list_is_empty(&client->followers);
}

/* A node has a later map, and the client has asked for it. The program's next call may come so late
 * that this question has ended by then. So the last thread polls until the answer is there. */
static void await_map(dkv_client *client) {
    int64_t until_ns = client->asked_ns + MAP_WAIT_NS;
    while (is_last(client) && client->asks_map && client->latest_epoch > client->epoch &&
           !client->closed && dkv_monotonic_ns() < until_ns) {
        client->polling = true;
        wake_now(client);
        poll_once(client, until_ns);
        client->polling = false;
    }
}

/* A thread stops waiting: another one polls from now on, or the event loop, whose timer may be set
 * for later than the next one. */
static void hand_over(dkv_client *client) {
    if (is_last(client) && client->has_event_loop) dkv_transport_wake(&client->transport);
    dkv_client_promote(client);
}

bool dkv_client_await(dkv_client *client, waiter *w, int64_t until_ns) {
    while (w->left > 0) {
        if (!client->polling) {
            lead(client, w, until_ns);
        } else if (dkv_client_follow(client, w, until_ns)) {
            return true;
        }
        if (dkv_monotonic_ns() >= until_ns) break;
    }
    if (w->left == 0 && !client->has_event_loop) await_map(client);
    hand_over(client);
    if (w->left > 0) return false;
    dkv_client_unlock(client);
    return true;
}

int dkv_client_await_interruptible(dkv_client *client, waiter *w, int64_t until_ns) {
    while (w->left > 0 && dkv_monotonic_ns() < until_ns) {
        if (dkv_client_await(client, w,
                             min_i64(until_ns, dkv_monotonic_ns() + INTERRUPT_CHECK_NS))) {
            dkv_client_lock(client);
            return DKV_OK;
        }
        if (!client->interrupted) continue;
        dkv_client_unlock(client);
        bool interrupted = client->interrupted(client->interrupted_user);
        dkv_client_lock(client);
        if (interrupted) return DKV_ERR_CANCELLED;
    }
    return DKV_OK;
}

void dkv_client_receive(dkv_client *client) {
    if (client->polling) return;
    client->polling = true;
    wake_now(client);
    poll_once(client, 0);
    client->polling = false;
    dkv_client_promote(client);
}

/* No thread polls while the program does other things. The client should notice connections that
 * broke meanwhile before it sends anything on them. */
void dkv_client_catch_up(dkv_client *client) {
    if (dkv_monotonic_ns() - client->polled_ns >= CATCH_UP_NS) dkv_client_receive(client);
}
