#include "rpc/gateway.h"

#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "rpc/names.h"
#include "rpc/native.h"

#define BEGIN DKV_NATIVE_MAGIC, 'v', 'i', 'a'

enum { FLAG_AT = 4, LEN_AT = 5, CLUSTER_AT = 6, ID_AT = 14, ANSWER_BYTES = 5 };

bool dkv_gateway_begins(dkv_slice received) {
    static const uint8_t expected[] = {BEGIN};
    size_t known = received.len < sizeof expected ? received.len : sizeof expected;
    return known > 1 && memcmp(received.data, expected, known) == 0;
}

size_t dkv_gateway_read(dkv_slice received, dkv_gateway_request *out) {
    if (received.len < ID_AT) return ID_AT;
    const uint8_t *at = received.data;
    size_t len = at[LEN_AT];
    if (len > DKV_NAME_MAX || at[FLAG_AT] > 1) return 0;
    if (received.len < ID_AT + len) return ID_AT + len;
    if (memchr(at + ID_AT, 0, len)) return 0;
    *out =
        (dkv_gateway_request){.cluster_id = dkv_le64(at + CLUSTER_AT), .is_passed_on = at[FLAG_AT]};
    memcpy(out->id, at + ID_AT, len);
    return ID_AT + len;
}

void dkv_gateway_answer(int fd, bool is_accepted) {
    const uint8_t answer[ANSWER_BYTES] = {BEGIN, is_accepted};
    ssize_t sent = send(fd, answer, sizeof answer, MSG_DONTWAIT | MSG_NOSIGNAL);
    (void)sent; /* it fails only if the client has gone */
}

static bool send_request(int fd, const dkv_gateway_request *request) {
    size_t len = strlen(request->id);
    uint8_t bytes[ID_AT + sizeof request->id] = {BEGIN, request->is_passed_on, (uint8_t)len};
    dkv_put_le64(bytes + CLUSTER_AT, request->cluster_id);
    memcpy(bytes + ID_AT, request->id, len + 1);
    return send(fd, bytes, ID_AT + len, MSG_NOSIGNAL) == (ssize_t)(ID_AT + len);
}

static bool receive_answer(int fd, uint8_t answer[ANSWER_BYTES], uint32_t timeout_ms) {
    for (size_t len = 0; len < ANSWER_BYTES;) {
        if (poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, (int)timeout_ms) <= 0)
            return false;
        ssize_t n = recv(fd, answer + len, ANSWER_BYTES - len, 0);
        if (n <= 0) return false;
        len += (size_t)n;
    }
    return dkv_gateway_begins((dkv_slice){answer, ANSWER_BYTES});
}

int dkv_gateway_ask(const char *address, const dkv_gateway_request *request, uint32_t timeout_ms) {
    uint8_t answer[ANSWER_BYTES];
    const char *failure;
    dkv_place peer;
    int fd = dkv_names_connect(address, timeout_ms, &peer, &failure);
    if (fd < 0) return DKV_GATEWAY_FAILED;
    bool is_answered = send_request(fd, request) && receive_answer(fd, answer, timeout_ms);
    if (is_answered && answer[FLAG_AT] == 1) return fd;
    close(fd);
    return is_answered ? DKV_GATEWAY_NO_MEMBER : DKV_GATEWAY_FAILED;
}
