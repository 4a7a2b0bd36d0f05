/* Byte strings: a borrowed view (dkv_slice) and a growable buffer (dkv_buf). */
#ifndef DKV_BASE_BYTES_H
#define DKV_BASE_BYTES_H

#include <endian.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* A borrowed view of bytes. `data` may be NULL only when `len` is 0. */
typedef struct dkv_slice {
    const uint8_t *data;
    size_t len;
} dkv_slice;

/* The bytes of a NUL-terminated string, without the NUL. Borrows. */
dkv_slice dkv_slice_of(const char *text);

bool dkv_slice_eq(dkv_slice a, dkv_slice b);

/* Whether the text is this word. The case of letters from A to Z does not matter. */
bool dkv_slice_is_word(dkv_slice text, const char *word);

/* Whether the text is a number of 64 bits in its shortest form: without spaces, a plus or leading
 * zeros. Sets *out if it is. */
bool dkv_slice_is_number(dkv_slice text, int64_t *out);

/* A buffer that grows. All zero is a valid empty buffer. */
typedef struct dkv_buf {
    uint8_t *data;
    size_t len; /* bytes in use */
    size_t cap; /* bytes allocated */
} dkv_buf;

/* Makes room for `more` bytes after `len`. NO_MEMORY leaves the buffer unchanged. */
int dkv_buf_reserve(dkv_buf *buf, size_t more);

/* The same for exactly `cap` bytes in all, which is more than the buffer has. */
int dkv_buf_enlarge(dkv_buf *buf, size_t cap);

/* Appends a copy of `bytes`. NO_MEMORY leaves the buffer unchanged. */
int dkv_buf_append(dkv_buf *buf, dkv_slice bytes);

/* The content as a slice. Borrows until the next call that changes the buffer. */
dkv_slice dkv_buf_slice(const dkv_buf *buf);

/* Whether `bytes` begin in the buffer's memory. The address just after it does not count: with some
 * allocators, another allocation begins there. */
static inline bool dkv_buf_holds(const dkv_buf *buf, dkv_slice bytes) {
    return (uintptr_t)bytes.data - (uintptr_t)buf->data < buf->cap;
}

/* Frees the memory. The buffer is then empty and can be used again. Accepts NULL. */
void dkv_buf_free(dkv_buf *buf);

/* Fixed-width integers to and from bytes, which need no alignment. Disk formats are little-endian;
 * ring positions are big-endian, as they are read from a SHA-256.
 * Compilers turn each of these functions into a single load or store. */
static inline uint16_t dkv_le16(const uint8_t *from) {
    uint16_t value;
    memcpy(&value, from, sizeof value);
    return le16toh(value);
}

static inline uint32_t dkv_le32(const uint8_t *from) {
    uint32_t value;
    memcpy(&value, from, sizeof value);
    return le32toh(value);
}

static inline uint64_t dkv_le64(const uint8_t *from) {
    uint64_t value;
    memcpy(&value, from, sizeof value);
    return le64toh(value);
}

static inline uint64_t dkv_be64(const uint8_t *from) {
    uint64_t value;
    memcpy(&value, from, sizeof value);
    return be64toh(value);
}

static inline void dkv_put_le16(uint8_t *to, uint16_t value) {
    value = htole16(value);
    memcpy(to, &value, sizeof value);
}

static inline void dkv_put_le32(uint8_t *to, uint32_t value) {
    value = htole32(value);
    memcpy(to, &value, sizeof value);
}

static inline void dkv_put_le64(uint8_t *to, uint64_t value) {
    value = htole64(value);
    memcpy(to, &value, sizeof value);
}

#endif
