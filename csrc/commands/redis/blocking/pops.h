/* Blocking pops for the sessions of one node: BLPOP and its relatives. XREAD and XREADGROUP with
 * BLOCK count as pops, too.
 *
 * Rules:
 * 1. A pop first reads the lengths of its keys, 256 at a time. So waiting for an idle queue
 *    writes nothing.
 * 2. It takes its item with the same command for one key, which does not block in value/. So no
 *    item is delivered twice. If that request fails, so does the pop: the item may be gone.
 * 3. A pop that finds nothing sleeps (sleepers.h). So does one that finds sleepers on its key, so
 *    that they get their items in the order in which they came.
 * 4. No item is taken for a client that has gone. Once that has begun, the pop is answered, even
 *    after its timeout.
 * 5. For a stream, the length is the number of unread entries. The first such read also replaces
 *    the id `$`. The command then runs for all its streams that have some, that make it fail, or
 *    whose consumer is due (DKV_STREAM_CONSUMER_DUE). It does not wait for sleepers.
 * 6. A busy worker saves the reads: if its previous pop has got an item from its first key without
 *    sleeping, the next one with that first key tries it at once. If it is empty, rule 1
 *    follows.
 * 7. A key refuses commands during its import (value/dump.h). A pop waits for the end of that. So
 *    if a key refuses to tell its length, the pop asks again together with DKV.DUMP, which shows an
 *    import. Then the key counts as empty. An import may also begin just before the pop takes its
 *    item. So if that command answers with an error, which changes nothing, the pop reads the
 *    length again. Only the second such error in a row is its answer.
 * 8. If a full store has refused to give the item, after waiting for room (model/use.h), the pop
 *    tries again until its timeout. An error would end a worker, and only workers make room.
 * 9. A pop that tries its first key without having seen an item may park
 *    (coordinator/round/parking.h): by rule 6, which then also applies after a sleep, or as the
 *    first sleeper of a busy key. That excludes moves, streams, and timeouts below twice
 *    DKV_PARK_MS.
 * 10. Parking must not starve later keys. When a connection's pops have parked for DKV_PARK_MS in
 *    all, the next one reads the lengths before it tries its first key. After an item from a later
 *    key, the next seven pops do not park.
 * 11. After CLIENT UNBLOCK, a pop sends no further request. If one for an item is unanswered, its
 *    reply decides: the pop gets that item or error, and CLIENT UNBLOCK waits to tell the result.
 * 12. The node retries a request only until its own deadline (coordinator/outcome/retry.h). A pop's
 *    client has named a timeout, so until then a request that ends there without effect is resent.
 */
#ifndef DKV_REDIS_POPS_H
#define DKV_REDIS_POPS_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_POP_KEYS_MAX 1024u

/* The pops of all sessions. */
typedef struct dkv_redis_pops {
    unsigned n_taking; /* pops whose request for an item is unanswered */
    uint64_t n_taken;  /* pops that have got an item, since the start */
    bool is_paused;    /* the owner sets it before it stops: no pop takes an item any more */
} dkv_redis_pops;

#endif
