/* Load for Redis (RESP protocol) and memcached (text protocol), in one thread with one epoll loop.
 *
 * There are CONNECTIONS lanes. A lane sends a batch of DEPTH operations, waits until all of them
 * are answered, and sends the next batch. With a depth of 1, a lane is a client that waits for each
 * operation. For TLS, see load_socket.h.
 *
 *   redis      The servers are primaries, and the lanes are divided among them. A batch of writes
 *              ends with WAIT 2 0, which a primary answers when both replicas have the writes.
 *              LOAD_WAIT=0 in the environment leaves it out.
 *   memcached  Each lane has a socket to every server. A write goes to all of them, and ends when
 *              all have stored it. A read goes to one server, which depends on the key.
 *
 * The other protocols are those of redis, with other commands. A collection always has ITEMS items
 * with SIZE bytes in all, and each put changes one of them.
 *
 *   hash       HSET of one field
 *   list       LPUSH, and an LTRIM that drops the oldest item
 *   lock       SET NX PX; after its answer, EVALSHA of a script that releases the lock. These
 *              are the steps of redis-py's Lock. No two operations in flight have the same key.
 *   counter    INCR. With one key and one connection, each answer is the one before plus 1.
 *   multi      a MULTI that changes two counters
 *   job        a script that adds a job: it changes three keys of the queue, and a new one
 *   queues     the same for one of QUEUES queues, which depends on the job
 *   undeclared a script that changes eight counters, and declares only one of them */
#include <sys/epoll.h>

#include "base/hash.h"
#include "load_socket.h"

#define ITEMS 10u
#define QUEUES 48u
#define STAMP_LEN 16u /* see item_of */
#define SHA_LEN 40u
#define TOKEN "0123456789abcdef0123456789abcdef"
#define RELEASE                                 \
    "local owner = redis.call('GET', KEYS[1]) " \
    "if owner and owner == ARGV[1] then redis.call('DEL', KEYS[1]) return 1 end return 0"
#define JOB                                                                     \
    "redis.call('incr', KEYS[1]) redis.call('hset', KEYS[2], 'last', KEYS[4]) " \
    "redis.call('lpush', KEYS[3], KEYS[4]) redis.call('ltrim', KEYS[3], 0, 9) " \
    "redis.call('hset', KEYS[4], 'data', ARGV[1]) return 1"
#define UNDECLARED \
    "redis.call('incr', KEYS[1]) for i = 1, 7 do redis.call('incr', KEYS[1] .. i) end return 1"

typedef struct lane lane;

typedef struct conn {
    load_socket socket;
    lane *lane;
    dkv_buf out;
    size_t sent;
    bool is_full; /* the socket's send buffer is full */
    dkv_buf in;
    size_t parsed;
    unsigned n_keys; /* operations of this batch on this connection */
    unsigned n_answered;
    bool awaits_replicas;          /* the answer to WAIT is still missing; it is the last one */
    uint64_t keys[LOAD_DEPTH_MAX]; /* in the order of the answers */
} conn;

struct lane {
    conn conns[LOAD_SERVERS_MAX];
    unsigned n_keys;
    int64_t begun_ns;
    bool resting;
    bool is_releasing; /* the batch is in its second step */
};

typedef struct protocol {
    const char *name;
    bool writes_everywhere;
    bool has_wait;
    void (*put)(dkv_buf *out, dkv_slice key, dkv_slice value);
    void (*get)(dkv_buf *out, dkv_slice key);
    /* Both return the length of the first answer in `in`, or 0 if it is not complete. */
    size_t (*stored)(dkv_slice in);
    size_t (*read)(dkv_slice in, dkv_slice *value);
    /* A second step for each key, after all answers to the first one; or NULL. Its answer is 1. */
    void (*release)(dkv_buf *out, dkv_slice key);
    const char *script; /* for EVALSHA; or NULL */
} protocol;

