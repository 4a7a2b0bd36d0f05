/* Reads any bytes as a client of dkv's own protocol sends them (rpc/native.h), in pieces. Whatever
 * arrives, the node answers with a welcome and complete frames, or closes the connection. */
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "fuzz.h"
#include "rpc/native.h"
#include "wire/wire.h"

#define OUTPUT_MAX (1u << 20)
#define RUNS_MAX 1000u /* for one piece of the input */

static unsigned n_open; /* streams */
static bool is_slow;    /* each message uses up the time of a run */

/* The input decides when a run is over. With the real clock, failures could not be repeated. */
static void spend_time(dkv_native *native) {
    native->turn_ends_ns = is_slow ? 0 : INT64_MAX;
}

static void answer(void *user, uint64_t id, const dkv_request *request) {
    dkv_rpc_stream *stream = user;
    dkv_buf reply = {0};
    dkv_reply found = {.value = request->key.len <= 64 ? request->key : (dkv_slice){0}};
    FUZZ_CHECK(dkv_wire_put_reply(&reply, id, DKV_OP_GET, &found) == DKV_OK);
    (void)dkv_rpc_stream_send_buf(stream, &reply); /* the stream may be ending */
    dkv_buf_free(&reply);
    if (id == 1) dkv_rpc_stream_pause(stream, true);
}

static void on_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    spend_time(user);
    int err = dkv_wire_each_request(bytes, answer, stream);
    if (err) dkv_rpc_stream_fail(stream, err, "malformed");
    dkv_rpc_stream_flush(stream);
    dkv_rpc_stream_pause(stream, false);
}

static void on_finished(void *user, dkv_rpc_stream *stream) {
    (void)user;
    dkv_rpc_stream_finish(stream);
}

static void on_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    (void)user, (void)stream, (void)err, (void)detail;
    n_open--;
}

static const dkv_rpc_stream_events events = {
    .message = on_message, .closed = on_closed, .finished = on_finished};

static void *on_accept(void *user, dkv_rpc_stream *stream) {
    (void)stream;
    n_open++;
    return user;
}

static void on_call(void *user, dkv_rpc_call *call, dkv_slice request, uint32_t timeout_ms) {
    (void)timeout_ms;
    spend_time(user);
    dkv_rpc_call_reply(call, request.len % 2 ? DKV_ERR_BUSY : DKV_OK, "odd", request);
}

static const dkv_rpc_method *find(dkv_slice path) {
    static const dkv_rpc_method methods[] = {{.path = "/s", .accept = on_accept, .events = &events},
                                             {.path = "/u", .unary = on_call}};
    for (int i = 0; i < 2; i++) {
        if (dkv_slice_eq(path, dkv_slice_of(methods[i].path))) return &methods[i];
    }
    return NULL;
}

static void turn(dkv_native *native) {
    struct epoll_event found[2];
    int n = epoll_wait(native->epoll, found, 2, 0);
    for (int i = 0; i < n; i++) FUZZ_CHECK(dkv_native_note(&found[i]));
    for (unsigned runs = 0; dkv_native_run(native); runs++) FUZZ_CHECK(runs < RUNS_MAX);
    dkv_native_bury(native);
}

/* Reads what the node has sent so far. */
static void drain(int fd, uint8_t *output, size_t *len) {
    ssize_t n;
    while ((n = recv(fd, output + *len, OUTPUT_MAX - *len, MSG_DONTWAIT)) > 0) *len += (size_t)n;
}

static void check_output(const uint8_t *output, size_t len) {
    size_t at = 8;
    if (len == 0) return; /* it has not said hello */
    FUZZ_CHECK(len >= 8 && output[0] == DKV_NATIVE_MAGIC);
    while (at < len) {
        FUZZ_CHECK(at + 4 <= len && output[at + 3] <= 1);
        size_t next = at + 4 + (dkv_le32(output + at) & 0xFFFFFF);
        FUZZ_CHECK(next <= len);
        /* Only the end of a unary call that has succeeded is not the last frame. */
        bool is_end = output[at + 3] == 1, allows_further = output[5] == 1;
        FUZZ_CHECK(!is_end || next == len ||
                   (allows_further && next == at + 8 && dkv_le32(output + at + 4) == 0));
        at = next;
    }
    FUZZ_CHECK(at == len);
}

