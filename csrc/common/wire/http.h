/* The head of an HTTP request: as much of HTTP/1.0 and HTTP/1.1 as GET needs.
 *
 *   GET /metrics HTTP/1.1\r\n
 *   Host: 10.0.0.1:8001\r\n
 *   \r\n
 *
 * Valid heads:
 * 1. Each line ends with \n or \r\n. The first empty line ends the head, after at most
 *    DKV_HTTP_HEAD_MAX bytes.
 * 2. The first line has three words with one space between them: method, target, version.
 * 3. All other lines begin with the name of a header, directly followed by a colon.
 * 4. There is at most one Host. */
#ifndef DKV_WIRE_HTTP_H
#define DKV_WIRE_HTTP_H

#include "base/bytes.h"

#define DKV_HTTP_HEAD_MAX 8192u

typedef enum dkv_http_result {
    DKV_HTTP_REQUEST,
    DKV_HTTP_INCOMPLETE, /* more bytes are needed */
    DKV_HTTP_TOO_LONG,
    DKV_HTTP_INVALID,
} dkv_http_result;

/* The slices borrow from the received bytes. */
typedef struct dkv_http_request {
    dkv_slice method;
    dkv_slice path;     /* the target without a query */
    dkv_slice host;     /* the header without spaces around it; empty if there is none */
    dkv_slice password; /* "name:password" in base64, from Authorization: Basic; or empty */
    bool has_origin;    /* a web page has made a browser send this */
    size_t len;         /* of the head */
} dkv_http_request;

/* Reads the head at the beginning of `in`. It is INVALID as soon as its first line is. *out is set
 * only if the result is REQUEST. */
dkv_http_result dkv_http_read(dkv_slice in, dkv_http_request *out);

#endif