static load the_load;
static const protocol *spoken;
static bool sends_wait;
static lane *lanes;
static unsigned n_conns; /* of each lane */
static int epoll;
static char key_prefix[32]; /* keeps the keys of each type apart */
static char script_sha[SHA_LEN + 1];

/* ---- text ----------------------------------------------------------------------------------- */

static void append(dkv_buf *out, const void *bytes, size_t len) {
    if (dkv_buf_append(out, (dkv_slice){bytes, len})) load_fail("send", "no memory");
}

static void append_text(dkv_buf *out, const char *text) {
    append(out, text, strlen(text));
}

static void append_slice(dkv_buf *out, dkv_slice slice) {
    append(out, slice.data, slice.len);
}

static void append_number(dkv_buf *out, const char *format, size_t number) {
    char text[64];
    snprintf(text, sizeof text, format, number);
    append_text(out, text);
}

/* Returns the length of the first line including "\n", or 0 if it is not complete. */
static size_t line_len(dkv_slice in) {
    const uint8_t *end = in.len ? memchr(in.data, '\n', in.len) : NULL;
    return end ? (size_t)(end - in.data) + 1 : 0;
}

static void expect(dkv_slice in, const char *text) {
    if (in.len >= strlen(text) && memcmp(in.data, text, strlen(text)) == 0) return;
    fprintf(stderr, "expected %s, got %.*s\n", text, (int)(in.len < 300 ? in.len : 300),
            (const char *)in.data);
    exit(1);
}

static size_t expect_line(dkv_slice in, const char *text) {
    size_t len = line_len(in);
    if (len) expect(in, text);
    return len;
}

/* Takes a value of `len` bytes that follows a line of `line` bytes and is followed by `end`.
 * Returns the length of all three, or 0 if they are not complete. */
static size_t take_value(dkv_slice in, size_t line, size_t len, const char *end, dkv_slice *value) {
    size_t total = line + len + strlen(end);
    if (in.len < total) return 0;
    expect((dkv_slice){in.data + line + len, strlen(end)}, end);
    *value = (dkv_slice){in.data + line, len};
    return total;
}

/* ---- protocols ------------------------------------------------------------------------------ */

static void redis_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    bool creates = the_load.kind == LOAD_CREATE;
    append_text(out, creates ? "*4" : "*3");
    append_number(out, "\r\n$3\r\nSET\r\n$%zu\r\n", key.len);
    append_slice(out, key);
    append_number(out, "\r\n$%zu\r\n", value.len);
    append_slice(out, value);
    append_text(out, creates ? "\r\n$2\r\nNX\r\n" : "\r\n");
}

static void redis_get(dkv_buf *out, dkv_slice key) {
    append_number(out, "*2\r\n$3\r\nGET\r\n$%zu\r\n", key.len);
    append_slice(out, key);
    append_text(out, "\r\n");
}

static size_t redis_stored(dkv_slice in) {
    static const char exists[] = "$-1\r\n";
    bool is_refused = the_load.kind == LOAD_CREATE && in.len && *in.data == *exists;
    return expect_line(in, is_refused ? exists : "+OK\r\n");
}

static size_t redis_read(dkv_slice in, dkv_slice *value) {
    size_t line = expect_line(in, "$");
    if (!line) return 0;
    return take_value(in, line, strtoul((const char *)in.data + 1, NULL, 10), "\r\n", value);
}

static void memcached_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    append_text(out, "set ");
    append_slice(out, key);
    append_number(out, " 0 0 %zu\r\n", value.len);
    append_slice(out, value);
    append_text(out, "\r\n");
}

static void memcached_get(dkv_buf *out, dkv_slice key) {
    append_text(out, "get ");
    append_slice(out, key);
    append_text(out, "\r\n");
}

static size_t memcached_stored(dkv_slice in) {
    return expect_line(in, "STORED\r\n");
}

