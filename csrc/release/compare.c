/* Compares memory eight bytes at a time.
 *
 * Programs linked by Zig get its own memcmp and bcmp, which take one byte at a time. That was a
 * tenth of a node's CPU time with BullMQ, whose scripts are long. */
#include <stddef.h>
#include <stdint.h>

int memcmp(const void *a, const void *b, size_t n);
int bcmp(const void *a, const void *b, size_t n);

int memcmp(const void *a, const void *b, size_t n) {
    const unsigned char *p = a, *q = b;
    for (uint64_t x, y; n >= sizeof x; p += sizeof x, q += sizeof x, n -= sizeof x) {
        __builtin_memcpy(&x, p, sizeof x);
        __builtin_memcpy(&y, q, sizeof y);
        if (x != y) break;
    }
    for (; n; p++, q++, n--) {
        if (*p != *q) return *p - *q;
    }
    return 0;
}

int bcmp(const void *a, const void *b, size_t n) {
    return memcmp(a, b, n);
}
