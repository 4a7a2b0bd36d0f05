#include "client/transport.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "rpc/clock.h"

#define EVENTS_MAX 256u
#define TURN_NS 1000000 /* how long a poll waits for gRPC before it looks at other connections */

int dkv_transport_init(dkv_transport *transport, dkv_lock *lock) {
    *transport = (dkv_transport){.lock = lock};
    return dkv_native_loop_new(lock, &transport->native);
}

int dkv_transport_reopen(dkv_transport *transport) {
    dkv_native_loop_del(transport->native);
    transport->native = NULL;
    int err = dkv_native_loop_new(transport->lock, &transport->native);
    if (!err && transport->tls) {
        dkv_native_loop_set_tls(transport->native, transport->tls_functions, transport->tls,
                                transport->user, transport->password);
    }
    return err;
}

void dkv_transport_free(dkv_transport *transport) {
    if (transport->grpc_loop) transport->grpc->loop_del(transport->grpc_loop);
    dkv_native_loop_del(transport->native);
    if (transport->tls) transport->tls_functions->unload(transport->tls);
    if (transport->password) explicit_bzero(transport->password, strlen(transport->password));
    free(transport->password);
    free(transport->user);
    free(transport->gateways.addresses);
}

void dkv_transport_spare_grpc(dkv_transport *transport) {
    if (!transport->grpc_loop || transport->n_channels) return;
    transport->grpc->loop_del(transport->grpc_loop);
    transport->grpc_loop = NULL;
}

void dkv_transport_abandon(dkv_transport *transport) {
    dkv_native_loop_abandon(transport->native);
}

/* ---- waiting ---- */

/* If some nodes have a plain address and others do not, there are two things to wait for. That is
 * rare, so the poll simply takes turns. */
static void poll_both(dkv_transport *transport, int64_t until_ns) {
    int64_t turn_ns = dkv_monotonic_ns() + TURN_NS;
    if (dkv_native_loop_poll(transport->native, 0)) until_ns = 0;
    if (turn_ns < until_ns) until_ns = turn_ns;
    transport->grpc->loop_poll(transport->grpc_loop, until_ns, EVENTS_MAX);
}

void dkv_transport_poll(dkv_transport *transport, int64_t until_ns) {
    if (!transport->grpc_loop) {
        dkv_native_loop_poll(transport->native, until_ns);
    } else if (dkv_native_loop_is_used(transport->native) || until_ns == 0) {
        poll_both(transport, until_ns); /* or a wake would leave dkv_transport_fd readable */
    } else {
        transport->grpc->loop_poll(transport->grpc_loop, until_ns, EVENTS_MAX);
    }
}

int dkv_transport_fd(const dkv_transport *transport) {
    return dkv_native_loop_fd(transport->native);
}

int64_t dkv_transport_due(const dkv_transport *transport, bool awaits_answers) {
    if (transport->grpc_loop && awaits_answers) return dkv_monotonic_ns() + TURN_NS;
    return dkv_native_loop_due(transport->native);
}

void dkv_transport_wake(dkv_transport *transport) {
    if (transport->grpc_loop) {
        transport->grpc->loop_wake(transport->grpc_loop);
    } else {
        dkv_native_loop_wake(transport->native);
    }
}

/* ---- endpoints ---- */

void dkv_endpoint_init(dkv_endpoint *endpoint, dkv_transport *transport, const char *address,
                       bool uses_grpc) {
    *endpoint = (dkv_endpoint){.transport = transport, .uses_grpc = uses_grpc};
    snprintf(endpoint->address, sizeof endpoint->address, "%s", address);
}

bool dkv_endpoint_locate(dkv_endpoint *endpoint, dkv_transport *transport,
                         const dkv_member *member) {
    bool uses_grpc = !member->plain[0];
    const char *address = uses_grpc ? member->address : member->plain;
    bool is_same = endpoint->transport && endpoint->uses_grpc == uses_grpc &&
                   strcmp(endpoint->address, address) == 0;
    if (is_same) return false;
    if (endpoint->transport) dkv_endpoint_close(endpoint);
    dkv_endpoint_init(endpoint, transport, address, uses_grpc);
    endpoint->route.gateways = &transport->gateways;
    snprintf(endpoint->route.id, sizeof endpoint->route.id, "%s", member->id);
    return true;
}

