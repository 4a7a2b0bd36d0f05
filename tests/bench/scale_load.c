/* The Redis clients of scale.py. Unlike tcp_load, it gives each server its own keys, as Redis
 * Cluster requires, and runs until it gets SIGTERM.
 *
 *   scale_load COUNTS DEPTH COMMAND TAIL < PLAN
 *
 * Each line of the plan has an address, a number of connections, a number of ids, and these ids. A
 * connection sends COMMAND DEPTH times and then TAIL, which may be empty, and waits for all
 * replies. In COMMAND, ID_MARK becomes a random id, and SERIAL_MARK a new number. The file COUNTS
 * always has the numbers of commands that have succeeded and failed. A nil counts as a failure. */
#include <signal.h>
#include <sys/epoll.h>
#include <sys/mman.h>

#include "load_socket.h"

#define ID_MARK "@@@@@@"
#define SERIAL_MARK "########"
#define CLIENTS_MAX 16384u
#define EVENTS_MAX 256

typedef struct client {
    load_socket socket;
    const unsigned *ids;
    unsigned n_ids;
    unsigned due; /* replies */
    dkv_buf in;
} client;

static volatile sig_atomic_t stops;
static volatile struct { int64_t succeeded, failed; } * counts;
static const char *command, *tail;
static unsigned depth, n_tails;
static dkv_rand chance = {1};
static client *unstarted[CLIENTS_MAX];
static unsigned n_unstarted;

static void stop(int signal_number) {
    stops = signal_number;
}

static void replace(char *text, const char *mark, unsigned number) {
    for (char *at = text; (at = strstr(at, mark));) {
        unsigned rest = number;
        for (size_t i = strlen(mark); i--; rest /= 10) at[i] = (char)('0' + rest % 10);
    }
}

static void ask(client *c) {
    static char out[65536];
    static unsigned serial;
    size_t len = depth * strlen(command) + strlen(tail);
    if (len >= sizeof out) load_fail("DEPTH", "too large");
    char *end = out;
    for (unsigned i = 0; i < depth; i++) {
        char *text = end;
        end = stpcpy(end, command);
        replace(text, ID_MARK, c->ids[dkv_rand_below(&chance, c->n_ids)]);
        replace(text, SERIAL_MARK, serial++);
    }
    stpcpy(end, tail);
    c->due = depth + n_tails;
    if (load_send(&c->socket, (uint8_t *)out, len) != len) load_fail("send", "the socket is full");
}

/* The length of the first reply, or 0 if it is not complete. */
static size_t reply_len(const char *text, size_t len) {
    const char *newline = memchr(text, '\n', len);
    if (!newline) return 0;
    size_t total = (size_t)(newline - text) + 1;
    if (text[0] == '$' && text[1] != '-') total += strtoul(text + 1, NULL, 10) + 2;
    return total <= len ? total : 0;
}

static void take_replies(client *c) {
    load_receive(&c->socket, &c->in);
    const char *text = (const char *)c->in.data;
    for (size_t len; (len = reply_len(text, c->in.len)); c->due--) {
        if (text[0] == '-' || text[1] == '-') {
            if (!counts->failed++) fprintf(stderr, "%.*s", (int)len, text);
        } else if (c->due > n_tails) {
            counts->succeeded++;
        }
        text += len;
        c->in.len -= len;
    }
    memmove(c->in.data, text, c->in.len);
}

static void connect_all(int epoll) {
    char address[64];
    for (unsigned n, n_ids; scanf("%63s %u %u", address, &n, &n_ids) == 3;) {
        unsigned *ids = calloc(n_ids, sizeof *ids);
        client *clients = calloc(n, sizeof *clients);
        if (!ids || !clients || n > CLIENTS_MAX - n_unstarted) load_fail("PLAN", "too large");
        for (unsigned i = 0; i < n_ids; i++) {
            if (scanf("%u", &ids[i]) != 1) load_fail("PLAN", "an id is missing");
        }
        for (client *c = clients; c < clients + n; c++) {
            *c = (client){.socket = load_connect(address), .ids = ids, .n_ids = n_ids};
            epoll_ctl(epoll, EPOLL_CTL_ADD, c->socket.fd, &(struct epoll_event){EPOLLIN, {c}});
            unstarted[n_unstarted++] = c;
        }
    }
}

/* Returns false if all clients have started. */
static bool start_another(void) {
    if (!n_unstarted) return false;
    client **chosen = &unstarted[dkv_rand_below(&chance, n_unstarted)];
    ask(*chosen);
    *chosen = unstarted[--n_unstarted];
    return true;
}

/* Each reply starts another client, so the load does not begin with a burst. */
static void run(int epoll) {
    for (unsigned active = start_another(); active;) {
        struct epoll_event events[EVENTS_MAX];
        int n = epoll_wait(epoll, events, EVENTS_MAX, -1);
        for (int i = 0; i < n; i++) {
            client *c = events[i].data.ptr;
            take_replies(c);
            if (c->due) continue;
            if (stops) {
                active--;
            } else {
                ask(c);
                active += start_another();
            }
        }
    }
}

int main(int argc, char **argv) {
    if (argc != 5) load_fail(argv[0], "COUNTS DEPTH COMMAND TAIL < PLAN");
    int fd = open(argv[1], O_RDWR), epoll = epoll_create1(0);
    counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (counts == MAP_FAILED || epoll < 0) load_fail(argv[1], strerror(errno));
    depth = (unsigned)strtoul(argv[2], NULL, 10);
    command = argv[3];
    tail = argv[4];
    n_tails = *tail != 0;
    signal(SIGTERM, stop);
    connect_all(epoll);
    run(epoll);
    return 0;
}