static size_t memcached_read(dkv_slice in, dkv_slice *value) {
    const size_t before_len = strlen("VALUE ") + DKV_BENCH_KEY_LEN + strlen(" 0 ");
    size_t line = expect_line(in, "VALUE ");
    if (line <= before_len) return 0;
    size_t len = strtoul((const char *)in.data + before_len, NULL, 10);
    return take_value(in, line, len, "\r\nEND\r\n", value);
}

/* ---- other commands of Redis ---------------------------------------------------------------- */

static void append_bulk(dkv_buf *out, dkv_slice word) {
    append_number(out, "$%zu\r\n", word.len);
    append_slice(out, word);
    append_text(out, "\r\n");
}

static void append_word(dkv_buf *out, const char *word) {
    append_bulk(out, (dkv_slice){(const uint8_t *)word, strlen(word)});
}

static void append_field(dkv_buf *out, unsigned number) {
    append_word(out, (char[]){'f', (char)('0' + number), 0});
}

static void append_key(dkv_buf *out, dkv_slice key) {
    append_number(out, "$%zu\r\n", strlen(key_prefix) + key.len);
    append_text(out, key_prefix);
    append_slice(out, key);
    append_text(out, "\r\n");
}

/* Begins a command that has `n_more` words after its key. */
static void begin_command(dkv_buf *out, const char *name, dkv_slice key, size_t n_more) {
    append_number(out, "*%zu\r\n", 2 + n_more);
    append_word(out, name);
    append_key(out, key);
}

/* Begins an EVALSHA with up to nine keys. */
static void begin_script(dkv_buf *out, unsigned n_keys, unsigned n_arguments) {
    append_number(out, "*%zu\r\n", 3 + n_keys + n_arguments);
    append_word(out, "EVALSHA");
    append_word(out, script_sha);
    append_word(out, (char[]){(char)('0' + n_keys), 0});
}

static unsigned items_per_put(void) {
    return the_load.kind == LOAD_FILL ? ITEMS : 1;
}

/* Chooses the item number `i` of a command. */
static unsigned choose_item(unsigned i) {
    return the_load.kind == LOAD_FILL ? i : (unsigned)dkv_rand_below(&the_load.rand, ITEMS);
}

/* Returns a number above all earlier ones, also those of earlier runs, so that every put changes
 * its collection. */
static uint64_t next_stamp(void) {
    static uint64_t stamp;
    if (!stamp) stamp = (uint64_t)load_now() / 100;
    return ++stamp;
}

/* Returns an item: the key, which begins `value`, then `stamp`, then the filler. */
static dkv_slice item_of(dkv_slice value, uint64_t stamp) {
    if (value.len / ITEMS < DKV_BENCH_KEY_LEN + STAMP_LEN) load_fail("SIZE", "too small");
    for (unsigned i = 0; i < STAMP_LEN; i++) {
        the_load.value[DKV_BENCH_KEY_LEN + i] = (uint8_t)('a' + ((stamp >> 4 * i) & 15));
    }
    return (dkv_slice){value.data, value.len / ITEMS};
}

static void hash_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    begin_command(out, "HSET", key, 2 * (size_t)items_per_put());
    for (unsigned i = 0; i < items_per_put(); i++) {
        append_field(out, choose_item(i));
        append_bulk(out, item_of(value, next_stamp()));
    }
}

/* HSET answers with the number of new items. */
static size_t item_stored(dkv_slice in) {
    return expect_line(in, the_load.kind == LOAD_FILL ? ":" : ":0\r\n");
}

static void list_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    begin_command(out, "LPUSH", key, items_per_put());
    for (unsigned i = 0; i < items_per_put(); i++) append_bulk(out, item_of(value, next_stamp()));
    begin_command(out, "LTRIM", key, 2);
    append_word(out, "0");
    append_word(out, "9");
    _Static_assert(ITEMS == 10, "LTRIM keeps ITEMS items, and LPUSH finds one more");
}

static size_t list_stored(dkv_slice in) {
    size_t first = expect_line(in, the_load.kind == LOAD_FILL ? ":" : ":11\r\n");
    if (!first) return 0;
    size_t second = expect_line((dkv_slice){in.data + first, in.len - first}, "+OK\r\n");
    return second ? first + second : 0;
}