static bool keeps_given(const dkv_endpoint *endpoint) {
    return endpoint->given && endpoint->transport->has_one_member;
}

static const char *address_of(const dkv_endpoint *endpoint) {
    return keeps_given(endpoint) ? endpoint->given : endpoint->address;
}

static dkv_route *route_of(dkv_endpoint *endpoint) {
    endpoint->route.is_given = keeps_given(endpoint);
    return &endpoint->route;
}

/* The first use of gRPC. A thread that polls only dkv's own connections must notice it. */
static int start_grpc(dkv_transport *transport) {
    dkv_rpc_loop *loop;
    char why[DKV_DETAIL_MAX];
    int err = dkv_grpc_load(&transport->grpc, why);
    if (!err) err = transport->grpc->loop_new(&loop);
    if (err) return err;
    transport->grpc->loop_set_lock(loop, transport->lock);
    if (transport->tls) transport->grpc->loop_set_tls(loop, transport->tls);
    if (transport->user) {
        transport->grpc->loop_set_login(loop, transport->user, transport->password);
    }
    transport->grpc_loop = loop;
    dkv_native_loop_wake(transport->native);
    return DKV_OK;
}

int dkv_transport_encrypt(dkv_transport *transport, const dkv_client_options *options, char *why) {
    int err = dkv_tls_functions_load(&transport->tls_functions, why);
    if (!err) err = transport->tls_functions->load(&options->tls, &transport->tls, why);
    if (err) return err;
    if (options->user) {
        transport->user = strdup(options->user);
        transport->password = strdup(options->password);
        if (!transport->user || !transport->password) return DKV_ERR_NO_MEMORY;
    }
    dkv_native_loop_set_tls(transport->native, transport->tls_functions, transport->tls,
                            transport->user, transport->password);
    return DKV_OK;
}

/* Creates a channel if there is none, or if the TLS files have changed. */
static int connect_grpc(dkv_endpoint *endpoint) {
    dkv_transport *transport = endpoint->transport;
    bool is_outdated = endpoint->channel && transport->grpc->channel_is_outdated(endpoint->channel);
    if (is_outdated) dkv_endpoint_close(endpoint);
    if (endpoint->channel) return DKV_OK;
    int err = transport->grpc_loop ? DKV_OK : start_grpc(transport);
    if (err) return err;
    err = transport->grpc->channel_new(transport->grpc_loop, address_of(endpoint),
                                       &endpoint->channel);
    transport->n_channels += !err;
    return err;
}

/* Has a thread that waits for gRPC only look at dkv's own connections, too. */
static int notice_native(dkv_transport *transport, int err) {
    if (!err && transport->grpc_loop) transport->grpc->loop_wake(transport->grpc_loop);
    return err;
}

int dkv_endpoint_open(dkv_endpoint *endpoint, const char *method,
                      const dkv_rpc_stream_events *events, void *user, dkv_rpc_stream **out) {
    dkv_transport *transport = endpoint->transport;
    if (!endpoint->uses_grpc) {
        int err = dkv_native_open(transport->native, route_of(endpoint), address_of(endpoint),
                                  method, events, user, out);
        return notice_native(transport, err);
    }
    int err = connect_grpc(endpoint);
    return err ? err : transport->grpc->stream_open(endpoint->channel, method, events, user, out);
}

int dkv_endpoint_call(dkv_endpoint *endpoint, const char *method, dkv_slice request,
                      uint32_t timeout_ms, dkv_rpc_unary_done done, void *user) {
    dkv_transport *transport = endpoint->transport;
    if (!endpoint->uses_grpc) {
        int err = dkv_native_call(transport->native, route_of(endpoint), address_of(endpoint),
                                  method, request, timeout_ms, done, user);
        return notice_native(transport, err);
    }
    int err = connect_grpc(endpoint);
    if (err) return err;
    return transport->grpc->unary(endpoint->channel, method, request, timeout_ms, done, user);
}

void dkv_endpoint_retry_now(dkv_endpoint *endpoint) {
    if (endpoint->channel) endpoint->transport->grpc->channel_retry_now(endpoint->channel);
}

void dkv_endpoint_close(dkv_endpoint *endpoint) {
    if (!endpoint->channel) return;
    endpoint->transport->grpc->channel_del(endpoint->channel);
    endpoint->transport->n_channels--;
    endpoint->channel = NULL;
}
