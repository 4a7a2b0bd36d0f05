#include "rpc/names.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "rpc/address.h"
#include "rpc/clock.h"
#include "rpc/rpc.h"
#include "rpc/thread.h"

#define HOST_MAX 256u
#define NAMES_MAX 4096u                   /* beyond that, a new name replaces the oldest idle one */
#define PATIENCE_NS (100 * DKV_NS_PER_MS) /* rule 2 */
#define HOPE_NS (1000 * DKV_NS_PER_MS)    /* instead, if the known addresses have failed */
#define FOUND_MAX (DKV_RACE_ADDRESSES_MAX - 1)

/* What is known of a host. Its places have port 0; one that is all zero is none. */
typedef struct name {
    struct name *next;
    unsigned users; /* threads that refer to it */
    bool is_resolving;
    int64_t asked_ns; /* when the latest lookup began */
    uint64_t lookups; /* that have ended */
    int error;        /* of the last of them */
    uint64_t changes; /* of `found` and `hint` */
    size_t n_found;
    dkv_place found[FOUND_MAX];
    dkv_place hint;
    bool is_hint_wrong;
    dkv_place doubted;
    char host[HOST_MAX];
} name;

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* guards all names */
static pthread_cond_t news;                               /* a lookup has ended, or a hint came */
static name *names;                                       /* the newest first */

static struct {
    char path[PATH_MAX]; /* "": there is none */
    bool is_outdated;
    bool is_busy; /* a thread is writing it */
} file;

/* ---- the list of names ---- */

static void lock(void) {
    pthread_mutex_lock(&mutex);
}

static void unlock(void) {
    pthread_mutex_unlock(&mutex);
}

static void init_news(void) {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&news, &attributes);
    pthread_condattr_destroy(&attributes);
}

/* The child of a fork keeps the answers, but has none of the threads. */
static void in_child(void) {
    for (name *n = names; n; n = n->next) {
        n->users = 0;
        n->is_resolving = false;
    }
    init_news();
    unlock();
}

static void init(void) {
    init_news();
    pthread_atfork(lock, unlock, in_child);
}

static name *find_or_add(const char *host) {
    name **idle = NULL;
    size_t count = 0;
    for (name **at = &names; *at; at = &(*at)->next, count++) {
        if (strcmp((*at)->host, host) == 0) return *at;
        if (!(*at)->users) idle = at;
    }
    if (count >= NAMES_MAX) {
        if (!idle) return NULL;
        name *oldest = *idle;
        *idle = oldest->next;
        free(oldest);
    }
    name *n = calloc(1, sizeof *n);
    if (!n) return NULL;
    snprintf(n->host, sizeof n->host, "%s", host);
    n->next = names;
    names = n;
    return n;
}

/* Takes the mutex, unless it returns NULL. */
static name *lock_name(const char *address) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    char host[HOST_MAX];
    if (!dkv_address_host(address, host, sizeof host)) return NULL;
    pthread_once(&once, init);
    lock();
    name *n = find_or_add(host);
    if (!n) unlock();
    return n;
}

/* ---- places ---- */

static bool is_same(const dkv_place *a, const dkv_place *b) {
    return memcmp(&a->v6, &b->v6, sizeof a->v6) == 0;
}

static bool contains(const dkv_place *places, size_t n, const dkv_place *one) {
    for (size_t i = 0; i < n; i++) {
        if (is_same(&places[i], one)) return true;
    }
    return false;
}

static dkv_place place_of(const struct addrinfo *found) {
    dkv_place place = {.v6 = {0}};
    if (found->ai_addrlen <= sizeof place) memcpy(&place, found->ai_addr, found->ai_addrlen);
    return place;
}

/* False unless `address` is "ip:port". */
static bool read_ip(const char *address, dkv_place *out) {
    char host[HOST_MAX];
    struct addrinfo *found, hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST};
    if (!dkv_address_host(address, host, sizeof host)) return false;
    if (getaddrinfo(host, NULL, &hints, &found)) return false;
    *out = place_of(found);
    freeaddrinfo(found);
    return true;
}

/* ---- the file ---- */