static void lock_acquire(dkv_buf *out, dkv_slice key, dkv_slice value) {
    (void)value;
    begin_command(out, "SET", key, 4);
    append_word(out, TOKEN);
    append_text(out, "$2\r\nNX\r\n$2\r\nPX\r\n$5\r\n30000\r\n");
}

static void lock_release(dkv_buf *out, dkv_slice key) {
    begin_script(out, 1, 1);
    append_key(out, key);
    append_word(out, TOKEN);
}

static void counter_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    (void)value;
    begin_command(out, "INCR", key, 0);
}

static size_t counter_stored(dkv_slice in) {
    static uint64_t last;
    size_t len = expect_line(in, ":");
    if (len && the_load.keys == 1 && the_load.connections == 1 &&
        strtoull((const char *)in.data + 1, NULL, 10) != ++last) {
        load_fail("INCR", "a wrong count");
    }
    return len;
}

static void multi_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    (void)value;
    append_text(out, "*1\r\n$5\r\nMULTI\r\n");
    begin_command(out, "INCR", key, 0);
    begin_command(out, "INCR", dkv_slice_of("total"), 0);
    append_text(out, "*1\r\n$4\r\nEXEC\r\n");
}

static size_t multi_stored(dkv_slice in) {
    static const char *const lines[] = {"+OK", "+QUEUED", "+QUEUED", "*2", ":", ":"};
    size_t total = 0;
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        size_t len = expect_line((dkv_slice){in.data + total, in.len - total}, lines[i]);
        if (!len) return 0;
        total += len;
    }
    return total;
}

static void add_job(dkv_buf *out, unsigned queue, dkv_slice key, dkv_slice value) {
    static const char *const parts[] = {"id", "meta", "wait"};
    begin_script(out, 4, 1);
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++) {
        char name[32];
        snprintf(name, sizeof name, "%u:%s", queue, parts[i]);
        append_key(out, dkv_slice_of(name));
    }
    append_key(out, key);
    append_bulk(out, value);
}

static void job_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    add_job(out, 0, key, value);
}

static void queues_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    add_job(out, (unsigned)(dkv_checksum(key, 0) % QUEUES), key, value);
}

static void undeclared_put(dkv_buf *out, dkv_slice key, dkv_slice value) {
    (void)value;
    begin_script(out, 1, 0);
    append_key(out, key);
}

static size_t script_stored(dkv_slice in) {
    return expect_line(in, ":1\r\n");
}

static const protocol protocols[] = {
    {"redis", false, true, redis_put, redis_get, redis_stored, redis_read, NULL, NULL},
    {"memcached", true, false, memcached_put, memcached_get, memcached_stored, memcached_read, NULL,
     NULL},
    {"hash", false, true, hash_put, NULL, item_stored, NULL, NULL, NULL},
    {"list", false, true, list_put, NULL, list_stored, NULL, NULL, NULL},
    {"lock", false, true, lock_acquire, NULL, redis_stored, NULL, lock_release, RELEASE},
    {"counter", false, true, counter_put, NULL, counter_stored, NULL, NULL, NULL},
    {"multi", false, true, multi_put, NULL, multi_stored, NULL, NULL, NULL},
    {"job", false, true, job_put, NULL, script_stored, NULL, NULL, JOB},
    {"queues", false, true, queues_put, NULL, script_stored, NULL, NULL, JOB},
    {"undeclared", false, true, undeclared_put, NULL, script_stored, NULL, NULL, UNDECLARED},
};

/* ---- batches -------------------------------------------------------------------------------- */

static void add(conn *c, uint64_t index) {
    uint8_t bytes[DKV_BENCH_KEY_LEN];
    dkv_slice key = {bytes, sizeof bytes};
    dkv_bench_key(index, bytes);
    if (load_reads(&the_load)) {
        spoken->get(&c->out, key);
    } else {
        spoken->put(&c->out, key, load_value(&the_load, index));
    }
    c->keys[c->n_keys++] = index;
}

