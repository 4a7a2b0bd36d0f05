/* How a client combines the answers of several nodes to one get. client/ and the simulator both
 * follow these rules.
 *
 * Suppose that the owner n1 is cut off from n2 and n3, but the client reaches all three.
 * 1. n1's answer is *partial*: it names n2 and n3, which it could not ask and which may know
 * better. The client keeps that answer, and asks them.
 * 2. The get ends with an answer that is not partial, or when the named replicas have answered,
 *    failed or stay silent. So one live replica is still enough.
 * 3. The result is the answer with the latest version. A deletion has one too, so a stale value
 *    does not outweigh it. */
#ifndef DKV_MODEL_PARTIAL_H
#define DKV_MODEL_PARTIAL_H

#include "base/err.h"
#include "base/plant.h"
#include "model/request.h"

/* Whether the reply to a get says what the key holds, instead of why the get has failed. */
static inline bool dkv_reply_is_finding(const dkv_reply *reply) {
    return !reply->err || reply->err == DKV_ERR_NOT_FOUND || reply->err == DKV_ERR_WRONGTYPE;
}

/* Rule 1. */
static inline bool dkv_reply_is_partial(const dkv_reply *reply) {
    return reply->missing.n && dkv_reply_is_finding(reply);
}

/* The version of the record that a finding is based on; none if there is no record. */
static inline dkv_version dkv_finding_version(const dkv_reply *reply) {
    return reply->err == DKV_ERR_NOT_FOUND ? reply->watch.version : reply->version;
}

/* Rule 3: whether a finding replaces an earlier one, which has the version `kept`. If the versions
 * are equal, the value may have expired meanwhile. */
static inline bool dkv_finding_replaces(const dkv_reply *reply, dkv_version kept) {
    int order = dkv_version_cmp(dkv_finding_version(reply), kept);
    if (reply->err != DKV_ERR_NOT_FOUND) return order > 0;
    return order >= 0 && !DKV_PLANTED(IGNORE_DELETION);
}

#endif
