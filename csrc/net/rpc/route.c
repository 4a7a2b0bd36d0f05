#include "rpc/route.h"

#include <string.h>

#include "base/units.h"
#include "rpc/address.h"
#include "rpc/clock.h"

#define HEAD_START_NS (150 * DKV_NS_PER_MS)
#define SHORT_HEAD_START_NS (20 * DKV_NS_PER_MS)
#define PAUSE_NS (1000 * DKV_NS_PER_MS)
#define RENEW_NS (60000 * DKV_NS_PER_MS)

static bool have_same_port(const char *a, const char *b) {
    const char *of_a = strrchr(a, ':'), *of_b = strrchr(b, ':');
    return of_a && of_b && strcmp(of_a, of_b) == 0;
}

void dkv_gateways_compare(dkv_gateways *gateways, const dkv_cluster_map *map) {
    bool any = false;
    DKV_EACH_MEMBER(m, map) {
        for (size_t i = 0; i < gateways->n && !any; i++) {
            any = have_same_port(gateways->addresses[i], map->members[m].address) ||
                  have_same_port(gateways->addresses[i], map->members[m].plain);
        }
    }
    gateways->have_other_ports = !any;
}

static bool is_loopback(const char *host) {
    return !strncmp(host, "127.", 4) || !strcmp(host, "::1") || !strcmp(host, "localhost");
}

int64_t dkv_route_plan(const dkv_route *route, const char *address, bool is_session) {
    char host[DKV_ADDRESS_MAX + 1];
    const dkv_gateways *gateways = route && !route->is_given ? route->gateways : NULL;
    if (!gateways || !gateways->n || !dkv_address_host(address, host, sizeof host))
        return DKV_ROUTE_NEVER;
    if (gateways->have_other_ports && is_loopback(host)) return DKV_ROUTE_FIRST;
    int64_t now_ns = dkv_monotonic_ns();
    if (!gateways->have_worked && now_ns < route->pauses_ns) return DKV_ROUTE_NEVER;
    if (!route->was_direct)
        return now_ns + (gateways->have_worked ? SHORT_HEAD_START_NS : HEAD_START_NS);
    bool is_needed = !is_session || gateways->has_one_copy;
    return is_needed && !dkv_address_is_ip(host) ? now_ns + HEAD_START_NS : DKV_ROUTE_NEVER;
}

void dkv_route_note(dkv_route *route, bool has_worked, bool is_session) {
    route->gateways->have_worked |= has_worked;
    if (!has_worked) route->pauses_ns = dkv_monotonic_ns() + PAUSE_NS;
    if (has_worked && is_session) route->renews_ns = dkv_monotonic_ns() + RENEW_NS;
}
