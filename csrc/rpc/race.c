#include "rpc/race.h"

#include <errno.h>
#include <poll.h>
#include <stdbool.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/units.h"
#include "rpc/clock.h"

#define TURN_MS 100

typedef struct race {
    const struct addrinfo *addresses[DKV_RACE_ADDRESSES_MAX];
    struct pollfd attempts[DKV_RACE_ADDRESSES_MAX]; /* fd −1: none is pending */
    bool has_failed[DKV_RACE_ADDRESSES_MAX];
    size_t n;
    size_t n_failed;
    int error;
} race;

int dkv_race_begin(const struct sockaddr *to, socklen_t len) {
    int fd = socket(to->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, to, len) == 0 || errno == EINPROGRESS) return fd;
    int error = errno;
    close(fd);
    errno = error;
    return -1;
}

static void note_failure(race *r, size_t i, int error) {
    if (!r->has_failed[i]) r->n_failed++;
    r->has_failed[i] = true;
    if (r->error != ECONNREFUSED) r->error = error;
}

/* Returns whether an attempt for this address is pending now. */
static bool attempt(race *r, size_t i) {
    if (r->attempts[i].fd >= 0) return true;
    r->attempts[i].fd = dkv_race_begin(r->addresses[i]->ai_addr, r->addresses[i]->ai_addrlen);
    if (r->attempts[i].fd < 0) {
        note_failure(r, i, errno);
        return false;
    }
    return true;
}

/* Waits for one turn. Returns the index of an attempt that has succeeded, or r->n. */
static size_t await_winner(race *r) {
    if (poll(r->attempts, r->n, TURN_MS) <= 0) return r->n;
    for (size_t i = 0; i < r->n; i++) {
        if (!r->attempts[i].revents) continue;
        int error = 0;
        socklen_t len = sizeof error;
        if (getsockopt(r->attempts[i].fd, SOL_SOCKET, SO_ERROR, &error, &len)) error = errno;
        if (!error) return i;
        note_failure(r, i, error);
        close(r->attempts[i].fd);
        r->attempts[i].fd = -1;
    }
    return r->n;
}

int dkv_race_connect(const struct addrinfo *found, uint32_t timeout_ms,
                     const struct addrinfo **winner) {
    race r = {.error = ETIMEDOUT};
    for (; found && r.n < DKV_RACE_ADDRESSES_MAX; found = found->ai_next) {
        r.addresses[r.n] = found;
        r.attempts[r.n++] = (struct pollfd){.fd = -1, .events = POLLOUT};
    }
    int64_t deadline_ns = dkv_monotonic_ns() + timeout_ms * DKV_NS_PER_MS;
    size_t won = r.n;
    for (size_t turn = 0; won == r.n && r.n_failed < r.n; turn++) {
        if (attempt(&r, turn % r.n)) won = await_winner(&r);
        if (dkv_monotonic_ns() >= deadline_ns) break;
    }
    for (size_t i = 0; i < r.n; i++) {
        if (i != won && r.attempts[i].fd >= 0) close(r.attempts[i].fd);
    }
    if (won == r.n) {
        errno = r.error;
        return -1;
    }
    *winner = r.addresses[won];
    return r.attempts[won].fd;
}
