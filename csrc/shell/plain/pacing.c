/* Keeps Redis clients within `limits.requests` and `limits.request_memory` by delaying their
 * commands. A refusal would leave a hole in a pipeline.
 *
 * 1. From a quarter of the requests or half of the memory on, a connection begins a command only if
 *    it has no request in flight. The rest is for other connections, and the steps of transactions.
 * 2. From three quarters of the memory on, connections with long commands wait in a queue. Requests
 *    can hold their memory for minutes, so short commands and health checks still pass.
 * 3. When all of the memory is used, those wait too.
 *
 * The host takes whatever has passed these rules. So the memory can exceed its limit by one
 * command, and the number by one command for each connection. A blocking pop that has begun is
 * never delayed, because other pops may be waiting behind it. */
#include "plain/plain.h"

#define SHORT_BYTES 4096u

bool dkv_plain_is_busy(const dkv_plain *plain) {
    const dkv_host *host = plain->host;
    return host->n_requests >= host->requests_max / 4 ||
           host->request_bytes > host->request_bytes_max / 2;
}

static bool has_room_for_long(const dkv_host *host) {
    return host->request_bytes < host->request_bytes_max / 4 * 3;
}

/* The next command is not parsed yet, so this counts all bytes that it may consist of. */
static bool may_be_long(const dkv_plain_connection *c) {
    const dkv_redis_session *s = &c->session;
    size_t unread = c->socket.in.len - c->socket.in_at;
    return unread + s->queue.commands.len + s->batch_bytes + s->many_bytes > SHORT_BYTES;
}

bool dkv_plain_paces(dkv_plain_connection *c) {
    dkv_plain *plain = c->plain;
    const dkv_host *host = plain->host;
    if (has_room_for_long(host) && (!plain->paced.first || c->has_waited)) return false;
    if (host->request_bytes < host->request_bytes_max && !may_be_long(c)) return false;
    /* Requests may be waiting for the memory that a long answer frees as it leaves. */
    if (c->session.n_pooled || plain->refuses) return false;
    dkv_plain_postpone(&plain->paced, c);
    c->is_delayed = true;
    return true;
}

bool dkv_plain_may_release(const dkv_plain *plain) {
    return plain->paced.first && (has_room_for_long(plain->host) || plain->refuses);
}
