/* Tests of csrc/common/wire/resp.c: the Redis protocol. */
#include "base/err.h"
#include "check.h"
#include "wire/resp.h"

static dkv_resp_reader reader;

static dkv_resp_result read_text(const char *text) {
    return dkv_resp_read(&reader, dkv_slice_of(text));
}

static bool arg_is(size_t i, const char *text) {
    return i < reader.n && dkv_slice_eq(reader.args[i], dkv_slice_of(text));
}

/* An array of strings is a command. What follows it is not read. */
static void arrays_are_commands(void) {
    CHECK(read_text("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n*1\r\n") == DKV_RESP_COMMAND);
    CHECK(reader.n == 3 && arg_is(0, "SET") && arg_is(1, "k") && arg_is(2, ""));
    CHECK(reader.len == 26 && !reader.is_inline);
    CHECK(read_text("*0\r\n") == DKV_RESP_COMMAND && reader.n == 0 && reader.len == 4);
}

/* People can type a command. */
static void lines_are_commands(void) {
    CHECK(read_text("get  key \r\nx") == DKV_RESP_COMMAND);
    CHECK(reader.n == 2 && arg_is(0, "get") && arg_is(1, "key") && reader.is_inline);
    CHECK(reader.len == 11);
    CHECK(read_text("\r\n") == DKV_RESP_COMMAND && reader.n == 0 && reader.len == 2);
}

/* Quotes end with their argument, or the command is refused. */
static void typed_arguments_may_have_quotes(void) {
    CHECK(read_text("set 'a \"b\"' \"it's\" ''\r\n") == DKV_RESP_COMMAND && reader.n == 4);
    CHECK(arg_is(1, "a \"b\"") && arg_is(2, "it's") && arg_is(3, ""));
    const char *wrong[] = {"set a \"b\n", "set a 'b'c\n", "set a b'c\n", "set a \"b\\\"\n"};
    for (int i = 0; i < 4; i++) CHECK(read_text(wrong[i]) == DKV_RESP_INVALID);
}

/* Single quotes know only one escape. */
static void typed_arguments_may_have_escapes(void) {
    CHECK(read_text(" \tset k\"\\x41\\x4g\\n\\\"\\\\\" 'it\\'s\\n' a\\n\r\n") == DKV_RESP_COMMAND);
    CHECK(reader.n == 4 && arg_is(0, "set") && arg_is(1, "kAx4g\n\"\\"));
    CHECK(arg_is(2, "it's\\n") && arg_is(3, "a\\n"));
}

/* Wherever a command is cut, its beginning is incomplete, and never claims to need more bytes than
 * the command has. */
static void beginnings_are_incomplete(void) {
    const char *texts[] = {"*2\r\n$3\r\nGET\r\n$10\r\n0123456789\r\n", "GET key\r\n"};
    for (int i = 0; i < 2; i++) {
        dkv_slice whole = dkv_slice_of(texts[i]);
        for (size_t len = 0; len < whole.len; len++) {
            CHECK(dkv_resp_read(&reader, (dkv_slice){whole.data, len}) == DKV_RESP_INCOMPLETE);
            CHECK(reader.len > len && reader.len <= whole.len);
        }
        CHECK(dkv_resp_read(&reader, whole) == DKV_RESP_COMMAND && reader.len == whole.len);
    }
}

/* If a command arrives byte by byte, it is read a few times only, because the reader knows how many
 * bytes are missing at least. */
static void missing_arguments_are_not_read_again(void) {
    static char text[16000];
    const unsigned n = 1000;
    size_t len = (size_t)sprintf(text, "*%u\r\n", n), known = 0;
    for (unsigned i = 0; i < n; i++) len += (size_t)sprintf(text + len, "$3\r\nkey\r\n");
    unsigned times = 0;
    dkv_resp_result result = DKV_RESP_INCOMPLETE;
    while (result == DKV_RESP_INCOMPLETE) {
        result = dkv_resp_read(&reader, (dkv_slice){(uint8_t *)text, known});
        CHECK(reader.len <= len && (reader.len > known || result == DKV_RESP_COMMAND));
        known = reader.len;
        times++;
    }
    CHECK(result == DKV_RESP_COMMAND && reader.n == n && times < 20);
}

