/* Load for etcd: uses its v3 API through the same gRPC library as dkv, with one unary call for each
 * operation and DEPTH calls in flight on each connection. All calls go to the first server, which
 * should be the leader.
 *
 *   etcd               linearizable reads: the leader first asks the others if it is still leader
 *   etcd-serializable  serializable reads: the server answers alone
 *
 * A transfer needs two calls: a transaction that reads both keys, and one that writes both if their
 * revisions are still the same. Otherwise it begins again.
 *
 * Fields of etcd's protocol (rpc.proto, kv.proto) that this program uses:
 *   PutRequest      1 key, 2 value
 *   TxnRequest      1 compare (Compare), 2 success (RequestOp)
 *   TxnResponse     2 succeeded, 3 responses (ResponseOp)
 *   Compare         2 target, 3 key, 4 version, 6 mod_revision; without field 1 it means "equal"
 *   RequestOp       1 request_range (RangeRequest), 2 request_put (PutRequest)
 *   ResponseOp      1 response_range (RangeResponse)
 *   RangeRequest    1 key, 7 serializable
 *   RangeResponse   2 kvs (KeyValue)
 *   KeyValue        3 mod_revision, 5 value */
#include <unistd.h>

#include "load.h"
#include "rpc/rpc.h"

#define LENGTH_DELIMITED 2u
#define TARGET_MOD 2u /* a Compare looks at mod_revision */
#define TXN "/etcdserverpb.KV/Txn"
#define TIMEOUT_MS 20000u

typedef struct call {
    dkv_rpc_channel *channel;
    uint64_t index;
    uint64_t other; /* the second key of a transfer */
    int64_t begun_ns;
    bool resting;
} call;

static load the_load;
static dkv_buf scratch, compare, wrapped, txn;

/* ---- protobuf ------------------------------------------------------------------------------- */

static void put_varint(dkv_buf *out, uint64_t number) {
    uint8_t bytes[10];
    size_t n = 0;
    do {
        bytes[n++] = (uint8_t)(number & 0x7f) | (number > 0x7f ? 0x80 : 0);
        number >>= 7;
    } while (number);
    if (dkv_buf_append(out, (dkv_slice){bytes, n})) load_fail("etcd", "no memory");
}

static void put_bytes(dkv_buf *out, unsigned field, dkv_slice bytes) {
    put_varint(out, field << 3 | LENGTH_DELIMITED);
    put_varint(out, bytes.len);
    if (dkv_buf_append(out, bytes)) load_fail("etcd", "no memory");
}

static bool get_varint(dkv_slice *in, uint64_t *number) {
    *number = 0;
    for (unsigned shift = 0; in->len > 0 && shift < 64; shift += 7) {
        uint8_t byte = *in->data++;
        in->len--;
        *number |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) return true;
    }
    return false;
}

/* Skips to the next field `wanted` in a message that consists of varints and byte fields only.
 * Takes it, and returns its number or its length; 0 if there is none. */
static uint64_t take_field(dkv_slice *in, unsigned wanted, dkv_slice *bytes) {
    uint64_t tag, number;
    while (get_varint(in, &tag) && get_varint(in, &number)) {
        if ((tag & 7) == LENGTH_DELIMITED) {
            if (number > in->len) return 0;
            *bytes = (dkv_slice){in->data, number};
            in->data += number;
            in->len -= number;
        }
        if (tag >> 3 == wanted) return number;
    }
    return 0;
}

/* The KeyValue in a RangeResponse. */
static dkv_slice found_in(dkv_slice response) {
    dkv_slice pair;
    if (!take_field(&response, 2, &pair)) load_fail("etcd", "a key was not found");
    return pair;
}

static void check_value(uint64_t index, dkv_slice pair) {
    dkv_slice value = {0};
    take_field(&pair, 5, &value);
    load_check(&the_load, index, value);
}

static void put_key(dkv_buf *out, unsigned field, uint64_t index) {
    uint8_t key[DKV_BENCH_KEY_LEN];
    dkv_bench_key(index, key);
    put_bytes(out, field, (dkv_slice){key, sizeof key});
}

/* Adds the request in `scratch` to `txn`, as this field of a RequestOp. */
static void add_operation(unsigned field) {
    wrapped.len = 0;
    put_bytes(&wrapped, field, dkv_buf_slice(&scratch));
    put_bytes(&txn, 2, dkv_buf_slice(&wrapped));
}

/* ---- calls ---------------------------------------------------------------------------------- */

static void start(call *c);

static void send_call(call *c, const char *method, const dkv_buf *message,
                      dkv_rpc_unary_done done) {
    if (dkv_rpc_unary(c->channel, method, dkv_buf_slice(message), TIMEOUT_MS, done, c)) {
        load_fail("etcd", "cannot start a call");
    }
}

