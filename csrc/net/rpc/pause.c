/* Lets writes wait for a moment after the process was paused.
 *
 * During the pause a client may have given up a write, and written the key again through another
 * node. The first write must not begin then. But a unary call does not say when it was sent, and
 * its cancellation arrives after all earlier requests on the connection. So gRPC gets some time to
 * read the connection, and then server.c finds out whether the call was cancelled. */
#include "rpc/clock.h"
#include "rpc/internal.h"

#define LATE_NS 250000000 /* a thread that runs this much later than it should was paused */
#define WAIT_NS 250000000

void dkv_rpc_pause_init(dkv_rpc_pause *pause) {
    *pause = (dkv_rpc_pause){.due_ns = INT64_MAX};
    dkv_rpc_list_init(&pause->waiting);
}

void dkv_rpc_pause_look(dkv_rpc_pause *pause) {
    int64_t now_ns = dkv_monotonic_ns();
    if (now_ns - LATE_NS > pause->due_ns) pause->ends_ns = now_ns + WAIT_NS;
    if (now_ns >= pause->ends_ns) pause->ends_ns = 0;
    pause->due_ns = now_ns;
}

bool dkv_rpc_pause_holds(dkv_rpc_pause *pause, dkv_rpc_waiter *waiter) {
    dkv_rpc_pause_look(pause);
    if (pause->ends_ns) dkv_rpc_list_add(&pause->waiting, &waiter->link);
    return pause->ends_ns != 0;
}

void dkv_rpc_pause_release(dkv_rpc_pause *pause) {
    while (pause->waiting.next != &pause->waiting) {
        dkv_rpc_waiter *first = DKV_RPC_OWNER(pause->waiting.next, dkv_rpc_waiter, link);
        dkv_rpc_list_remove(&first->link);
        first->go_on(first);
    }
}

int64_t dkv_rpc_pause_before_wait(dkv_rpc_pause *pause, int64_t until_ns) {
    dkv_rpc_pause_look(pause);
    if (!pause->ends_ns) {
        dkv_rpc_pause_release(pause);
    } else if (until_ns > pause->ends_ns) {
        until_ns = pause->ends_ns;
    }
    if (until_ns > pause->due_ns) pause->due_ns = until_ns;
    return until_ns;
}
