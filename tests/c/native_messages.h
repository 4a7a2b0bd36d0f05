/* What clients send in dkv's own protocol (csrc/net/rpc/native.h). */
#ifndef DKV_TESTS_NATIVE_MESSAGES_H
#define DKV_TESTS_NATIVE_MESSAGES_H

#include "check.h"
#include "host_fixture.h"
#include "rpc/native.h"
#include "wire/wire.h"

#define SESSION "/dkv.v1.KV/Session"

static inline void put(dkv_buf *to, const void *bytes, size_t len) {
    CHECK(dkv_buf_append(to, (dkv_slice){bytes, len}) == DKV_OK);
}

/* `login` may be empty. */
static inline void put_hello(dkv_buf *to, const char *path, dkv_slice login) {
    uint8_t hello[12] = {0xD4, 'd', 'k', 'v', 1, (uint8_t)strlen(path), 0, 0, 0xFF, 0xFF, 0xFF};
    dkv_put_le16(hello + 6, (uint16_t)login.len);
    put(to, hello, sizeof hello);
    put(to, path, strlen(path));
    put(to, login.data, login.len);
}

static inline void put_frame(dkv_buf *to, dkv_slice content) {
    uint8_t head[4];
    dkv_put_le32(head, (uint32_t)content.len);
    put(to, head, sizeof head);
    put(to, content.data, content.len);
}

static inline void put_request(dkv_buf *to, uint64_t id, const dkv_request *request) {
    dkv_buf batch = {0};
    CHECK(dkv_wire_put_request(&batch, id, request) == DKV_OK);
    put_frame(to, dkv_buf_slice(&batch));
    dkv_buf_free(&batch);
}

#endif
