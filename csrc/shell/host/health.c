/* The service grpc.health.v1.Health, see proto/grpc/health/v1/health.proto. */
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "grpc/health/v1/health.pb-c.h"
#include "host/internal.h"
#include "node/readiness.h"
#include "ring/map_change.h"
#include "wire/frame.h"

typedef Grpc__Health__V1__HealthCheckRequest check_request;
typedef Grpc__Health__V1__HealthCheckResponse check_response;
typedef Grpc__Health__V1__HealthCheckResponse__ServingStatus serving_status;

#define WATCH_MS 500 /* from one look at the watched services to the next, at least */
#define STATUS(name) GRPC__HEALTH__V1__HEALTH_CHECK_RESPONSE__SERVING_STATUS__##name

bool dkv_host_serves(const dkv_host *host) {
    return !atomic_load(&host->stop_requested) && !host->stopping && !host->failure;
}

/* In the first step of its change, a new node lacks no keys only because it has no ranges yet. */
static bool is_joining(const dkv_node *node) {
    const dkv_cluster_map *map = dkv_node_map(node);
    const char *id = map->members[dkv_node_trust(node)->self].id;
    return dkv_cluster_map_find(dkv_map_for_reads(map), id) < 0;
}

const char *dkv_host_why_unready(dkv_host *host) {
    if (!dkv_host_serves(host)) return "stopping\n";
    if (dkv_host_disk_hangs(host)) return "the disk hangs\n";
    dkv_host_refresh_clock(host);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_PROBE});
    const char *obstacle = dkv_readiness_obstacle(host->node);
    return !obstacle && is_joining(host->node) ? "joining the cluster\n" : obstacle;
}

/* ---- requests and answers ---- */

typedef enum service { UNKNOWN, LIVENESS, READINESS } service;

static service service_of(const char *name) {
    if (name[0] == 0 || strcmp(name, "dkv.v1.KV") == 0) return LIVENESS;
    return strcmp(name, "readiness") == 0 ? READINESS : UNKNOWN;
}

static serving_status status_of(dkv_host *host, service asked) {
    if (asked == UNKNOWN) return STATUS(SERVICE_UNKNOWN);
    bool serves = asked == READINESS ? !dkv_host_why_unready(host) : dkv_host_serves(host);
    return serves ? STATUS(SERVING) : STATUS(NOT_SERVING);
}

static int read_request(dkv_slice bytes, service *out) {
    _Alignas(max_align_t) uint8_t chunk[512];
    dkv_wire_arena arena;
    dkv_wire_arena_init(&arena, chunk, sizeof chunk, DKV_WIRE_ITEM_MEMORY);
    ProtobufCMessage *message;
    int err = dkv_wire_unpack(&arena, &grpc__health__v1__health_check_request__descriptor, bytes,
                              &message);
    if (!err) *out = service_of(((const check_request *)message)->service);
    dkv_wire_arena_reset(&arena);
    return err;
}

/* Encodes the status of a service into host->scratch. */
static int put_response(dkv_host *host, serving_status status) {
    check_response response = GRPC__HEALTH__V1__HEALTH_CHECK_RESPONSE__INIT;
    response.status = status;
    host->scratch.len = 0;
    return dkv_wire_append(&host->scratch, &response.base);
}

/* ---- Check ---- */

void dkv_health_check(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    service asked = UNKNOWN;
    int err = read_request(bytes, &asked);
    if (!err && asked == UNKNOWN) {
        dkv_rpc_call_reply(call, DKV_ERR_NOT_FOUND, "unknown service", (dkv_slice){0});
        return;
    }
    if (!err) err = put_response(host, status_of(host, asked));
    dkv_slice answer = err ? (dkv_slice){0} : dkv_buf_slice(&host->scratch);
    dkv_rpc_call_reply(call, err, dkv_err_sentence(err), answer);
}

/* ---- Watch ---- */

struct dkv_health_watch {
    dkv_host *host;
    dkv_rpc_stream *stream;
    bool has_request; /* the client has sent its request */
    service asked;
    serving_status sent;    /* the last answer */
    dkv_health_watch *next; /* in host->watches */
    dkv_health_watch *prev;
};

static void send_status(dkv_health_watch *watch) {
    dkv_host *host = watch->host;
    watch->sent = status_of(host, watch->asked);
    int err = put_response(host, watch->sent);
    if (!err) err = dkv_rpc_stream_send(watch->stream, dkv_buf_slice(&host->scratch));
    if (err) {
        dkv_rpc_stream_fail(watch->stream, err, dkv_err_sentence(err));
    } else {
        dkv_rpc_stream_flush(watch->stream);
    }
}

void dkv_watches_check(dkv_host *host) {
    if (!host->watches || !dkv_host_serves(host) || host->now_ns < host->watches_ns) return;
    host->watches_ns = host->now_ns + dkv_ns_of_ms(WATCH_MS);
    for (dkv_health_watch *watch = host->watches; watch; watch = watch->next) {
        if (watch->asked == READINESS && status_of(host, READINESS) != watch->sent)
            send_status(watch);
    }
}

void dkv_watches_finish(dkv_host *host) {
    for (dkv_health_watch *watch = host->watches; watch; watch = watch->next) {
        if (!watch->has_request) continue;
        if (watch->asked != UNKNOWN) send_status(watch);
        dkv_rpc_stream_finish(watch->stream);
    }
}

static void on_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    dkv_health_watch *watch = user;
    if (!watch) return;
    int err = watch->has_request ? DKV_ERR_PROTOCOL : read_request(bytes, &watch->asked);
    if (err) {
        dkv_rpc_stream_fail(stream, err, "Watch expects exactly one HealthCheckRequest");
        return;
    }
    watch->has_request = true;
    /* Before the answer: another thread may ask for the stop at any moment. */
    bool is_last = !dkv_host_serves(watch->host);
    send_status(watch);
    if (is_last) dkv_rpc_stream_finish(stream);
}

/* The client sends nothing more, but stays to receive changes. */
static void on_finished(void *user, dkv_rpc_stream *stream) {
    const dkv_health_watch *watch = user;
    if (watch && watch->has_request) return;
    dkv_rpc_stream_fail(stream, DKV_ERR_PROTOCOL, "Watch expects exactly one HealthCheckRequest");
}

static void on_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    dkv_health_watch *watch = user;
    (void)stream;
    (void)err;
    (void)detail;
    if (!watch) return;
    if (watch->next) watch->next->prev = watch->prev;
    if (watch->prev) {
        watch->prev->next = watch->next;
    } else {
        watch->host->watches = watch->next;
    }
    free(watch);
}

void *dkv_watch_accept(void *user, dkv_rpc_stream *stream) {
    dkv_host *host = user;
    dkv_health_watch *watch = calloc(1, sizeof *watch);
    if (!watch) {
        dkv_rpc_stream_cancel(stream);
        return NULL;
    }
    watch->host = host;
    watch->stream = stream;
    watch->next = host->watches;
    if (watch->next) watch->next->prev = watch;
    host->watches = watch;
    return watch;
}

const dkv_rpc_stream_events dkv_watch_events = {
    .message = on_message,
    .closed = on_closed,
    .finished = on_finished,
    .separate_messages = true,
};
