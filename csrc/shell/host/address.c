#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "host/internal.h"
#include "rpc/address.h"

static bool is_loopback(const struct sockaddr *address) {
    if (address->sa_family == AF_INET) {
        const struct sockaddr_in *v4 = (const struct sockaddr_in *)(const void *)address;
        return ntohl(v4->sin_addr.s_addr) >> 24 == IN_LOOPBACKNET;
    }
    if (address->sa_family == AF_INET6) {
        const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)address;
        return IN6_IS_ADDR_LOOPBACK(&v6->sin6_addr);
    }
    return false;
}

bool dkv_address_is_loopback(const char *address) {
    char host[DKV_ADDRESS_MAX + 1];
    struct addrinfo *found;
    if (!dkv_address_host(address, host, sizeof host)) return false;
    if (getaddrinfo(host, NULL, NULL, &found) != 0) return false;
    bool all = true;
    for (const struct addrinfo *each = found; each; each = each->ai_next) {
        all = all && is_loopback(each->ai_addr);
    }
    freeaddrinfo(found);
    return all;
}

/* ---- choosing ---- */

/* `wanted` is an option of the host, and `known` the address in the cluster map. */
static void choose(const char *wanted, const char *known, char to[DKV_ADDRESS_MAX + 1]) {
    const char *port = strrchr(known, ':');
    if (!wanted || !dkv_address_is_ip(wanted)) {
        snprintf(to, DKV_ADDRESS_MAX + 1, "%s", wanted ? wanted : known);
    } else if (!port) {
        to[0] = 0;
    } else {
        bool needs_brackets = wanted[0] != '[' && strchr(wanted, ':');
        snprintf(to, DKV_ADDRESS_MAX + 1, needs_brackets ? "[%s]%s" : "%s%s", wanted, port);
    }
}

void dkv_address_choose(const dkv_host_options *options, const dkv_member *self,
                        dkv_host_addresses *out) {
    choose(options->listen, self->address, out->grpc);
    choose(options->plain, self->plain, out->plain);
}

/* Whether the host is a name that does not look like loopback, but is. */
static bool is_loopback_by_surprise(const char *address) {
    char host[DKV_ADDRESS_MAX + 1];
    return dkv_address_host(address, host, sizeof host) && !dkv_address_is_ip(host) &&
           !strcasestr(host, "localhost") && dkv_address_is_loopback(address);
}

bool dkv_host_is_hidden(const dkv_host_options *options, char *why) {
    int at = options->map ? dkv_cluster_map_find(options->map, options->id) : -1;
    if (at < 0) return false;
    const dkv_member *self = &options->map->members[at];
    const char *address = NULL;
    if (!options->listen && is_loopback_by_surprise(self->address)) {
        address = self->address;
    } else if (!options->plain && is_loopback_by_surprise(self->plain)) {
        address = self->plain;
    }
    if (!address) return false;
    snprintf(why, DKV_DETAIL_MAX,
             "%.100s: this name resolves to a loopback address here, so other machines cannot "
             "reach the node: set `listen: 0.0.0.0`, or correct /etc/hosts, where Debian and "
             "Ubuntu write 127.0.1.1",
             address);
    return true;
}

/* ---- binding ---- */

/* Returns 0 or an errno. */
static int try_bind(const struct addrinfo *to) {
    int fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return errno;
    const int on = 1; /* as the listener does */
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    int error = bind(fd, to->ai_addr, to->ai_addrlen) ? errno : 0;
    close(fd);
    return error;
}

static int refuse(char *why, const char *address, int error) {
    const char *advice = "";
    switch (error) {
    case EADDRINUSE:
        advice =
            "; another program uses it, or this node is running already: stop it, or give this "
            "node another address";
        break;
    case EADDRNOTAVAIL:
        advice =
            "; it is not an address of this machine: if other machines reach this one by a "
            "forwarded address, set `listen` to the local address";
        break;
    case EACCES: advice = "; only root can use ports below 1024: choose a higher one"; break;
    default: break;
    }
    snprintf(why, DKV_DETAIL_MAX, "%s: cannot listen on this address: %s%s", address,
             strerror(error), advice);
    return DKV_ERR_UNAVAILABLE;
}

int dkv_address_try(const char *address, char *why) {
    struct addrinfo *found;
    int failed = dkv_address_resolve(address, &found);
    if (failed) {
        snprintf(why, DKV_DETAIL_MAX,
                 "%s: cannot listen on this address: the host name cannot be resolved: %s", address,
                 gai_strerror(failed));
        return DKV_ERR_UNAVAILABLE;
    }
    /* A name may resolve to several addresses; one that can be bound is enough. */
    int error = 0;
    bool bound = false;
    for (const struct addrinfo *each = found; each && error != EADDRINUSE; each = each->ai_next) {
        int result = try_bind(each);
        if (result) error = result;
        bound = bound || !result;
    }
    freeaddrinfo(found);
    return error == EADDRINUSE || !bound ? refuse(why, address, error) : DKV_OK;
}
