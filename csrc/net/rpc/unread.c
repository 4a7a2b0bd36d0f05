/* Limits the bytes that a server's clients have not taken yet.
 *
 * Cancelling a call does not always free its messages: gRPC keeps them until it has written what it
 * is writing to the connection. If the client reads nothing from the whole connection, that never
 * happens, and only closing the connection frees them.
 *
 * Beyond UNREAD_MAX, the server ends the calls and sessions that have taken nothing for the longest
 * time. So clients that do not read lose their connection first. */
#include "rpc/internal.h"

#define UNREAD_MAX 268435456u
#define GIVEN_UP_MAX 67108864u

static void give_up_oldest(dkv_rpc_all_unread *all) {
    dkv_rpc_unread *oldest = DKV_RPC_OWNER(all->waiting.next, dkv_rpc_unread, link);
    size_t bytes = oldest->bytes;
    dkv_rpc_unread_set(all, oldest, 0);
    oldest->given_up = true;
    dkv_rpc_unread_set(all, oldest, bytes);
    oldest->give_up(oldest);
    if (all->given_up_bytes > GIVEN_UP_MAX) dkv_rpc_listeners_close_blocked(all->listeners);
}

void dkv_rpc_unread_set(dkv_rpc_all_unread *all, dkv_rpc_unread *unread, size_t bytes) {
    if (unread->given_up) {
        all->given_up_bytes += bytes - unread->bytes;
        unread->bytes = bytes;
        return;
    }
    bool was_read = bytes < unread->bytes;
    if (!unread->bytes || was_read) {
        if (unread->bytes) dkv_rpc_list_remove(&unread->link);
        if (bytes) dkv_rpc_list_add(&all->waiting, &unread->link);
    }
    all->bytes += bytes - unread->bytes;
    unread->bytes = bytes;
    while (all->bytes > UNREAD_MAX) give_up_oldest(all);
}