/* Accepts the client as soon as `in`, of which `step` more bytes arrive at a time, contains a
 * hello. Removes from `in` what has arrived. Returns false if the client is refused. */
static bool accept_client(dkv_native *native, int fd, dkv_slice *in, size_t step) {
    dkv_native_hello hello = {.len = 1};
    size_t len = 0;
    while (len < hello.len) {
        if (len == in->len) return false;
        len = len + step < in->len ? len + step : in->len;
        if (!dkv_native_read_hello((dkv_slice){in->data, len}, &hello)) return false;
    }
    dkv_native_client client = {.socket = {.fd = fd, .in_at = hello.len},
                                .method = find(hello.path),
                                .timeout_ms = hello.timeout_ms};
    if (!client.method) return false;
    FUZZ_CHECK(dkv_buf_append(&client.socket.in, (dkv_slice){in->data, len}) == DKV_OK);
    FUZZ_CHECK(dkv_native_accept(native, &client) == DKV_OK);
    *in = (dkv_slice){in->data + len, in->len - len};
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static uint8_t output[OUTPUT_MAX];
    dkv_slice in = {data, size};
    size_t step = 1 + fuzz_below(&in, 40), len = 0;
    int ends[2];
    dkv_native native = {.epoll = epoll_create1(0), .memory_max = 1u << 20, .user = &native};
    is_slow = step % 2;
    struct epoll_event event = {.events = 0};
    FUZZ_CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
    FUZZ_CHECK(epoll_ctl(native.epoll, EPOLL_CTL_ADD, ends[1], &event) == 0);
    if (!accept_client(&native, ends[1], &in, step)) {
        close(ends[1]);
        in.len = 0;
    }
    while (in.len) {
        size_t n = step < in.len ? step : in.len;
        if (send(ends[0], in.data, n, MSG_NOSIGNAL) != (ssize_t)n) break; /* it was closed */
        in = (dkv_slice){in.data + n, in.len - n};
        turn(&native);
        drain(ends[0], output, &len);
    }
    shutdown(ends[0], SHUT_WR);
    turn(&native);
    turn(&native);
    drain(ends[0], output, &len);
    check_output(output, len);
    dkv_native_close(&native);
    FUZZ_CHECK(n_open == 0 && native.memory == 0);
    close(ends[0]);
    close(native.epoll);
    return 0;
}

static void seeds(void) {
    uint8_t bytes[256] = {5, DKV_NATIVE_MAGIC, 'd', 'k', 'v', 1, 2, 0, 0, 0, 0, 0, 0, '/', 's'};
    dkv_buf batch = {0};
    dkv_request get = {.op = DKV_OP_GET, .key = dkv_slice_of("key")};
    FUZZ_CHECK(dkv_wire_put_request(&batch, 7, &get) == DKV_OK);
    FUZZ_CHECK(dkv_wire_put_request(&batch, 1, &get) == DKV_OK);
    size_t len = 15;
    for (int i = 0; i < 2; i++) {
        dkv_put_le32(bytes + len, (uint32_t)batch.len);
        memcpy(bytes + len + 4, batch.data, batch.len);
        len += 4 + batch.len;
    }
    for (int i = 0; i < 4; i++) {
        bytes[0] = i < 2 ? 5 : 38; /* pieces of 6 bytes, or of 39 bytes with slow messages */
        bytes[14] = i % 2 ? 'u' : 's';
        fuzz_seed((dkv_slice){bytes, len});
    }
    dkv_buf_free(&batch);
}

FUZZ_TARGET
