#include "wire/http.h"

/* Removes the first line from *rest and returns it without its end. The line is complete. */
static dkv_slice take_line(dkv_slice *rest) {
    const uint8_t *end = memchr(rest->data, '\n', rest->len);
    size_t len = (size_t)(end - rest->data);
    dkv_slice line = {rest->data, len};
    *rest = (dkv_slice){end + 1, rest->len - len - 1};
    if (len && line.data[len - 1] == '\r') line.len--;
    return line;
}

/* The length of the head, with its last line; 0 if `in` does not contain all of it. */
static size_t head_len(dkv_slice in) {
    dkv_slice rest = in;
    while (rest.len && memchr(rest.data, '\n', rest.len)) {
        if (!take_line(&rest).len) return in.len - rest.len;
    }
    return 0;
}

/* Removes everything up to the first `end` from *rest and returns it without `end`. If there is
 * none, returns everything. */
static dkv_slice take_until(dkv_slice *rest, char end) {
    const uint8_t *found = rest->len ? memchr(rest->data, end, rest->len) : NULL;
    dkv_slice part = {rest->data, found ? (size_t)(found - rest->data) : rest->len};
    size_t taken = part.len + (found != NULL);
    *rest = (dkv_slice){rest->data + taken, rest->len - taken};
    return part;
}

static dkv_slice trim(dkv_slice text) {
    while (text.len && (text.data[0] == ' ' || text.data[0] == '\t')) text.data++, text.len--;
    while (text.len && (text.data[text.len - 1] == ' ' || text.data[text.len - 1] == '\t')) {
        text.len--;
    }
    return text;
}

static bool read_first(dkv_slice line, dkv_http_request *to) {
    to->method = take_until(&line, ' ');
    dkv_slice target = take_until(&line, ' ');
    to->path = take_until(&target, '?');
    bool is_known = dkv_slice_is_word(line, "HTTP/1.1") || dkv_slice_is_word(line, "HTTP/1.0");
    return is_known && to->method.len && to->path.len;
}

static bool read_header(dkv_slice line, dkv_http_request *to) {
    dkv_slice value = line, name = take_until(&value, ':');
    if (name.len == line.len || !name.len) return false;
    for (size_t i = 0; i < name.len; i++) {
        if (name.data[i] <= ' ' || name.data[i] >= 127) return false;
    }
    if (dkv_slice_is_word(name, "Origin")) to->has_origin = true;
    if (dkv_slice_is_word(name, "Authorization")) {
        dkv_slice rest = trim(value);
        to->password =
            dkv_slice_is_word(take_until(&rest, ' '), "Basic") ? trim(rest) : (dkv_slice){0};
    }
    if (!dkv_slice_is_word(name, "Host")) return true;
    if (to->host.data) return false;
    to->host = trim(value);
    return true;
}

dkv_http_result dkv_http_read(dkv_slice in, dkv_http_request *out) {
    dkv_slice rest = {in.data, in.len < DKV_HTTP_HEAD_MAX ? in.len : DKV_HTTP_HEAD_MAX};
    dkv_http_request found = {.len = head_len(rest)};
    bool has_line = rest.len && memchr(rest.data, '\n', rest.len);
    if (has_line && !read_first(take_line(&rest), &found)) return DKV_HTTP_INVALID;
    if (!found.len) return in.len < DKV_HTTP_HEAD_MAX ? DKV_HTTP_INCOMPLETE : DKV_HTTP_TOO_LONG;
    for (dkv_slice line; (line = take_line(&rest)).len;) {
        if (!read_header(line, &found)) return DKV_HTTP_INVALID;
    }
    *out = found;
    return DKV_HTTP_REQUEST;
}
