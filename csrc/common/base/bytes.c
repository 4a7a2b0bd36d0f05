#include "base/bytes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"

dkv_slice dkv_slice_of(const char *text) {
    return (dkv_slice){(const uint8_t *)text, strlen(text)};
}

bool dkv_slice_eq(dkv_slice a, dkv_slice b) {
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

static unsigned lower(unsigned byte) {
    return byte >= 'A' && byte <= 'Z' ? byte + 32 : byte;
}

bool dkv_slice_is_word(dkv_slice text, const char *word) {
    size_t i = 0;
    while (i < text.len && word[i] && lower(text.data[i]) == lower((uint8_t)word[i])) i++;
    return i == text.len && !word[i];
}

bool dkv_slice_is_number(dkv_slice text, int64_t *out) {
    char copy[24], shortest[24]; /* 20 characters are the longest number */
    if (text.len == 0 || text.len >= sizeof copy) return false;
    memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    long long number = strtoll(copy, NULL, 10);
    snprintf(shortest, sizeof shortest, "%lld", number);
    if (!dkv_slice_eq(text, dkv_slice_of(shortest))) return false;
    *out = number;
    return true;
}

int dkv_buf_reserve(dkv_buf *buf, size_t more) {
    if (buf->cap - buf->len >= more) return DKV_OK;
    size_t cap = buf->cap ? buf->cap : 256;
    while (cap - buf->len < more) {
        if (cap > SIZE_MAX / 2) return DKV_ERR_NO_MEMORY;
        cap *= 2;
    }
    return dkv_buf_enlarge(buf, cap);
}

int dkv_buf_enlarge(dkv_buf *buf, size_t cap) {
    uint8_t *data = realloc(buf->data, cap);
    if (!data) return DKV_ERR_NO_MEMORY;
    buf->data = data;
    buf->cap = cap;
    return DKV_OK;
}

int dkv_buf_append(dkv_buf *buf, dkv_slice bytes) {
    if (bytes.len == 0) return DKV_OK;
    int err = dkv_buf_reserve(buf, bytes.len);
    if (err) return err;
    memcpy(buf->data + buf->len, bytes.data, bytes.len);
    buf->len += bytes.len;
    return DKV_OK;
}

dkv_slice dkv_buf_slice(const dkv_buf *buf) {
    return (dkv_slice){buf->data, buf->len};
}

void dkv_buf_free(dkv_buf *buf) {
    if (!buf) return;
    free(buf->data);
    *buf = (dkv_buf){0};
}