/* Everything else is invalid as soon as that is certain. */
static void other_bytes_are_invalid(void) {
    const char *texts[] = {
        "*-1\r\n",
        "*99999999999999999999\r\n",
        "*\r\n",
        "*1\n",
        "*1\r\n:3\r\n",
        "*1\r\n$-1\r\n",
        "*1\r\n$999999999\r\n",
        "*1\r\n$3\r\nGETxx",
        "*2147483648\r\n",
        "$3\r\nGET\r\n",
        "\x16\x03\x01", /* TLS */
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        CHECK(read_text(texts[i]) == DKV_RESP_INVALID);
    }
    char line[DKV_RESP_LINE_MAX + 1];
    memset(line, 'a', sizeof line);
    CHECK(dkv_resp_read(&reader, (dkv_slice){(uint8_t *)line, sizeof line}) == DKV_RESP_INVALID);
}

/* A command with a string that is too long is skipped, in pieces of any size. */
static void long_strings_are_skipped(void) {
    static uint8_t bytes[DKV_RESP_STRING_MAX + 100];
    const char *head = "*3\r\n$3\r\nSET\r\n$1048577\r\n", *tail = "\r\n$1\r\nx\r\nPING\r\n";
    size_t head_len = strlen(head), len = head_len + DKV_RESP_STRING_MAX + 1;
    memset(bytes, '$', sizeof bytes);
    memcpy(bytes, head, head_len);
    memcpy(bytes + len, tail, strlen(tail));
    len += strlen(tail);
    for (size_t step = 1; step < 2000000; step *= 37) {
        CHECK(dkv_resp_read(&reader, (dkv_slice){bytes, head_len}) == DKV_RESP_TOO_LONG);
        CHECK(reader.rest_at == head_len);
        dkv_resp_rest rest = reader.rest;
        size_t at = reader.rest_at, end = at;
        while (rest.args || rest.bytes) {
            CHECK(end < len);
            end = end + step < len ? end + step : len;
            size_t skipped = dkv_resp_skip(&rest, (dkv_slice){bytes + at, end - at});
            CHECK(skipped <= end - at);
            at += skipped;
        }
        CHECK(memcmp(bytes + at, "PING\r\n", 6) == 0);
    }
    dkv_resp_rest rest = {1, 0};
    CHECK(dkv_resp_skip(&rest, dkv_slice_of("PING\r\n")) == SIZE_MAX);
}

/* So is a command with too many arguments. */
static void many_arguments_are_skipped(void) {
    const uint32_t n = DKV_RESP_ARGS_MAX + 1;
    CHECK(read_text("*2796202\r\n") == DKV_RESP_INCOMPLETE && reader.len < DKV_RESP_STRING_MAX);
    CHECK(read_text("*2796203\r\n$3\r\nDEL\r\n") == DKV_RESP_TOO_LONG && reader.rest_at == 10);
    dkv_resp_rest rest = reader.rest;
    CHECK(rest.args == n && !rest.bytes);
    for (uint32_t i = 0; i < n; i++) CHECK(dkv_resp_skip(&rest, dkv_slice_of("$1\r\nk\r\n")) == 7);
    CHECK(!rest.args && !rest.bytes);
}

/* Replies have the form that clients expect. Control characters cannot end a line early. */
static void replies_are_encoded(void) {
    dkv_buf out = {0};
    CHECK(dkv_resp_put_line(&out, '-', dkv_slice_of("ERR a\r\nb")) == DKV_OK);
    CHECK(dkv_resp_put_number(&out, ':', INT64_MIN) == DKV_OK);
    CHECK(dkv_resp_put_number(&out, '*', 0) == DKV_OK);
    CHECK(dkv_resp_put_string(&out, (dkv_slice){0}) == DKV_OK);
    CHECK(dkv_resp_put_string(&out, dkv_slice_of("a\nb")) == DKV_OK);
    CHECK(dkv_resp_put_null(&out, 2) == DKV_OK && dkv_resp_put_null(&out, 3) == DKV_OK);
    const char *expected =
        "-ERR a  b\r\n:-9223372036854775808\r\n*0\r\n$0\r\n\r\n$3\r\na\nb\r\n"
        "$-1\r\n_\r\n";
    CHECK(dkv_slice_eq(dkv_buf_slice(&out), dkv_slice_of(expected)));
    dkv_buf_free(&out);
    free(reader.args);
    reader = (dkv_resp_reader){0};
}

static const check_test tests[] = {
    CHECK_TEST(arrays_are_commands),
    CHECK_TEST(lines_are_commands),
    CHECK_TEST(typed_arguments_may_have_quotes),
    CHECK_TEST(typed_arguments_may_have_escapes),
    CHECK_TEST(beginnings_are_incomplete),
    CHECK_TEST(other_bytes_are_invalid),
    CHECK_TEST(missing_arguments_are_not_read_again),
    CHECK_TEST(long_strings_are_skipped),
    CHECK_TEST(many_arguments_are_skipped),
    CHECK_TEST(replies_are_encoded),
};

CHECK_MAIN(tests)