static void on_done(void *user, int err, const char *detail, dkv_slice bytes) {
    call *c = user;
    dkv_slice pair;
    if (err) load_fail("etcd", detail);
    if (the_load.kind == LOAD_GET) check_value(c->index, found_in(bytes));
    if (the_load.kind == LOAD_MISS && take_field(&bytes, 2, &pair)) load_fail("etcd", "no miss");
    load_ended(&the_load, c->begun_ns);
    start(c);
}

/* Puts a transaction around the PutRequest in `scratch`: it changes something only if the key has
 * version 0, which means that it does not exist. */
static void create(call *c) {
    compare.len = txn.len = 0;
    put_key(&compare, 3, c->index);
    put_varint(&compare, 4 << 3);
    put_varint(&compare, 0);
    put_bytes(&txn, 1, dkv_buf_slice(&compare));
    add_operation(2);
    send_call(c, TXN, &txn, on_done);
}

static void read_both(call *c);

static void on_written(void *user, int err, const char *detail, dkv_slice bytes) {
    dkv_slice skipped;
    if (!err && !take_field(&bytes, 2, &skipped)) {
        read_both(user);
    } else {
        on_done(user, err, detail, bytes);
    }
}

static void on_read(void *user, int err, const char *detail, dkv_slice bytes) {
    call *c = user;
    if (err) load_fail("etcd", detail);
    txn.len = 0;
    for (unsigned i = 0; i < 2; i++) {
        uint64_t index = i ? c->other : c->index;
        dkv_slice operation = {0}, response = {0}, skipped;
        take_field(&bytes, 3, &operation);
        take_field(&operation, 1, &response);
        dkv_slice pair = found_in(response);
        check_value(index, pair);
        compare.len = scratch.len = 0;
        put_varint(&compare, 2 << 3);
        put_varint(&compare, TARGET_MOD);
        put_key(&compare, 3, index);
        put_varint(&compare, 6 << 3);
        put_varint(&compare, take_field(&pair, 3, &skipped));
        put_bytes(&txn, 1, dkv_buf_slice(&compare));
        put_key(&scratch, 1, index);
        put_bytes(&scratch, 2, load_value(&the_load, index));
        add_operation(2);
    }
    send_call(c, TXN, &txn, on_written);
}

static void read_both(call *c) {
    txn.len = 0;
    for (unsigned i = 0; i < 2; i++) {
        scratch.len = 0;
        put_key(&scratch, 1, i ? c->other : c->index);
        add_operation(1);
    }
    send_call(c, TXN, &txn, on_read);
}

static void start(call *c) {
    c->resting = !load_next(&the_load, &c->index);
    if (c->resting) return;
    c->begun_ns = load_now();
    if (the_load.kind == LOAD_TRANSFER) {
        uint64_t distance = 1 + dkv_rand_below(&the_load.rand, the_load.keys - 1);
        c->other = (c->index + distance) % the_load.keys;
        read_both(c);
        return;
    }
    scratch.len = 0;
    put_key(&scratch, 1, c->index);
    if (load_reads(&the_load)) {
        if (strcmp(the_load.protocol, "etcd-serializable") == 0) {
            put_varint(&scratch, 7 << 3);
            put_varint(&scratch, 1);
        }
        send_call(c, "/etcdserverpb.KV/Range", &scratch, on_done);
        return;
    }
    put_bytes(&scratch, 2, load_value(&the_load, c->index));
    if (the_load.kind == LOAD_CREATE) {
        create(c);
    } else {
        send_call(c, "/etcdserverpb.KV/Put", &scratch, on_done);
    }
}

int main(int argc, char **argv) {
    dkv_rpc_loop *loop;
    load_parse(&the_load, argc, argv);
    size_t n = (size_t)the_load.connections * the_load.depth;
    call *calls = calloc(n, sizeof *calls);
    if (!calls || dkv_rpc_loop_new(&loop)) load_fail(argv[0], "no memory");
    dkv_rpc_channel *channel = NULL;
    for (size_t i = 0; i < n; i++) {
        if (i % the_load.depth == 0 && dkv_rpc_channel_new(loop, the_load.servers[0], &channel)) {
            load_fail(argv[0], "no memory");
        }
        calls[i].channel = channel;
        start(&calls[i]);
    }
    while (the_load.phase != LOAD_OVER) {
        dkv_rpc_loop_poll(loop, load_now() + 100000000, 256);
        load_tick(&the_load);
    }
    fflush(stdout);
    _exit(0); /* does not wait for calls in flight */
}
