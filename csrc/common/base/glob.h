/* Patterns for keys, as Redis has them:
 *
 *   *       any bytes, also none        [abc]    one of these bytes
 *   ?       one byte                    [^a-c]   one byte that is not between these
 *   \*      the byte *                  */
#ifndef DKV_BASE_GLOB_H
#define DKV_BASE_GLOB_H

#include "base/bytes.h"

/* Whether `text` matches the whole pattern. Takes at most pattern.len × text.len steps. */
bool dkv_glob_matches(dkv_slice pattern, dkv_slice text);

/* The length of the pattern from its first star on, and at least 1. Only this part is compared
 * repeatedly, so a match takes about pattern.len + cost × text.len steps. */
size_t dkv_glob_cost(dkv_slice pattern);

/* False if no text that begins with `start` can match. */
bool dkv_glob_may_match(dkv_slice pattern, dkv_slice start);

/* The length of the pattern before its first wildcard or backslash. All matching texts begin with
 * these bytes. */
size_t dkv_glob_prefix(dkv_slice pattern);

/* Writes up to `max` bytes with which all matching texts begin to `prefix`, also escaped ones, and
 * returns their number. *pattern becomes the rest of the pattern. */
size_t dkv_glob_take_prefix(dkv_slice *pattern, uint8_t *prefix, size_t max);

#endif
