/* Tickets, with which the client learns the outcome of an update whose node has died or hangs.
 *
 * At feature level 3, each try of a conditional write, an increment or a command has a new ticket
 * (coordinator/doubt.h, rule 7). If its answer is lost, the client asks the other replicas what has
 * become of that ticket. The question runs nothing, so it can be asked any number of times. Only
 * `stale` proves that the try was not applied and never will be. Then the next try follows.
 *
 * A ticket never becomes the version of a record, so it needs no loan: its origin is random, and
 * its time is the client's estimate of the nodes' clocks. If that is wrong, all tickets are stale.
 * So the last try has none. */
#include <sys/random.h>

#include "client/internal.h"

#define STALE_MAX 3u

static dkv_version issue(dkv_client *client, int64_t now_ns) {
    dkv_version *last = &client->last_ticket;
    while (!last->origin) {
        if (getrandom(&last->origin, sizeof last->origin, 0) < 0) return (dkv_version){0};
    }
    dkv_hlc now = dkv_hlc_of_ms((uint64_t)(client->cluster_ms + now_ns / DKV_NS_PER_MS));
    dkv_hlc next = (last->hlc | DKV_HLC_FLAGS) + 1;
    last->hlc = now > next ? now : next;
    return *last;
}

void dkv_client_choose_ticket(dkv_client *client, flight *f, dkv_request *request, int64_t now_ns) {
    if (!f->is_in_doubt) {
        bool has_one = client->takes_tickets && client->cluster_ms && f->n_stale < STALE_MAX &&
                       dkv_request_is_decided(request) && request->op != DKV_OP_TRANSACTION;
        f->ticket = has_one ? issue(client, now_ns) : (dkv_version){0};
    }
    if (!f->ticket.hlc) return;
    request->ticket = f->ticket;
    request->is_repeated = f->is_in_doubt;
    request->resent = false;
    if (f->is_in_doubt) request->begin_by_ms = 0;
}
