/* The client side: channels, their unary calls and streams.
 *
 * A channel to a host name gets its gRPC channel from a lookup (lookup.h), for which its calls and
 * streams wait. After the connection is lost, the next use looks the name up again: the node may
 * have come back at another address. */
#include <assert.h>
#include <grpc/byte_buffer.h>
#include <grpc/slice.h>
#include <grpc/support/time.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/units.h"
#include "rpc/clock.h"
#include "rpc/internal.h"
#include "rpc/lookup.h"
#include "rpc/names.h"

#define NODE_RACE_MS 2000u
#define CLIENT_RACE_MS 5000u
#define CLOSED "the channel was closed"

struct dkv_rpc_channel {
    dkv_rpc_loop *loop;
    dkv_tls *tls;          /* NULL: not encrypted */
    uint64_t tls_version;  /* of the files that it uses */
    grpc_channel *channel; /* NULL: the IP address is not known */
    dkv_rpc_link streams;
    dkv_rpc_link calls;
    dkv_rpc_link waiting;            /* calls that wait for `lookup` */
    dkv_lookup *lookup;              /* NULL: none is running */
    dkv_rpc_link looking_up;         /* in the loop's list of the same name */
    bool has_name;                   /* `address` needs lookups */
    char chosen[DKV_CALLER_MAX + 1]; /* by the last of them */
    const char *id; /* the node that is expected, stored after `address`; NULL: this is a client */
    char address[];
};

/* A unary call: one batch, so one completion. */
typedef struct unary_call {
    dkv_rpc_link link; /* in its channel's list */
    dkv_rpc_loop *loop;
    dkv_rpc_tag tag;
    grpc_call *call; /* NULL: it has not started */
    grpc_slice method;
    int64_t deadline_ns; /* INT64_MAX: none */
    dkv_rpc_unary_done done;
    void *user;
    grpc_byte_buffer *request;
    grpc_byte_buffer *reply;
    grpc_metadata_array initial;
    grpc_metadata_array trailing;
    grpc_status_code status;
    grpc_slice status_text;
} unary_call;

static void connect_to(dkv_rpc_channel *channel, const char *address) {
    dkv_tls *tls = channel->tls;
    channel->tls_version = tls ? dkv_tls_version(tls) : 0;
    channel->channel = dkv_rpc_connect(
        address, channel->has_name ? channel->address : NULL, channel->id != NULL,
        tls ? dkv_tls_channel_credentials(tls, channel->id) : grpc_insecure_credentials_create());
}

/* `id`: the node that is expected there; NULL: this is a client. */
static int channel_new(dkv_rpc_loop *loop, dkv_tls *tls, const char *address, const char *id,
                       dkv_rpc_channel **out) {
    if (address[0] == 0) return DKV_ERR_INVALID;
    size_t address_size = strlen(address) + 1, id_size = id ? strlen(id) + 1 : 0;
    dkv_rpc_channel *channel = calloc(1, sizeof *channel + address_size + id_size);
    if (!channel) return DKV_ERR_NO_MEMORY;
    channel->loop = loop;
    dkv_rpc_list_init(&channel->streams);
    dkv_rpc_list_init(&channel->calls);
    dkv_rpc_list_init(&channel->waiting);
    dkv_rpc_list_init(&channel->looking_up);
    channel->tls = tls;
    memcpy(channel->address, address, address_size);
    if (id) channel->id = memcpy(channel->address + address_size, id, id_size);
    channel->has_name = dkv_lookup_is_needed(address);
    if (!channel->has_name) connect_to(channel, address);
    loop->open++;
    *out = channel;
    return DKV_OK;
}

int dkv_rpc_channel_new(dkv_rpc_loop *loop, const char *address, dkv_rpc_channel **out) {
    return channel_new(loop, loop->tls, address, NULL, out);
}

int dkv_rpc_channel_new_of_node(dkv_rpc_loop *loop, const char *address, const char *id,
                                dkv_rpc_channel **out) {
    return channel_new(loop, loop->tls, address, id, out);
}

int dkv_rpc_channel_new_plain(dkv_rpc_loop *loop, const char *address, dkv_rpc_channel **out) {
    return channel_new(loop, NULL, address, NULL, out);
}

static bool is_used(const dkv_rpc_channel *channel) {
    return channel->streams.next != &channel->streams || channel->calls.next != &channel->calls;
}

bool dkv_rpc_channel_is_outdated(const dkv_rpc_channel *channel) {
    return channel->tls && channel->channel && !is_used(channel) &&
           channel->tls_version != dkv_tls_version(channel->tls);
}

/* Ends a call that has not started. The next poll calls `done`. */
static void fail_waiting(unary_call *call, grpc_status_code status, const char *detail) {
    dkv_rpc_list_remove(&call->link);
    call->status = status;
    call->status_text = grpc_slice_from_copied_string(detail);
    dkv_rpc_start(call->loop->wake_call, NULL, 0, &call->tag);
}

