/* Tests of csrc/common/wire/http.c: heads of HTTP requests. */
#include "check.h"
#include "wire/http.h"

static dkv_http_request request;

static dkv_http_result read_text(const char *text) {
    return dkv_http_read(dkv_slice_of(text), &request);
}

static bool is_text(dkv_slice slice, const char *text) {
    return dkv_slice_eq(slice, dkv_slice_of(text));
}

/* The head ends with the first empty line; the path has no query. */
static void requests_are_read(void) {
    CHECK(read_text("GET /metrics?a=b HTTP/1.1\r\nhOsT: \t10.0.0.1:8001 \r\nAccept:\r\n\r\nrest") ==
          DKV_HTTP_REQUEST);
    CHECK(is_text(request.method, "GET") && is_text(request.path, "/metrics"));
    CHECK(is_text(request.host, "10.0.0.1:8001") && !request.has_origin && request.len == 61);
    CHECK(read_text("GET / HTTP/1.1\nAuthorization: basic  YTpi \n\n") == DKV_HTTP_REQUEST);
    CHECK(is_text(request.password, "YTpi"));
    CHECK(read_text("GET / HTTP/1.1\nAuthorization: Bearer YTpi\n\n") == DKV_HTTP_REQUEST);
    CHECK(!request.password.len);
    CHECK(read_text("POST / HTTP/1.0\nOrigin: null\n\n") == DKV_HTTP_REQUEST);
    CHECK(is_text(request.method, "POST") && request.has_origin && !request.host.len);
}

/* Wherever a head is cut, its beginning is incomplete. */
static void beginnings_are_incomplete(void) {
    dkv_slice whole = dkv_slice_of("GET / HTTP/1.1\r\nHost: localhost\r\nA: b\r\n\r\n");
    for (size_t len = 0; len < whole.len; len++) {
        CHECK(dkv_http_read((dkv_slice){whole.data, len}, &request) == DKV_HTTP_INCOMPLETE);
    }
    CHECK(dkv_http_read(whole, &request) == DKV_HTTP_REQUEST && request.len == whole.len);
}

/* A wrong first line is invalid at once, a wrong header when the head is complete. */
static void other_texts_are_invalid(void) {
    const char *texts[] = {
        "\r\n",
        "GET\r\n",
        "GET /\r\n",
        "GET  / HTTP/1.1\r\n",
        "GET / HTTP/2.0\r\n",
        "GET / HTTP/1.1 \r\n",
        "GET ?a HTTP/1.1\r\n",
        "Host: localhost\r\n",
        "GET / HTTP/1.1\r\nHost\r\n\r\n",
        "GET / HTTP/1.1\r\n: a\r\n\r\n",
        "GET / HTTP/1.1\r\nHost : a\r\n\r\n",
        "GET / HTTP/1.1\r\nA: b\r\n folded: c\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
        "GET / HTTP/1.1\r\nHost:\r\nHost: b\r\n\r\n",
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        CHECK(read_text(texts[i]) == DKV_HTTP_INVALID);
    }
}

/* A head may have 8,192 bytes, and no more. */
static void long_heads_are_refused(void) {
    static char text[DKV_HTTP_HEAD_MAX + 100];
    const char *first = "GET / HTTP/1.1\r\nA: ";
    memset(text, 'a', sizeof text);
    memcpy(text, first, strlen(first));
    dkv_slice longest = {(uint8_t *)text, DKV_HTTP_HEAD_MAX};
    CHECK(dkv_http_read((dkv_slice){longest.data, longest.len - 1}, &request) ==
          DKV_HTTP_INCOMPLETE);
    CHECK(dkv_http_read(longest, &request) == DKV_HTTP_TOO_LONG);
    memcpy(text + DKV_HTTP_HEAD_MAX - 4, "\r\n\r\n", 4);
    CHECK(dkv_http_read(longest, &request) == DKV_HTTP_REQUEST);
    memset(text + DKV_HTTP_HEAD_MAX - 4, 'a', 5);
    memcpy(text + DKV_HTTP_HEAD_MAX - 3, "\r\n\r\n", 4);
    CHECK(dkv_http_read((dkv_slice){longest.data, longest.len + 1}, &request) == DKV_HTTP_TOO_LONG);
}

static const check_test tests[] = {
    CHECK_TEST(requests_are_read),
    CHECK_TEST(beginnings_are_incomplete),
    CHECK_TEST(other_texts_are_invalid),
    CHECK_TEST(long_heads_are_refused),
};

CHECK_MAIN(tests)
