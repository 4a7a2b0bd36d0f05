/* Reads any bytes as commands of the Redis protocol, as a client sends them: in pieces. The result
 * does not depend on where the pieces end, and every command is within the limits. */
#include "base/err.h"
#include "fuzz.h"
#include "wire/resp.h"

#define COMMANDS_MAX 64u

/* What was found in the input. */
typedef struct findings {
    size_t n;
    size_t ends[COMMANDS_MAX]; /* where each command ends */
    size_t args[COMMANDS_MAX];
    bool is_invalid;
} findings;

static void note(findings *found, size_t end, size_t args) {
    if (found->n == COMMANDS_MAX) return;
    found->ends[found->n] = end;
    found->args[found->n++] = args;
}

static void check_args(const dkv_resp_reader *reader, dkv_slice in) {
    FUZZ_CHECK(reader->n <= DKV_RESP_ARGS_MAX && reader->len >= 1 && reader->len <= in.len);
    for (size_t i = 0; i < reader->n; i++) {
        dkv_slice arg = reader->args[i];
        FUZZ_CHECK(arg.len <= DKV_RESP_STRING_MAX);
        const uint8_t *home = reader->is_inline ? reader->words : in.data;
        FUZZ_CHECK(arg.data >= home && arg.data + arg.len <= home + reader->len);
    }
}

/* A command that is skipped when its first `len` bytes have arrived ends where it would end. */
static void check_skip(dkv_resp_reader *reader, dkv_slice in, size_t len) {
    if (dkv_resp_read(reader, in) != DKV_RESP_COMMAND || reader->is_inline) return;
    size_t end = reader->len;
    if (len >= end) return;
    FUZZ_CHECK(dkv_resp_read(reader, (dkv_slice){in.data, len}) == DKV_RESP_INCOMPLETE);
    dkv_resp_rest rest = reader->rest;
    if (!rest.args && !rest.bytes) return; /* its head has not arrived */
    size_t at = reader->rest_at;
    FUZZ_CHECK(at <= len &&
               at + dkv_resp_skip(&rest, (dkv_slice){in.data + at, in.len - at}) == end);
}

/* Reads commands from `in`, of which `step` more bytes arrive at a time. */
static void read_all(dkv_resp_reader *reader, dkv_slice in, size_t step, findings *found) {
    dkv_resp_rest rest = {0};
    size_t at = 0, end = 0;
    while (end < in.len && !found->is_invalid) {
        end = end + step < in.len ? end + step : in.len;
        bool more = true;
        while (more && !found->is_invalid) {
            dkv_slice left = {in.data + at, end - at};
            if (rest.args || rest.bytes) {
                size_t skipped = dkv_resp_skip(&rest, left);
                found->is_invalid = skipped == SIZE_MAX;
                if (!found->is_invalid) at += skipped;
                more = !rest.args && !rest.bytes && !found->is_invalid;
                continue;
            }
            dkv_resp_result result = dkv_resp_read(reader, left);
            if (result == DKV_RESP_COMMAND) check_args(reader, left);
            if (result == DKV_RESP_INCOMPLETE) FUZZ_CHECK(reader->len > left.len);
            found->is_invalid = result == DKV_RESP_INVALID;
            more = result == DKV_RESP_COMMAND || result == DKV_RESP_TOO_LONG;
            if (!more) continue;
            at += result == DKV_RESP_COMMAND ? reader->len : reader->rest_at;
            note(found, at, result == DKV_RESP_COMMAND ? reader->n : SIZE_MAX);
            if (result == DKV_RESP_TOO_LONG) rest = reader->rest;
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    dkv_slice in = {data, size};
    dkv_resp_reader reader = {0};
    findings whole = {0}, pieces = {0};
    size_t step = 1 + fuzz_below(&in, 40);
    read_all(&reader, in, in.len + 1, &whole);
    read_all(&reader, in, step, &pieces);
    FUZZ_CHECK(whole.n == pieces.n && whole.is_invalid == pieces.is_invalid);
    FUZZ_CHECK(memcmp(whole.ends, pieces.ends, sizeof whole.ends) == 0);
    FUZZ_CHECK(memcmp(whole.args, pieces.args, sizeof whole.args) == 0);
    check_skip(&reader, in, step);
    free(reader.args);
    return 0;
}

static void seeds(void) {
    const char *texts[] = {
        "\5*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n*1\r\n$4\r\nPING\r\n",
        "\2SET key value\r\n\r\nPING\r\n",
        "\7*3\r\n$3\r\nSET\r\n$1048577\r\nabcdef",
        "\3*2\r\n$536870912\r\n*0\r\n",
        "\1GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n",
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) fuzz_seed(dkv_slice_of(texts[i]));
}

FUZZ_TARGET
