/* KEYS in a script, which dramatiq needs to clean up after dead workers.
 *
 * A script is a pure function of its arguments and of some values, so it cannot list keys. Instead,
 * it stops without a change, and answers DKV_NEEDS_LISTING, a NUL and the pattern. The session
 * lists these keys (redis/requests/listing.c), and sends the script again with one more argument:
 * DKV_LISTINGS, and then a list of commands (model/commands.h). Each of them is a pattern, an error
 * or "", and the keys. In a MULTI, the session lists nothing, so that answer counts as a limit.
 *
 * A client could send such an argument itself, but would only get its own keys back. */
#ifndef DKV_VALUE_LISTINGS_H
#define DKV_VALUE_LISTINGS_H

#include "model/commands.h"

#define DKV_NEEDS_LISTING \
    "ERR a script can call KEYS only through the Redis port, and not in a MULTI; the pattern is"
#define DKV_LISTINGS "\xff\xfe listings for KEYS"

#define DKV_LISTINGS_MAX 100           /* patterns of one script */
#define DKV_LISTINGS_BYTES_MAX 262144u /* of their keys */

/* Whether the bytes begin with the text and a NUL. If so, sets *rest to what follows. */
static inline bool dkv_is_marked(dkv_slice bytes, const char *text, dkv_slice *rest) {
    size_t len = strlen(text) + 1;
    if (bytes.len < len || memcmp(bytes.data, text, len) != 0) return false;
    *rest = (dkv_slice){bytes.data + len, bytes.len - len};
    return true;
}

/* Appends the text and a NUL. NO_MEMORY. */
static inline int dkv_mark(dkv_buf *to, const char *text) {
    return dkv_buf_append(to, (dkv_slice){(const uint8_t *)text, strlen(text) + 1});
}

#endif