static void set_full(conn *c, bool is_full) {
    if (c->is_full == is_full) return;
    c->is_full = is_full;
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};
    if (is_full) event.events |= EPOLLOUT;
    if (epoll_ctl(epoll, EPOLL_CTL_MOD, c->socket.fd, &event)) load_fail("epoll", strerror(errno));
}

static void send_out(conn *c) {
    while (c->sent < c->out.len) {
        size_t n = load_send(&c->socket, c->out.data + c->sent, c->out.len - c->sent);
        if (!n) {
            set_full(c, true);
            return;
        }
        c->sent += n;
    }
    c->out.len = 0;
    c->sent = 0;
    set_full(c, false);
}

static void send_batch(lane *l) {
    if (sends_wait) {
        append_text(&l->conns[0].out, "*3\r\n$4\r\nWAIT\r\n$1\r\n2\r\n$1\r\n0\r\n");
        l->conns[0].awaits_replicas = true;
    }
    for (unsigned i = 0; i < n_conns; i++) send_out(&l->conns[i]);
}

/* Returns a key near `index` that only the lane's next operation can have. */
static uint64_t own_key(const lane *l, uint64_t index) {
    uint64_t in_flight = (uint64_t)the_load.connections * the_load.depth;
    return index - index % in_flight + (uint64_t)(l - lanes) * the_load.depth + l->n_keys;
}

static void begin_batch(lane *l) {
    uint64_t index;
    l->n_keys = 0;
    l->is_releasing = false;
    for (unsigned i = 0; i < n_conns; i++) {
        l->conns[i].n_keys = 0;
        l->conns[i].n_answered = 0;
    }
    while (l->n_keys < the_load.depth && load_next(&the_load, &index)) {
        if (spoken->release) index = own_key(l, index);
        bool everywhere = spoken->writes_everywhere && !load_reads(&the_load);
        if (everywhere) {
            for (unsigned i = 0; i < n_conns; i++) add(&l->conns[i], index);
        } else {
            add(&l->conns[index % n_conns], index);
        }
        l->n_keys++;
    }
    l->resting = l->n_keys == 0;
    if (l->resting) return;
    l->begun_ns = load_now();
    send_batch(l);
}

static void release_batch(lane *l) {
    conn *c = &l->conns[0];
    l->is_releasing = true;
    c->n_answered = 0;
    for (unsigned i = 0; i < c->n_keys; i++) {
        uint8_t key[DKV_BENCH_KEY_LEN];
        dkv_bench_key(c->keys[i], key);
        spoken->release(&c->out, (dkv_slice){key, sizeof key});
    }
    send_batch(l);
}

static bool is_over(const lane *l) {
    for (unsigned i = 0; i < n_conns; i++) {
        const conn *c = &l->conns[i];
        if (c->n_answered < c->n_keys || c->awaits_replicas) return false;
    }
    return true;
}

/* Takes one answer; returns false if it is not complete. */
static bool take_answer(conn *c) {
    dkv_slice in = {c->in.data + c->parsed, c->in.len - c->parsed};
    dkv_slice value;
    size_t len;
    if (c->n_answered == c->n_keys) {
        if (!c->awaits_replicas) return false;
        len = expect_line(in, ":2\r\n");
        c->awaits_replicas = len == 0;
    } else if (the_load.kind == LOAD_MISS) {
        len = expect_line(in, spoken->get == redis_get ? "$-1\r\n" : "END\r\n");
        c->n_answered += len > 0;
    } else if (the_load.kind == LOAD_GET) {
        len = spoken->read(in, &value);
        if (len) load_check(&the_load, c->keys[c->n_answered++], value);
    } else {
        len = c->lane->is_releasing ? expect_line(in, ":1\r\n") : spoken->stored(in);
        c->n_answered += len > 0;
    }
    c->parsed += len;
    return len > 0;
}

