/* HTTP on the plain port, one request for each connection:
 *
 *   GET /health    200 while the node serves requests and its disk answers: it is alive
 *   GET /ready     200 if it has also caught up, reaches another node, and others reach it
 *   GET /metrics   the metrics, for Prometheus; if the node has TLS, only for users
 *
 * HEAD gets the same answer without its content.
 *
 * Web pages can make a browser connect to loopback. So nothing after the head is read, and no
 * command can follow. A page cannot read answers from another site, but its own name may resolve to
 * this machine (DNS rebinding). Then the browser sends that name as Host. So a client on this
 * machine gets metrics only if it has used an address or "localhost". */
#include <arpa/inet.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <strings.h>

#include "base/err.h"
#include "host/metrics.h"
#include "plain/plain.h"
#include "wire/http.h"

#define PASSWORD_MAX 512u /* bytes of a name and a password in base64 */

typedef dkv_plain_connection connection;

/* ---- answers ---- */

/* Whether the request, which need not be complete or valid, has the method HEAD. */
static bool wants_only_head(const connection *c) {
    dkv_slice in = dkv_socket_left(&c->socket);
    return in.len >= 5 && memcmp(in.data, "HEAD ", 5) == 0;
}

static void answer(connection *c, const char *status, dkv_slice body) {
    char head[256];
    int len = snprintf(head, sizeof head,
                       "HTTP/1.1 %s\r\n"
                       "Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
                       "Content-Length: %zu\r\n"
                       "Connection: close\r\n\r\n",
                       status, body.len);
    if (wants_only_head(c)) body.len = 0;
    c->session.is_broken |=
        dkv_buf_append(&c->session.out, (dkv_slice){(uint8_t *)head, (size_t)len}) ||
        dkv_buf_append(&c->session.out, body);
}

static void answer_text(connection *c, const char *status, const char *text) {
    answer(c, status, dkv_slice_of(text));
}

/* "127.0.0.1:8001", "[::1]", "localhost", but no other names. */
static bool is_address(dkv_slice host) {
    char text[INET6_ADDRSTRLEN];
    uint8_t address[sizeof(struct in6_addr)];
    bool is_v6 = host.len && host.data[0] == '[';
    if (is_v6) host = (dkv_slice){host.data + 1, host.len - 1};
    const uint8_t *end = host.len ? memchr(host.data, is_v6 ? ']' : ':', host.len) : NULL;
    size_t len = end ? (size_t)(end - host.data) : host.len;
    if (!len || len >= sizeof text) return false;
    memcpy(text, host.data, len);
    text[len] = 0;
    return inet_pton(is_v6 ? AF_INET6 : AF_INET, text, address) == 1 ||
           strcasecmp(text, "localhost") == 0;
}

static bool is_on_this_machine(const connection *c) {
    static const char *const begins[] = {"127.", "[::1]", "[::ffff:127."};
    for (size_t i = 0; i < sizeof begins / sizeof *begins; i++) {
        if (strncmp(c->caller.address, begins[i], strlen(begins[i])) == 0) return true;
    }
    return false;
}

/* Finds out who sends the request: by its password, or else by the certificate. */
static dkv_redis_login log_in(connection *c, const dkv_http_request *request) {
    uint8_t text[PASSWORD_MAX];
    const char *why;
    dkv_slice encoded = request->password;
    if (!encoded.len || !c->plain->host->logins) {
        if (c->session.is_stranger) dkv_plain_log_refusal(c);
        return c->session.is_stranger ? DKV_REDIS_REFUSED : DKV_REDIS_ACCEPTED;
    }
    bool fits = encoded.len <= PASSWORD_MAX;
    int len = fits ? EVP_DecodeBlock(text, encoded.data, (int)encoded.len) : -1;
    const uint8_t *colon = len > 0 ? memchr(text, ':', (size_t)len) : NULL;
    if (!colon) return DKV_REDIS_REFUSED;
    dkv_slice name = {text, (size_t)(colon - text)};
    dkv_slice password = {colon + 1, (size_t)len - name.len - 1};
    for (size_t i = 1; i <= 2 && password.len && encoded.data[encoded.len - i] == '='; i++) {
        password.len--; /* each '=' stands for a byte that is missing */
    }
    dkv_redis_login answered = dkv_plain_check_login(c, name, password, &why);
    explicit_bzero(text, sizeof text);
    return answered;
}

static void answer_metrics(connection *c, const dkv_http_request *request) {
    char why[DKV_DETAIL_MAX];
    dkv_buf text = {0};
    bool may_be_page = request->has_origin ||
                       (request->host.len && is_on_this_machine(c) && !is_address(request->host));
    if (may_be_page) {
        answer_text(c, "403 Forbidden",
                    "web pages may not read metrics; on this machine, use the address 127.0.0.1\n");
    } else if (!dkv_host_may(c->plain->host, &c->caller, DKV_ACTION_STATUS, 0, (dkv_slice){0},
                             why)) {
        answer_text(c, "403 Forbidden", why);
    } else if (dkv_metrics_print(c->plain->host, &text)) {
        c->session.is_broken = true;
    } else {
        answer(c, "200 OK", dkv_buf_slice(&text));
    }
    dkv_buf_free(&text);
}

/* Returns false if a password is being checked. */
static bool answer_request(connection *c, const dkv_http_request *request) {
    if (!dkv_slice_eq(request->method, dkv_slice_of("GET")) && !wants_only_head(c)) {
        answer_text(c, "405 Method Not Allowed\r\nAllow: GET, HEAD",
                    "only GET and HEAD work here\n");
    } else if (dkv_slice_eq(request->path, dkv_slice_of("/metrics"))) {
        dkv_redis_login answered = log_in(c, request);
        if (answered == DKV_REDIS_LOGIN_WAITS) return false;
        if (answered == DKV_REDIS_ACCEPTED) {
            answer_metrics(c, request);
        } else {
            answer_text(c, "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"dkv\"",
                        c->socket.tls
                            ? "show a certificate, or the name and the password of a user\n"
                            : "show the name and the password of a user\n");
        }
    } else if (dkv_slice_eq(request->path, dkv_slice_of("/ready"))) {
        const char *why = dkv_host_why_unready(c->plain->host);
        answer_text(c, why ? "503 Service Unavailable" : "200 OK", why ? why : "ready\n");
    } else if (!dkv_slice_eq(request->path, dkv_slice_of("/health"))) {
        answer_text(c, "404 Not Found", "here are only /health, /ready and /metrics\n");
    } else if (!dkv_host_serves(c->plain->host)) {
        answer_text(c, "503 Service Unavailable", "stopping\n");
    } else if (dkv_host_disk_hangs(c->plain->host)) {
        answer_text(c, "503 Service Unavailable", "the disk hangs\n");
    } else {
        answer_text(c, "200 OK", "serving\n");
    }
    return true;
}

bool dkv_plain_http(connection *c) {
    dkv_slice in = dkv_socket_left(&c->socket);
    dkv_http_request request;
    switch (dkv_http_read(in, &request)) {
    case DKV_HTTP_INCOMPLETE: c->socket.needed = in.len + 1; return false;
    case DKV_HTTP_REQUEST:
        if (!answer_request(c, &request)) return false;
        break;
    case DKV_HTTP_TOO_LONG:
        answer_text(c, "431 Request Header Fields Too Large", "the headers are too long\n");
        break;
    case DKV_HTTP_INVALID: answer_text(c, "400 Bad Request", "this is not HTTP/1.1\n"); break;
    }
    c->session.closes = true;
    return true;
}
