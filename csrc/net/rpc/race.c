#include "rpc/race.h"

#include <errno.h>
#include <poll.h>
#include <stdbool.h>
#include <sys/socket.h>
#include <unistd.h>

#include "rpc/clock.h"
#include "rpc/rpc.h"

#define TURN_MS 100

typedef struct race {
    const dkv_place *places;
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

const char *dkv_race_sentence(int error) {
    switch (error) {
    case ECONNREFUSED: return DKV_RPC_REFUSED;
    case EHOSTUNREACH: return DKV_RPC_NO_ROUTE;
    case ENETUNREACH: return DKV_RPC_NO_NETWORK;
    case ETIMEDOUT: return "no answer in time";
    case EMFILE: return "too many open files";
    default: return "the connection failed";
    }
}

static void note_failure(race *r, size_t i, int error) {
    if (!r->has_failed[i]) r->n_failed++;
    r->has_failed[i] = true;
    if (r->error != ECONNREFUSED) r->error = error;
}

/* Returns whether an attempt for this address is pending now. */
static bool attempt(race *r, size_t i) {
    if (r->attempts[i].fd >= 0) return true;
    r->attempts[i].fd = dkv_race_begin(&r->places[i].any, sizeof r->places[i]);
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

int dkv_race_connect(const dkv_place *places, size_t n, int64_t deadline_ns,
                     bool (*gives_up)(const void *user), const void *user, dkv_place *winner) {
    race r = {.places = places, .error = ETIMEDOUT};
    while (r.n < n && r.n < DKV_RACE_ADDRESSES_MAX) {
        r.attempts[r.n++] = (struct pollfd){.fd = -1, .events = POLLOUT};
    }
    size_t won = r.n;
    for (size_t turn = 0; won == r.n && r.n_failed < r.n; turn++) {
        if (attempt(&r, turn % r.n)) won = await_winner(&r);
        if (dkv_monotonic_ns() >= deadline_ns || (gives_up && gives_up(user))) break;
    }
    for (size_t i = 0; i < r.n; i++) {
        if (i != won && r.attempts[i].fd >= 0) close(r.attempts[i].fd);
    }
    if (won == r.n) {
        errno = r.error;
        return -1;
    }
    *winner = places[won];
    return r.attempts[won].fd;
}
