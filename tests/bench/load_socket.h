/* A connection of a load generator to a server on this machine, which never blocks. It uses TLS if
 * LOAD_TLS in the environment names a directory of `dkv tls`, and then accepts any server. */
#ifndef DKV_TESTS_LOAD_SOCKET_H
#define DKV_TESTS_LOAD_SOCKET_H

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include "load.h"

#define LOAD_READ_BYTES 65536u

typedef struct load_socket {
    int fd;
    SSL *tls; /* may be NULL */
} load_socket;

/* `directory` has the client's certificate and key. */
static inline SSL *load_begin_tls(int fd, const char *directory) {
    char certificate[PATH_MAX], key[PATH_MAX];
    snprintf(certificate, sizeof certificate, "%s/client.pem", directory);
    snprintf(key, sizeof key, "%s/client.key", directory);
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    if (!context || SSL_CTX_use_certificate_chain_file(context, certificate) != 1 ||
        SSL_CTX_use_PrivateKey_file(context, key, SSL_FILETYPE_PEM) != 1) {
        load_fail(directory, "has no certificate for clients");
    }
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE);
    SSL_CTX_set_read_ahead(context, 1);
    SSL_CTX_set_default_read_buffer_len(context, LOAD_READ_BYTES);
    SSL *tls = SSL_new(context);
    SSL_CTX_free(context);
    if (!tls || !SSL_set_fd(tls, fd) || SSL_connect(tls) != 1) load_fail("TLS", "no handshake");
    return tls;
}

/* Only the port of `server` counts. */
static inline struct sockaddr_in load_address(const char *server) {
    const char *colon = strrchr(server, ':');
    struct sockaddr_in address = {.sin_family = AF_INET};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    address.sin_port = htons((uint16_t)(colon ? strtoul(colon + 1, NULL, 10) : 0));
    return address;
}

static inline load_socket load_connect(const char *server) {
    const char *directory = getenv("LOAD_TLS");
    struct sockaddr_in address = load_address(server);
    int one = 1, fd = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(fd, (struct sockaddr *)&address, sizeof address))
        load_fail(server, strerror(errno));
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    load_socket connected = {fd, directory ? load_begin_tls(fd, directory) : NULL};
    fcntl(fd, F_SETFL, O_NONBLOCK);
    return connected;
}

/* The bytes that a call has moved; 0 if it would have to wait. */
static inline size_t load_moved(const load_socket *s, ssize_t result, const char *call) {
    if (result > 0) return (size_t)result;
    int reason = s->tls ? SSL_get_error(s->tls, (int)result) : 0;
    if (reason == SSL_ERROR_WANT_READ || reason == SSL_ERROR_WANT_WRITE) return 0;
    if (!s->tls && result < 0 && errno == EAGAIN) return 0;
    load_fail(call, result ? strerror(errno) : "the server closed the connection");
    return 0;
}

/* Returns how many bytes it has sent. */
static inline size_t load_send(const load_socket *s, const uint8_t *bytes, size_t len) {
    ssize_t n = s->tls ? SSL_write(s->tls, bytes, (int)len) : send(s->fd, bytes, len, MSG_NOSIGNAL);
    return load_moved(s, n, "send");
}

/* Appends bytes that have arrived, if any. */
static inline void load_receive(const load_socket *s, dkv_buf *in) {
    size_t n;
    do {
        if (dkv_buf_reserve(in, LOAD_READ_BYTES)) load_fail("recv", "no memory");
        uint8_t *to = in->data + in->len;
        size_t room = in->cap - in->len;
        ssize_t result = s->tls ? SSL_read(s->tls, to, (int)room) : recv(s->fd, to, room, 0);
        n = load_moved(s, result, "recv");
        in->len += n;
    } while (n && s->tls && SSL_has_pending(s->tls));
}

#endif