void dkv_names_keep(const char *directory) {
    char line[2 * HOST_MAX], host[HOST_MAX], ip[HOST_MAX];
    lock();
    snprintf(file.path, sizeof file.path, "%s/addresses", directory);
    FILE *from = fopen(file.path, "re");
    while (from && fgets(line, sizeof line, from)) {
        dkv_place place;
        if (sscanf(line, "%255s %255s", host, ip) != 2 || !read_ip(ip, &place)) continue;
        name *n = find_or_add(host);
        if (n && n->n_found < FOUND_MAX) n->found[n->n_found++] = place;
    }
    if (from) fclose(from);
    unlock();
}

/* Returns the owned content of the file, or NULL. */
static char *list_answers(void) {
    char *text = NULL, ip[HOST_MAX];
    size_t len;
    FILE *to = open_memstream(&text, &len);
    if (!to) return NULL;
    for (const name *n = names; n; n = n->next) {
        for (size_t i = 0; i < n->n_found; i++) {
            struct sockaddr_storage place = {0};
            memcpy(&place, &n->found[i], sizeof n->found[i]);
            dkv_address_write(&place, ip, sizeof ip);
            fprintf(to, "%s %s\n", n->host, ip);
        }
    }
    fclose(to);
    return text;
}

static void replace_file(const char *text) {
    char fresh[sizeof file.path + sizeof ".new"];
    snprintf(fresh, sizeof fresh, "%s.new", file.path);
    FILE *to = fopen(fresh, "we");
    if (!to) return;
    bool is_written = fputs(text, to) >= 0;
    if (fclose(to) || !is_written || rename(fresh, file.path)) remove(fresh);
}

/* Releases the mutex while it writes, because the disk may hang. */
static void save(void) {
    while (file.path[0] && file.is_outdated && !file.is_busy) {
        char *text = list_answers();
        file.is_outdated = false;
        file.is_busy = true;
        unlock();
        if (text) replace_file(text);
        free(text);
        lock();
        file.is_busy = false;
    }
}

/* ---- lookups ---- */

static void remember(name *n, const struct addrinfo *found) {
    dkv_place places[FOUND_MAX];
    size_t count = 0;
    for (; found && count < FOUND_MAX; found = found->ai_next, count++) {
        places[count] = place_of(found);
        if (contains(n->found, n->n_found, &places[count])) continue;
        n->changes++;
        file.is_outdated = true;
    }
    memcpy(n->found, places, count * sizeof *places);
    n->n_found = count;
}

static void *resolve(void *user) {
    name *n = user;
    struct addrinfo *found, hints = {.ai_socktype = SOCK_STREAM};
    int error = getaddrinfo(n->host, NULL, &hints, &found);
    lock();
    if (!error) {
        remember(n, found);
        freeaddrinfo(found);
    }
    n->error = error;
    n->lookups++;
    n->is_resolving = false;
    n->users--;
    pthread_cond_broadcast(&news);
    save();
    unlock();
    return NULL;
}

static void look_up(name *n) {
    pthread_t thread;
    if (n->is_resolving) return;
    n->asked_ns = dkv_monotonic_ns();
    n->is_resolving = dkv_thread_start(&thread, resolve, n);
    if (n->is_resolving) {
        pthread_detach(thread);
        n->users++;
    } else {
        n->error = EAI_AGAIN;
        n->lookups++;
    }
}

/* ---- connecting ---- */

typedef struct dial {
    name *name;
    uint64_t lookups; /* of the name, before this dial's lookup */
    uint64_t changes; /* of the name, when it chose its places */
    uint16_t port;    /* in network order */
    dkv_place places[DKV_RACE_ADDRESSES_MAX];
    size_t n;
} dial;

static bool is_answered(const dial *d) {
    return d->name->lookups != d->lookups;
}

static bool is_denied(const dial *d) {
    return is_answered(d) && (d->name->error == EAI_NONAME || d->name->error == EAI_NODATA);
}