static unary_call *first_waiting(dkv_rpc_channel *channel) {
    dkv_rpc_link *first = channel->waiting.next;
    return first == &channel->waiting ? NULL : DKV_RPC_OWNER(first, unary_call, link);
}

static void end_lookup(dkv_rpc_channel *channel) {
    dkv_lookup_del(channel->lookup);
    channel->lookup = NULL;
    dkv_rpc_list_remove(&channel->looking_up);
}

void dkv_rpc_channel_del(dkv_rpc_channel *channel) {
    if (!channel) return;
    /* The list heads are freed with the channel. Streams and calls live on, each in a list by
     * itself. */
    dkv_rpc_streams_fail(&channel->streams, DKV_ERR_CANCELLED, CLOSED);
    while (channel->streams.next != &channel->streams) dkv_rpc_list_remove(channel->streams.next);
    while (channel->calls.next != &channel->calls) {
        unary_call *call = DKV_RPC_OWNER(channel->calls.next, unary_call, link);
        grpc_call_cancel_with_status(call->call, GRPC_STATUS_CANCELLED, CLOSED, NULL);
        dkv_rpc_list_remove(&call->link);
    }
    for (unary_call *call; (call = first_waiting(channel));) {
        fail_waiting(call, GRPC_STATUS_CANCELLED, CLOSED);
    }
    end_lookup(channel);
    if (channel->channel) grpc_channel_destroy(channel->channel);
    channel->loop->open--;
    free(channel);
}

void dkv_rpc_channel_retry_now(dkv_rpc_channel *channel) {
    if (channel->channel) grpc_channel_reset_connect_backoff(channel->channel);
}

void dkv_rpc_channel_doubt(const dkv_rpc_channel *channel) {
    dkv_names_doubt(channel->address, channel->chosen);
}

/* Starts a lookup if the channel has a name and no connection. */
static int prepare(dkv_rpc_channel *channel) {
    if (!channel->has_name || channel->lookup) return DKV_OK;
    if (channel->channel) {
        grpc_connectivity_state state = grpc_channel_check_connectivity_state(channel->channel, 0);
        bool is_lost = state == GRPC_CHANNEL_TRANSIENT_FAILURE ||
                       (state == GRPC_CHANNEL_IDLE && !is_used(channel));
        if (!is_lost) return DKV_OK;
        grpc_channel_destroy(channel->channel);
        channel->channel = NULL;
    }
    uint32_t race_ms = channel->id ? NODE_RACE_MS : CLIENT_RACE_MS;
    channel->lookup = dkv_lookup_new(channel->loop, channel->address, race_ms);
    if (!channel->lookup) return DKV_ERR_NO_MEMORY;
    dkv_rpc_list_add(&channel->loop->looking_up, &channel->looking_up);
    return DKV_OK;
}

/* ---- streams ---- */

int dkv_rpc_stream_open(dkv_rpc_channel *channel, const char *method,
                        const dkv_rpc_stream_events *events, void *user, dkv_rpc_stream **out) {
    int err = prepare(channel);
    if (err) return err;
    err = dkv_rpc_stream_new_waiting(channel->loop, method, events, user, &channel->streams, out);
    if (!err && channel->channel) dkv_rpc_streams_start(&channel->streams, channel->channel, NULL);
    return err;
}

/* ---- unary calls ---- */

static void unary_call_del(unary_call *call) {
    grpc_byte_buffer_destroy(call->request);
    grpc_byte_buffer_destroy(call->reply);
    grpc_metadata_array_destroy(&call->initial);
    grpc_metadata_array_destroy(&call->trailing);
    grpc_slice_unref(call->status_text);
    grpc_slice_unref(call->method);
    if (call->call) grpc_call_unref(call->call);
    free(call);
}

static dkv_slice error_trailer(const grpc_metadata_array *trailing) {
    for (size_t i = 0; i < trailing->count; i++) {
        if (grpc_slice_str_cmp(trailing->metadata[i].key, DKV_RPC_ERROR_TRAILER) != 0) continue;
        const grpc_slice *value = &trailing->metadata[i].value;
        return (dkv_slice){GRPC_SLICE_START_PTR(*value), GRPC_SLICE_LENGTH(*value)};
    }
    return (dkv_slice){0};
}

static void on_unary_done(dkv_rpc_tag *tag, bool ok) {
    (void)ok;
    unary_call *call = DKV_RPC_OWNER(tag, unary_call, tag);
    char detail[DKV_RPC_DETAIL_MAX];
    dkv_slice bytes = {0};
    int err = dkv_rpc_err_of((int)call->status);
    err = dkv_rpc_reason_copy(detail, err, call->status_text);
    if (err) {
        bytes = error_trailer(&call->trailing);
    } else if (call->reply) {
        err = dkv_rpc_message_view(call->loop, call->reply, &bytes, detail);
    }
    dkv_rpc_list_remove(&call->link);
    call->done(call->user, err, detail, bytes);
    call->loop->live--;
    unary_call_del(call);
}

