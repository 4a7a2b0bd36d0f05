/* The clients of overload.py: operations arrive at a fixed rate, whether or not earlier ones have
 * ended. It runs until it is killed.
 *
 *   overload_load BOARD TIMEOUT_MS SLOTS put|SET|INCR|add ADDRESS...
 *
 * Each address has a pool of SLOTS slots, and a try needs one of them. For `put`, a pool is one of
 * dkv's clients. Otherwise each slot is a connection, which is opened on demand and closed after a
 * timeout. A try fails if it gets an error, times out, or finds its pool exhausted. `add` is for
 * overload_bullmq.js, whose producers time out by themselves. */
#include <poll.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <unistd.h>

#include "client/client.h"
#include "load_socket.h"

#define TRIES 3
#define TICK_MS 4
#define PAUSE_TICKS 125 /* before a retry */
#define KEYS 1000       /* for each address */
#define VALUE_BYTES 100
#define EVENTS_MAX 4096

typedef struct slot {
    struct pool *pool;
    struct slot *next_free;
    int64_t began_ms; /* 0: it is free */
    unsigned earlier; /* tries of its operation */
    char key[16];
    int fd; /* 0: none */
    bool is_sent;
    dkv_client_op op;
} slot;

typedef struct pool {
    struct sockaddr_in address;
    dkv_client *client;
    slot *slots, *free;
    unsigned n_used; /* slots that have ever had a try */
} pool;

/* The file BOARD. overload.py sets the first two fields; the others count tries. */
static volatile struct {
    int64_t per_second;
    int64_t in_flight; /* further operations begin while there are fewer */
    int64_t arrived;   /* first tries */
    int64_t succeeded;
    int64_t slow; /* of these: they took over half the timeout */
    int64_t failed, unsent;
} * board;

static pool *pools;
static unsigned n_pools, n_slots, n_running;
static const char *command;
static char value[VALUE_BYTES + 1];
static int epoll;
static int64_t timeout_ms, now_ms, tick;
static unsigned retries[PAUSE_TICKS][TRIES]; /* by the tick of the failure, and earlier tries */
static dkv_rand chance = {1};

static void retry_later(unsigned earlier) {
    if (earlier + 1 < TRIES) retries[tick % PAUSE_TICKS][earlier + 1]++;
}

static void end_try(slot *s, const char *error) {
    if (error) {
        if (board->failed++ % 100 == 0) printf("%.*s\n", (int)strcspn(error, "\r"), error);
        retry_later(s->earlier);
    } else {
        board->succeeded++;
        board->slow += now_ms - s->began_ms > timeout_ms / 2;
    }
    s->began_ms = 0;
    s->next_free = s->pool->free;
    s->pool->free = s;
    n_running--;
}

/* ---- dkv's client ---- */

static bool end_put(void *user, dkv_client_op *op) {
    end_try(user, op->err ? op->detail : NULL);
    return false;
}

static void begin_put(slot *s) {
    s->op.request =
        (dkv_request){.op = DKV_OP_PUT, .key = dkv_slice_of(s->key), .value = dkv_slice_of(value)};
    if (dkv_client_start_series(s->pool->client, &s->op, end_put, s)) load_fail("put", "no memory");
}

/* ---- connections ---- */

static void hang_up(slot *s, const char *why) {
    close(s->fd);
    s->fd = 0;
    if (s->began_ms) end_try(s, why);
}

static void send_command(slot *s) {
    char line[2 * VALUE_BYTES];
    bool has_value = strcmp(command, "INCR") != 0;
    int len = snprintf(line, sizeof line, "%s %s %s\r\n", command, s->key, has_value ? value : "");
    s->is_sent = send(s->fd, line, (size_t)len, MSG_NOSIGNAL) == len;
}

static void begin_command(slot *s) {
    if (!s->fd) {
        s->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
        if (connect(s->fd, (struct sockaddr *)&s->pool->address, sizeof s->pool->address) &&
            errno != EINPROGRESS)
            load_fail("connect", strerror(errno));
        struct epoll_event event = {EPOLLIN | EPOLLOUT | EPOLLET, {s}};
        epoll_ctl(epoll, EPOLL_CTL_ADD, s->fd, &event);
    }
    send_command(s);
}

