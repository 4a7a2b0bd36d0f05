/* TLS without gRPC, for connections whose sockets do not block. It uses the same files as gRPC's
 * connections. A server treats clients in the same way, too (rpc/tls.h): it completes the handshake
 * with everybody, and then says whether their certificate is valid. */
#ifndef DKV_RPC_TLS_SOCKET_H
#define DKV_RPC_TLS_SOCKET_H

#include <sys/types.h>

#include "rpc/login.h"
#include "rpc/tls.h"

#define DKV_TLS_FIRST_BYTE 22 /* of a handshake */

typedef struct dkv_tls_socket dkv_tls_socket;

/* The server's end: begins to encrypt the connection `fd` (borrows), with the latest files. NULL:
 * there is no memory. */
dkv_tls_socket *dkv_tls_socket_new(dkv_tls *tls, int fd);

/* The client's end of a connection to `host`, which need not be open yet. */
dkv_tls_socket *dkv_tls_socket_connect(dkv_tls *tls, int fd, const char *host);

typedef enum dkv_tls_progress {
    DKV_TLS_WAITS,       /* more bytes must arrive, or leave */
    DKV_TLS_DONE,        /* the connection is encrypted */
    DKV_TLS_FAILED,      /* it cannot be used */
    DKV_TLS_UNENCRYPTED, /* the other end does not speak TLS; nothing was received */
} dkv_tls_progress;

/* Goes on with the handshake. This takes some tenths of a millisecond: the functions for one socket
 * must not run at the same time, but otherwise any thread may call them without a lock. */
dkv_tls_progress dkv_tls_socket_greet(dkv_tls_socket *s);

/* A client: checks the server's certificate after the handshake. Errors: those of
 * dkv_identity_check_server. */
int dkv_tls_socket_check_server(const dkv_tls_socket *s, char *why);

/* Finds out who the client is by its certificate, see dkv_logins_recognise. UNAUTHENTICATED, with a
 * sentence in `why` (DKV_DETAIL_MAX bytes); *has_shown_one says whether there was a certificate. */
int dkv_tls_socket_recognise(const dkv_tls_socket *s, dkv_logins *logins, dkv_caller *caller,
                             bool *has_shown_one, char *why);

/* As recv and send, with errno EAGAIN or ECONNRESET. Fewer bytes than `size` mean that no more have
 * arrived. After an error of `send`, the next call must begin with the same bytes. */
ssize_t dkv_tls_socket_recv(dkv_tls_socket *s, uint8_t *to, size_t size);
ssize_t dkv_tls_socket_send(dkv_tls_socket *s, const uint8_t *bytes, size_t len);

/* Whether the client has ended the connection, which the next recv will report. */
bool dkv_tls_socket_is_over(const dkv_tls_socket *s);

/* Tells the client that nothing more will be sent. */
void dkv_tls_socket_finish(dkv_tls_socket *s);

/* Accepts NULL. */
void dkv_tls_socket_del(dkv_tls_socket *s);

/* These functions, for code that may run without OpenSSL. */
typedef struct dkv_tls_functions {
    int (*load)(const dkv_tls_files *files, dkv_tls **out, char *why); /* dkv_tls_new */
    void (*unload)(dkv_tls *tls);
    dkv_tls_socket *(*connect)(dkv_tls *tls, int fd, const char *host);
    dkv_tls_progress (*greet)(dkv_tls_socket *s);
    int (*check_server)(const dkv_tls_socket *s, char *why);
    ssize_t (*recv)(dkv_tls_socket *s, uint8_t *to, size_t size);
    ssize_t (*send)(dkv_tls_socket *s, const uint8_t *bytes, size_t len);
    bool (*is_over)(const dkv_tls_socket *s);
    void (*del)(dkv_tls_socket *s);
} dkv_tls_functions;

extern const dkv_tls_functions dkv_tls_linked;

#endif
