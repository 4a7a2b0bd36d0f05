/* Waiting reads, of which watches consist. watch/waits.h explains how a node performs them.
 *
 * A request with DKV_OP_WAIT goes to any node, and needs feature level 2 and the right to read. It
 * has a key, a timeout, and in `seen` the state of the key that the client knows. Its level does
 * not matter. The reply is one of these:
 *
 * - err 0 and `has_changed`: the key has another state, or the client knew none. The state is the
 *   result of a get at level QUORUM that began after the request had arrived. `seen` describes it,
 *   and goes into the next request. If the key is present, the reply has its `value`, `type`,
 *   `version` and end, but no value with `omits_value`. For collections, see coordinator/flat.h.
 * - err 0 without `has_changed`: the timeout has passed. `seen` is that of the request.
 * - An error. The client may send the same request to any node. UNAVAILABLE with `restarting`: the
 *   node stops. BUSY: the node, or a replica of the key, is at one of the limits below. CANCELLED:
 *   see below. Other errors come at the timeout, if the node could not read the key until then.
 *
 * So a client that sends one wait after the other reaches the latest state and never goes back,
 * also if it changes nodes. It may skip states.
 *
 * A state is the content of a key: its type and value, or that it is absent. A write that leaves
 * the content as it is, or changes only the end of the key, is no change. A stream, or a
 * collection without a flat form, changes with its root.
 *
 * A wait needs no message to cancel it: within DKV_WAIT_CHECK_MS after dkv_effects.is_awaited has
 * become false, the node answers CANCELLED. */
#ifndef DKV_MODEL_WAIT_H
#define DKV_MODEL_WAIT_H

#include "model/record.h"

/* The limits of one node. Waits do not count as requests in flight. */
#define DKV_WAITS_MAX 32768u
#define DKV_WAITED_KEYS_MAX 16384u    /* different keys of these waits */
#define DKV_SUBSCRIPTIONS_MAX 131072u /* as a replica: pairs of a key and a node that waits */

#define DKV_WAIT_CHECK_MS 250u

/* A node reads a key this often even if it hears of no change. */
#define DKV_REFRESH_MS 10000u

/* A state of a key. All zero: the client knows none. */
typedef struct dkv_seen {
    dkv_version version; /* of the record that has shown it; none: there was no record */
    uint64_t digest;     /* of the type and the value; 0: the key is absent */
    bool is_known;
} dkv_seen;

/* For a client that waits until a key exists. */
#define DKV_SEEN_ABSENT ((dkv_seen){.is_known = true})

static inline bool dkv_seen_is_present(const dkv_seen *seen) {
    return seen->digest != 0;
}

/* Clients pass digests from node to node, so all releases must compute the same one. */
static inline uint64_t dkv_seen_digest(uint8_t type, dkv_slice value) {
    uint64_t digest = dkv_checksum(value, type);
    return digest ? digest : 1;
}

#endif
