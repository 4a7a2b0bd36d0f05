#include "rpc/address.h"

#include <arpa/inet.h>
#include <errno.h>
#include <limits.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"

#define HOST_MAX 256u
#define USER_TIMEOUT_MS 10000 /* until a peer that does not acknowledge counts as gone */
#define PAUSE_MS 60000        /* how long a client may read nothing */
#define KEEPALIVE_S 60

bool dkv_address_host(const char *address, char *host, size_t size) {
    const char *colon = strrchr(address, ':');
    if (!colon) return false;
    size_t len = (size_t)(colon - address);
    if (len >= 2 && address[0] == '[' && address[len - 1] == ']') {
        address++;
        len -= 2;
    }
    if (len == 0 || len >= size) return false;
    memcpy(host, address, len);
    host[len] = 0;
    return true;
}

bool dkv_address_is_ip(const char *text) {
    char host[INET6_ADDRSTRLEN];
    struct in6_addr parsed;
    size_t len = strlen(text);
    if (inet_pton(AF_INET, text, &parsed) == 1) return true;
    if (len < 2 || text[0] != '[' || text[len - 1] != ']') {
        return inet_pton(AF_INET6, text, &parsed) == 1;
    }
    if (len - 2 >= sizeof host) return false;
    snprintf(host, sizeof host, "%.*s", (int)len - 2, text + 1);
    return inet_pton(AF_INET6, host, &parsed) == 1;
}

void dkv_address_write(const struct sockaddr_storage *from, char *to, size_t size) {
    char host[INET6_ADDRSTRLEN] = "?";
    const struct sockaddr_in *v4 = (const void *)from;
    const struct sockaddr_in6 *v6 = (const void *)from;
    const void *ip = &v4->sin_addr;
    int family = from->ss_family;
    unsigned port = ntohs(v4->sin_port); /* IPv6 has it at the same place */
    if (family == AF_INET6) {
        bool is_v4 = IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr);
        ip = &v6->sin6_addr.s6_addr[is_v4 ? 12 : 0];
        if (is_v4) family = AF_INET;
    }
    inet_ntop(family, ip, host, sizeof host);
    snprintf(to, size, family == AF_INET6 ? "[%s]:%u" : "%s:%u", host, port);
}

int dkv_address_resolve(const char *address, struct addrinfo **out) {
    char host[HOST_MAX];
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE};
    if (!dkv_address_host(address, host, sizeof host)) return EAI_NONAME;
    return getaddrinfo(host, strrchr(address, ':') + 1, &hints, out);
}

void dkv_address_set_options(int fd, int idle_s) {
    const int on = 1, timeout_ms = USER_TIMEOUT_MS;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
}

void dkv_address_allow_pauses(int fd) {
    const int timeout_ms = PAUSE_MS;
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
}

/* ---- listening ---- */

static void set_port(struct sockaddr *address, uint16_t port) {
    if (address->sa_family == AF_INET) {
        ((struct sockaddr_in *)(void *)address)->sin_port = htons(port);
    } else if (address->sa_family == AF_INET6) {
        ((struct sockaddr_in6 *)(void *)address)->sin6_port = htons(port);
    }
}

static uint16_t port_of(int fd) {
    struct sockaddr_in6 bound = {0}; /* IPv4 has the port at the same place */
    socklen_t len = sizeof bound;
    return getsockname(fd, (struct sockaddr *)&bound, &len) ? 0 : ntohs(bound.sin6_port);
}

/* Returns the socket, or −1 with errno. Accepted connections inherit the options. */
static int listen_on(const struct addrinfo *to) {
    int fd = socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return -1;
    const int on = 1;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    /* Idle clients whose machine has disappeared must not take up connections forever. */
    dkv_address_set_options(fd, KEEPALIVE_S);
    if (bind(fd, to->ai_addr, to->ai_addrlen) == 0 && listen(fd, INT_MAX) == 0) return fd;
    int error = errno;
    close(fd);
    errno = error;
    return -1;
}

/* /etc/hosts may list an address twice for a name. */
static bool is_repeated(const struct addrinfo *first, const struct addrinfo *one) {
    for (; first != one; first = first->ai_next) {
        bool is_same = first->ai_addrlen == one->ai_addrlen &&
                       memcmp(first->ai_addr, one->ai_addr, one->ai_addrlen) == 0;
        if (is_same) return true;
    }
    return false;
}

int dkv_address_listen(const char *address, int sockets[DKV_ADDRESS_SOCKETS_MAX], size_t *n,
                       uint16_t *port) {
    struct addrinfo *found;
    *n = 0;
    if (dkv_address_resolve(address, &found)) return DKV_ERR_UNAVAILABLE;
    bool in_use = false;
    for (struct addrinfo *each = found; each && *n < DKV_ADDRESS_SOCKETS_MAX;
         each = each->ai_next) {
        if (*n) set_port(each->ai_addr, *port); /* matters if it was 0 */
        if (is_repeated(found, each)) continue;
        int fd = listen_on(each);
        in_use |= fd < 0 && errno == EADDRINUSE;
        if (fd < 0) continue;
        *port = port_of(fd);
        set_port(each->ai_addr, *port);
        sockets[(*n)++] = fd;
    }
    freeaddrinfo(found);
    return *n && !in_use ? DKV_OK : DKV_ERR_UNAVAILABLE;
}
