/* Translates gRPC's reasons for the end of a call or a stream into dkv's words, because gRPC's
 * texts describe its internals ("tcp handshaker shutdown"). With DKV_GRPC_LOG=1 gRPC logs the
 * original text to standard error.
 *
 * gRPC does not tell whether a text comes from the peer or from gRPC itself. dkv's own sentences
 * must pass unchanged: they begin with a lower-case letter and contain none of the phrases
 * below. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "rpc/internal.h"

#define FOREIGN "another service answers there, not a dkv node"
#define NO_TLS "this server does not encrypt: connect without `tls`, or set `tls` for its nodes"
#define TEXT_MAX 1024u /* bytes of a text that are searched: the cause comes last */

/* The first row whose phrase is in the text counts, so causes come before their effects. */
static const struct {
    const char *grpc;
    const char *plain;
} reasons[] = {
    {"wrong version number", NO_TLS},
    {"Connection refused", DKV_RPC_REFUSED},
    {"Domain name not found", DKV_RPC_NO_NAME},
    {"Name or service not known", DKV_RPC_NO_NAME},
    {"No address associated", DKV_RPC_NO_NAME},
    {"DNS", DKV_RPC_NO_RESOLVER},
    {"name resolution", DKV_RPC_NO_RESOLVER},
    {"No route to host", DKV_RPC_NO_ROUTE},
    {"etwork is unreachable", DKV_RPC_NO_NETWORK},
    {"Too many open files", "too many open files"},
    {"http1.x", FOREIGN},
    {"HTTP/2", FOREIGN},
    {"http2 header", FOREIGN},
    {"Method not found", FOREIGN},
    {"timed out", "no answer in time"},
    {"watchdog timeout", "no answer in time"},
    {"ping timeout", "no answer in time"},
    {"Deadline Exceeded", "no answer in time"},
    {"handshaker shutdown", "no answer in time"}, /* connecting took too long */
    {"reset by peer", "connection closed"},
    {"Broken pipe", "connection closed"},
    {"Socket closed", "connection closed"},
    {"tream closed", "connection closed"},
    {"ransport closed", "connection closed"},
    {"Endpoint read failed", "connection closed"},
    {"GOAWAY", "connection closed"},
    {"RST_STREAM", "connection closed"},
    {"failed to connect", "the connection failed"},
    {"connections to all backends", "the connection failed"},
    {"empty address list", "the host has no address"},
    {"recvmsg:", "the connection failed"},
    {"sendmsg:", "the connection failed"},
};

/* Copies the sentence of dkv's that the text encloses, if there is one. */
static bool copy_enclosed(char to[DKV_RPC_DETAIL_MAX], const char *text) {
    const char *from = strstr(text, DKV_RPC_REASON_BEGIN);
    const char *end = from ? strstr(from, DKV_RPC_REASON_END) : NULL;
    if (!end) return false;
    from += strlen(DKV_RPC_REASON_BEGIN);
    snprintf(to, DKV_RPC_DETAIL_MAX, "%.*s", (int)(end - from), from);
    return true;
}

/* Returns the translation, or NULL if the text is dkv's own. */
static const char *plain_of(const char *text, int err) {
    for (size_t i = 0; i < sizeof reasons / sizeof *reasons; i++) {
        if (strstr(text, reasons[i].grpc)) return reasons[i].plain;
    }
    if (*text < 'A' || *text > 'Z') return NULL;
    return err == DKV_ERR_UNAVAILABLE ? "the connection failed" : dkv_err_sentence(err);
}

int dkv_rpc_reason_copy(char to[DKV_RPC_DETAIL_MAX], int err, grpc_slice from) {
    char text[TEXT_MAX];
    size_t len = GRPC_SLICE_LENGTH(from) < TEXT_MAX ? GRPC_SLICE_LENGTH(from) : TEXT_MAX - 1;
    memcpy(text, GRPC_SLICE_START_PTR(from), len);
    text[len] = 0;
    if (err && copy_enclosed(to, text)) return DKV_ERR_UNAUTHENTICATED;
    const char *plain = err ? plain_of(text, err) : NULL;
    dkv_rpc_detail_copy(to, from);
    if (plain) snprintf(to, DKV_RPC_DETAIL_MAX, "%s", plain);
    return plain && strcmp(plain, NO_TLS) == 0 ? DKV_ERR_UNAUTHENTICATED : err;
}