static gpr_timespec deadline_of(const unary_call *call) {
    if (call->deadline_ns == INT64_MAX) return gpr_inf_future(GPR_CLOCK_MONOTONIC);
    return gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC),
                        gpr_time_from_nanos(call->deadline_ns - dkv_monotonic_ns(), GPR_TIMESPAN));
}

static void start_unary(dkv_rpc_channel *channel, unary_call *call) {
    dkv_rpc_list_remove(&call->link);
    dkv_rpc_list_add(&channel->calls, &call->link);
    call->call =
        grpc_channel_create_call(channel->channel, NULL, GRPC_PROPAGATE_DEFAULTS, call->loop->queue,
                                 call->method, NULL, deadline_of(call), NULL);
    grpc_op ops[] = {
        {.op = GRPC_OP_SEND_INITIAL_METADATA,
         .data.send_initial_metadata = {.count = call->loop->n_login,
                                        .metadata = call->loop->login}},
        {.op = GRPC_OP_SEND_MESSAGE, .data.send_message.send_message = call->request},
        {.op = GRPC_OP_SEND_CLOSE_FROM_CLIENT},
        {.op = GRPC_OP_RECV_INITIAL_METADATA,
         .data.recv_initial_metadata.recv_initial_metadata = &call->initial},
        {.op = GRPC_OP_RECV_MESSAGE, .data.recv_message.recv_message = &call->reply},
        {.op = GRPC_OP_RECV_STATUS_ON_CLIENT,
         .data.recv_status_on_client = {.trailing_metadata = &call->trailing,
                                        .status = &call->status,
                                        .status_details = &call->status_text}},
    };
    dkv_rpc_start(call->call, ops, sizeof ops / sizeof ops[0], &call->tag);
}

int dkv_rpc_unary(dkv_rpc_channel *channel, const char *method, dkv_slice request,
                  uint32_t timeout_ms, dkv_rpc_unary_done done, void *user) {
    if (request.len > DKV_RPC_MESSAGE_MAX) return DKV_ERR_INVALID;
    int err = prepare(channel);
    if (err) return err;
    unary_call *call = calloc(1, sizeof *call);
    if (!call) return DKV_ERR_NO_MEMORY;
    call->loop = channel->loop;
    call->tag.complete = on_unary_done;
    call->method = grpc_slice_from_copied_string(method);
    call->deadline_ns = timeout_ms == DKV_RPC_NO_TIMEOUT
                            ? INT64_MAX
                            : dkv_monotonic_ns() + timeout_ms * DKV_NS_PER_MS;
    call->done = done;
    call->user = user;
    call->request = dkv_rpc_message_copy(request);
    call->status_text = grpc_empty_slice();
    grpc_metadata_array_init(&call->initial);
    grpc_metadata_array_init(&call->trailing);
    dkv_rpc_list_add(&channel->waiting, &call->link);
    channel->loop->live++;
    if (channel->channel) {
        start_unary(channel, call);
    } else {
        dkv_rpc_loop_wake(channel->loop); /* a poll may not know the deadline yet */
    }
    return DKV_OK;
}

/* ---- waiting for lookups ---- */

static int64_t expire_waiting(dkv_rpc_channel *channel, int64_t until_ns) {
    int64_t now_ns = dkv_monotonic_ns();
    for (dkv_rpc_link *link = channel->waiting.next; link != &channel->waiting;) {
        unary_call *call = DKV_RPC_OWNER(link, unary_call, link);
        link = link->next;
        if (call->deadline_ns <= now_ns) {
            fail_waiting(call, GRPC_STATUS_DEADLINE_EXCEEDED, "no answer in time");
        } else if (call->deadline_ns < until_ns) {
            until_ns = call->deadline_ns;
        }
    }
    return until_ns;
}

static void take_result(dkv_rpc_channel *channel) {
    const char *address, *failure;
    if (!dkv_lookup_result(channel->lookup, &address, &failure)) return;
    if (address) connect_to(channel, address);
    snprintf(channel->chosen, sizeof channel->chosen, "%s", address ? address : "");
    dkv_rpc_streams_start(&channel->streams, channel->channel, failure);
    for (unary_call *call; (call = first_waiting(channel));) {
        if (address) {
            start_unary(channel, call);
        } else {
            fail_waiting(call, GRPC_STATUS_UNAVAILABLE, failure);
        }
    }
    end_lookup(channel);
}

int64_t dkv_rpc_channels_advance(dkv_rpc_link *looking_up, int64_t until_ns) {
    for (dkv_rpc_link *link = looking_up->next; link != looking_up;) {
        dkv_rpc_channel *channel = DKV_RPC_OWNER(link, dkv_rpc_channel, looking_up);
        link = link->next;
        take_result(channel);
        until_ns = expire_waiting(channel, until_ns);
    }
    return until_ns;
}