/* Waits until the lookup has ended or is so old, or until there are new addresses. */
static void await_news(const dial *d, int64_t age_ns) {
    const int64_t second_ns = 1000 * DKV_NS_PER_MS, until_ns = d->name->asked_ns + age_ns;
    struct timespec until = {until_ns / second_ns, until_ns % second_ns};
    while (!is_answered(d) && d->changes == d->name->changes) {
        if (pthread_cond_timedwait(&news, &mutex, &until)) return;
    }
}

static void add_place(dial *d, dkv_place place) {
    place.v6.sin6_port = d->port; /* IPv4 has it at the same offset */
    if (!contains(d->places, d->n, &place)) d->places[d->n++] = place;
}

/* Returns false if there are none. */
static bool choose_places(dial *d) {
    const name *n = d->name;
    size_t n_found = is_denied(d) ? 0 : n->n_found;
    d->changes = n->changes;
    d->n = 0;
    for (size_t i = 0; i < n_found; i++) {
        if (!is_same(&n->found[i], &n->doubted)) add_place(d, n->found[i]);
    }
    if (n->hint.any.sa_family && !n->is_hint_wrong) add_place(d, n->hint);
    if (contains(n->found, n_found, &n->doubted)) add_place(d, n->doubted);
    return d->n;
}

static bool is_outdated(const void *user) {
    const dial *d = user;
    lock();
    bool has_changed = d->changes != d->name->changes;
    unlock();
    return has_changed;
}

static int race(const dial *d, int64_t deadline_ns, dkv_place *peer, const char **failure) {
    int fd = dkv_race_connect(d->places, d->n, deadline_ns, d->name ? is_outdated : NULL, d, peer);
    if (fd < 0) *failure = dkv_race_sentence(errno);
    return fd;
}

/* The mutex is held, except during waits. */
static int connect_to_name(dial *d, int64_t timeout_ns, dkv_place *peer, const char **failure) {
    d->lookups = d->name->lookups;
    d->changes = d->name->changes;
    look_up(d->name);
    await_news(d, PATIENCE_NS);
    while (!choose_places(d) && !is_answered(d)) pthread_cond_wait(&news, &mutex);
    int64_t deadline_ns = dkv_monotonic_ns() + timeout_ns;
    while (choose_places(d)) {
        unlock();
        int fd = race(d, deadline_ns, peer, failure);
        lock();
        if (fd >= 0) return fd;
        await_news(d, HOPE_NS);
        if (d->changes == d->name->changes || dkv_monotonic_ns() >= deadline_ns) break;
    }
    if (!d->name->n_found) *failure = DKV_RPC_NO_RESOLVER;
    if (is_denied(d)) *failure = DKV_RPC_NO_NAME;
    return -1;
}

int dkv_names_connect(const char *address, uint32_t timeout_ms, dkv_place *peer,
                      const char **failure) {
    const char *colon = strrchr(address, ':');
    int64_t timeout_ns = timeout_ms * DKV_NS_PER_MS;
    dial d = {.port = colon ? htons((uint16_t)strtoul(colon + 1, NULL, 10)) : 0};
    dkv_place ip;
    if (read_ip(address, &ip)) {
        add_place(&d, ip);
        return race(&d, dkv_monotonic_ns() + timeout_ns, peer, failure);
    }
    d.name = lock_name(address);
    if (!d.name) {
        *failure = DKV_RPC_NO_RESOLVER;
        return -1;
    }
    d.name->users++;
    int fd = connect_to_name(&d, timeout_ns, peer, failure);
    d.name->users--;
    unlock();
    return fd;
}

/* ---- what a node learns from handshakes ---- */

void dkv_names_hint(const char *address, const char *source) {
    dkv_place place;
    name *n = read_ip(source, &place) ? lock_name(address) : NULL;
    if (!n) return;
    if (!is_same(&n->hint, &place)) {
        n->hint = place;
        n->is_hint_wrong = false;
        n->changes += !contains(n->found, n->n_found, &place);
        pthread_cond_broadcast(&news);
    }
    unlock();
}

void dkv_names_doubt(const char *address, const char *dialled) {
    dkv_place place;
    name *n = read_ip(dialled, &place) ? lock_name(address) : NULL;
    if (!n) return;
    n->doubted = place;
    n->is_hint_wrong |= is_same(&n->hint, &place);
    unlock();
}