/* Each reply is one short line, which arrives whole. */
static void take_replies(void) {
    static struct epoll_event events[EVENTS_MAX];
    for (int i = 0, n = epoll_wait(epoll, events, EVENTS_MAX, 0); i < n; i++) {
        slot *s = events[i].data.ptr;
        char reply[1024] = "";
        if (!(events[i].events & EPOLLIN)) {
            if (!s->is_sent) send_command(s);
        } else if (recv(s->fd, reply, sizeof reply - 1, 0) <= 0 || !s->began_ms) {
            hang_up(s, "the connection was closed");
        } else {
            end_try(s, reply[0] == '-' ? reply : NULL);
        }
    }
}

static void time_out(pool *p) {
    for (slot *s = p->slots; s < p->slots + p->n_used; s++) {
        if (s->began_ms && now_ms - s->began_ms > timeout_ms) hang_up(s, "timeout");
    }
}

/* ---- arrivals ---- */

static void begin_try(unsigned earlier) {
    pool *p = &pools[dkv_rand_below(&chance, n_pools)];
    if (!p->free && p->n_used == n_slots) {
        board->unsent++;
        retry_later(earlier);
        return;
    }
    slot *s = p->free ? p->free : &p->slots[p->n_used++];
    p->free = s->next_free;
    s->pool = p;
    s->began_ms = now_ms;
    s->earlier = earlier;
    snprintf(s->key, sizeof s->key, "k%u", (unsigned)dkv_rand_below(&chance, n_pools * KEYS));
    n_running++;
    (p->client ? begin_put : begin_command)(s);
}

static void begin_due_tries(void) {
    static int64_t thousandths; /* of an operation */
    unsigned due[TRIES];
    memcpy(due, retries[++tick % PAUSE_TICKS], sizeof due);
    memset(retries[tick % PAUSE_TICKS], 0, sizeof due);
    thousandths += board->per_second * TICK_MS;
    due[0] = (unsigned)(thousandths / 1000);
    thousandths %= 1000;
    board->arrived += due[0];
    for (unsigned earlier = 0; earlier < TRIES; earlier++) {
        for (unsigned i = 0; i < due[earlier]; i++) begin_try(earlier);
    }
}

static void run(void) {
    tick = load_now() / 1000000 / TICK_MS;
    for (unsigned turn = 0;; turn++) {
        now_ms = load_now() / 1000000;
        take_replies();
        for (pool *p = pools; p < pools + n_pools; p++) {
            if (p->client) dkv_client_turn(p->client, true, NULL, NULL);
        }
        if (!pools->client && strcmp(command, "add") != 0) time_out(&pools[turn % n_pools]);
        while (tick < now_ms / TICK_MS) begin_due_tries();
        for (int64_t n = board->in_flight - n_running; n > 0; n--) begin_try(0);
        poll(NULL, 0, TICK_MS);
    }
}

static void open_pool(pool *p, const char *address) {
    char why[DKV_DETAIL_MAX];
    dkv_client_options options = {
        .seeds = address, .timeout_ms = (uint32_t)timeout_ms, .number = (uint64_t)(p - pools) + 1};
    p->address = load_address(address);
    p->slots = calloc(n_slots, sizeof *p->slots);
    if (!p->slots) load_fail("SLOTS", "no memory");
    if (strcmp(command, "put") == 0 && dkv_client_new(&options, &p->client, why))
        load_fail(address, why);
}

int main(int argc, char **argv) {
    if (argc < 6) load_fail(argv[0], "BOARD TIMEOUT_MS SLOTS put|SET|INCR|add ADDRESS...");
    board = mmap(NULL, sizeof *board, PROT_READ | PROT_WRITE, MAP_SHARED, open(argv[1], O_RDWR), 0);
    timeout_ms = strtol(argv[2], NULL, 10);
    n_slots = (unsigned)strtoul(argv[3], NULL, 10);
    command = argv[4];
    n_pools = (unsigned)argc - 5;
    pools = calloc(n_pools, sizeof *pools);
    epoll = epoll_create1(0);
    if (board == MAP_FAILED || !pools || epoll < 0) load_fail(argv[1], strerror(errno));
    memset(value, 'x', VALUE_BYTES);
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (unsigned i = 0; i < n_pools; i++) open_pool(&pools[i], argv[5 + i]);
    run();
}
