/* Admin.Compact: begins an erasure (node/erasure.h), or tells how far it is. */
#include <stdio.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "host/internal.h"
#include "node/erasure.h"

/* The node never reads or removes data that it has set aside, so only the operator can erase it. */
static bool refuse_for_aside(dkv_host *host, dkv_rpc_call *call) {
    char name[DKV_DISK_ASIDE_MAX], why[DKV_DETAIL_MAX];
    int err = dkv_disk_find_aside(host->disk, name);
    if (err == DKV_ERR_NOT_FOUND) return false;
    if (err) {
        dkv_call_refuse(host, call, err, "its data directory cannot be listed");
        return true;
    }
    snprintf(why, sizeof why,
             "data that was set aside may contain old values: delete %s in its data directory",
             name);
    dkv_call_refuse(host, call, DKV_ERR_PRECONDITION, why);
    return true;
}

static int put_progress(const dkv_erasure_progress *progress, dkv_buf *out) {
    Dkv__V1__CompactReply reply;
    dkv__v1__compact_reply__init(&reply);
    reply.stage = (Dkv__V1__CompactReply__Stage)progress->stage;
    reply.left = progress->left;
    reply.total = progress->total;
    if (progress->obstacle) reply.obstacle = (char *)progress->obstacle;
    int err = dkv_buf_reserve(out, dkv__v1__compact_reply__get_packed_size(&reply) + 1);
    if (!err) out->len += dkv__v1__compact_reply__pack(&reply, out->data + out->len);
    return err;
}

void dkv_call_compact(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    Dkv__V1__CompactRequest *request =
        dkv__v1__compact_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    dkv_erasure_poll poll = {.begins = request->begin};
    dkv__v1__compact_request__free_unpacked(request, NULL);
    dkv_action action = poll.begins ? DKV_ACTION_COMPACT : DKV_ACTION_FOLLOW_COMPACTION;
    if (!dkv_call_begin_report(host, call, bytes, action)) return;
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_ERASE, .erasure = &poll});
    bool rests = poll.progress.stage == DKV_ERASURE_NONE || poll.progress.stage == DKV_ERASURE_DONE;
    if (rests && refuse_for_aside(host, call)) return;
    host->scratch.len = 0;
    dkv_call_reply_scratch(host, call,
                           poll.err ? poll.err : put_progress(&poll.progress, &host->scratch));
}
