#include "base/glob.h"

/* Matches one byte against the item of the pattern at *at, and moves *at behind the item. */
static bool matches_one(dkv_slice pattern, size_t *at, uint8_t byte) {
    const uint8_t *p = pattern.data + *at, *end = pattern.data + pattern.len;
    uint8_t first = *p++;
    bool found = first == '?' || first == byte;
    if (first == '\\' && p < end) found = *p++ == byte;
    if (first == '[') {
        bool is_negated = p < end && *p == '^';
        p += is_negated;
        found = false;
        while (p < end && *p != ']') {
            if (*p == '\\' && p + 1 < end) p++;
            uint8_t low = *p++, high = low;
            if (p + 1 < end && *p == '-' && p[1] != ']') {
                high = p[1];
                p += 2;
            }
            found |= (low <= byte && byte <= high) || (high <= byte && byte <= low);
        }
        p += p < end;
        found ^= is_negated;
    }
    *at = (size_t)(p - pattern.data);
    return found;
}

/* If the text does not match, the latest star takes one byte more. Earlier stars need not change,
 * because the latest one can take whatever they could. */
bool dkv_glob_matches(dkv_slice pattern, dkv_slice text) {
    size_t at = 0, i = 0, star = SIZE_MAX, taken = 0;
    while (i < text.len) {
        size_t next = at;
        if (at < pattern.len && pattern.data[at] == '*') {
            star = ++at;
            taken = i;
        } else if (at < pattern.len && matches_one(pattern, &next, text.data[i])) {
            at = next;
            i++;
        } else if (star != SIZE_MAX) {
            at = star;
            i = ++taken;
        } else {
            return false;
        }
    }
    while (at < pattern.len && pattern.data[at] == '*') at++;
    return at == pattern.len;
}

size_t dkv_glob_cost(dkv_slice pattern) {
    size_t at = 0;
    while (at < pattern.len && pattern.data[at] != '*') at++;
    return at < pattern.len ? pattern.len - at : 1;
}

bool dkv_glob_may_match(dkv_slice pattern, dkv_slice start) {
    for (size_t at = 0, i = 0; i < start.len; i++) {
        if (at < pattern.len && pattern.data[at] == '*') break;
        if (at == pattern.len || !matches_one(pattern, &at, start.data[i])) return false;
    }
    return true;
}

static bool is_wildcard(uint8_t byte) {
    return byte == '*' || byte == '?' || byte == '[';
}

size_t dkv_glob_prefix(dkv_slice pattern) {
    size_t len = 0;
    while (len < pattern.len && !is_wildcard(pattern.data[len]) && pattern.data[len] != '\\') len++;
    return len;
}

size_t dkv_glob_take_prefix(dkv_slice *pattern, uint8_t *prefix, size_t max) {
    size_t len = 0, at = 0;
    while (len < max && at < pattern->len && !is_wildcard(pattern->data[at])) {
        at += pattern->data[at] == '\\' && at + 1 < pattern->len;
        prefix[len++] = pattern->data[at++];
    }
    if (at) *pattern = (dkv_slice){pattern->data + at, pattern->len - at};
    return len;
}