static void on_readable(conn *c) {
    load_receive(&c->socket, &c->in);
    while (take_answer(c)) {
    }
    if (c->parsed == c->in.len) c->in.len = c->parsed = 0;
    lane *l = c->lane;
    if (l->resting || !is_over(l)) return;
    if (spoken->release && !l->is_releasing) {
        release_batch(l);
        return;
    }
    for (unsigned i = 0; i < l->n_keys; i++) load_ended(&the_load, l->begun_ns);
    begin_batch(l);
}

/* ---- main ----------------------------------------------------------------------------------- */

static void connect_to(conn *c, lane *l, const char *server) {
    c->lane = l;
    c->socket = load_connect(server);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};
    if (epoll_ctl(epoll, EPOLL_CTL_ADD, c->socket.fd, &event)) load_fail("epoll", strerror(errno));
}

/* Sends SCRIPT LOAD, and waits for the name of the script. */
static void load_script(conn *c) {
    append_text(&c->out, "*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n");
    append_word(&c->out, spoken->script);
    send_out(c);
    while (c->in.len < strlen("$40\r\n\r\n") + SHA_LEN) {
        struct epoll_event event;
        if (epoll_wait(epoll, &event, 1, 10000) != 1) load_fail("SCRIPT LOAD", "no answer");
        load_receive(&c->socket, &c->in);
    }
    expect(dkv_buf_slice(&c->in), "$40\r\n");
    memcpy(script_sha, c->in.data + strlen("$40\r\n"), SHA_LEN);
    c->in.len = 0;
}

/* A run ends while it holds locks, so each run has its own locks, counters and jobs. */
static void choose_key_prefix(void) {
    bool is_per_run = spoken->script || spoken->put == counter_put;
    snprintf(key_prefix, sizeof key_prefix, "%s%" PRIx64 ":", spoken->name,
             is_per_run ? next_stamp() : 0);
}

static void run(void) {
    struct epoll_event events[256];
    for (unsigned i = 0; i < the_load.connections; i++) begin_batch(&lanes[i]);
    while (the_load.phase != LOAD_OVER) {
        int n = epoll_wait(epoll, events, 256, 100);
        for (int i = 0; i < n; i++) {
            conn *c = events[i].data.ptr;
            if (events[i].events & EPOLLOUT) send_out(c);
            if (events[i].events & ~(uint32_t)EPOLLOUT) on_readable(c);
        }
        load_tick(&the_load);
    }
}

int main(int argc, char **argv) {
    load_parse(&the_load, argc, argv);
    for (size_t i = 0; i < sizeof protocols / sizeof *protocols; i++) {
        if (strcmp(protocols[i].name, the_load.protocol) == 0) spoken = &protocols[i];
    }
    if (!spoken) load_fail(the_load.protocol, "unknown protocol");
    if (load_reads(&the_load) && !spoken->get) load_fail(spoken->name, "has no get");
    if (the_load.kind == LOAD_TRANSFER) load_fail(spoken->name, "has no transfer");
    n_conns = spoken->writes_everywhere ? the_load.n_servers : 1;
    const char *wait = getenv("LOAD_WAIT");
    sends_wait = spoken->has_wait && !load_reads(&the_load) && !(wait && strcmp(wait, "0") == 0);
    choose_key_prefix();
    lanes = calloc(the_load.connections, sizeof *lanes);
    epoll = epoll_create1(0);
    if (!lanes || epoll < 0) load_fail(argv[0], "no memory");
    for (unsigned i = 0; i < the_load.connections; i++) {
        for (unsigned j = 0; j < n_conns; j++) {
            unsigned server = spoken->writes_everywhere ? j : i % the_load.n_servers;
            connect_to(&lanes[i].conns[j], &lanes[i], the_load.servers[server]);
        }
    }
    for (unsigned i = 0; spoken->script && i < the_load.connections && i < the_load.n_servers; i++)
        load_script(&lanes[i].conns[0]);
    run();
    return 0; /* the kernel closes the sockets and frees the memory */
}
