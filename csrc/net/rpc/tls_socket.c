#include "rpc/tls_socket.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/err.h"
#include "model/request.h"
#include "rpc/internal.h"

#define ALERT 21 /* the first byte of a server that refuses the handshake */

/* For the key exchange. Otherwise strangers could choose a group that costs many times as much. */
#define GROUPS "X25519:P-256"
/* For TLS 1.2: those of the kind that TLS 1.3 has kept. */
#define CIPHERS "ECDHE+AESGCM:ECDHE+CHACHA20"

struct dkv_tls_socket {
    SSL *ssl;
    dkv_identity *identity;
    int fd;
    char *host;      /* a client: to which it connects; NULL: this is a server */
    bool has_begun;  /* the other end speaks TLS */
    bool is_foreign; /* a client: the server does not */
    bool is_over;
    bool has_failed; /* then is_over, too */
};

/* ---- the socket ---- */

/* OpenSSL's own functions for sockets raise SIGPIPE when the peer has gone. */
static int fd_of(BIO *bio) {
    return ((const dkv_tls_socket *)BIO_get_data(bio))->fd;
}

static int write_bytes(BIO *bio, const char *bytes, int len) {
    ssize_t n = send(fd_of(bio), bytes, (size_t)len, MSG_NOSIGNAL);
    BIO_clear_retry_flags(bio);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) BIO_set_retry_write(bio);
    return (int)n;
}

/* Leaves the answer of a server without TLS in the socket. */
static int read_bytes(BIO *bio, char *to, int len) {
    dkv_tls_socket *s = BIO_get_data(bio);
    ssize_t n = s->has_begun ? 1 : recv(s->fd, to, 1, MSG_PEEK);
    BIO_clear_retry_flags(bio);
    if (n > 0) {
        s->is_foreign = !s->has_begun && *to != DKV_TLS_FIRST_BYTE && *to != ALERT;
        if (s->is_foreign) return -1;
        s->has_begun = true;
        n = recv(s->fd, to, (size_t)len, 0);
    }
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) BIO_set_retry_read(bio);
    if (n == 0) BIO_set_flags(bio, BIO_FLAGS_IN_EOF);
    return (int)n;
}

static long control(BIO *bio, int what, long number, void *data) {
    (void)number;
    (void)data;
    if (what == BIO_CTRL_EOF) return BIO_test_flags(bio, BIO_FLAGS_IN_EOF) != 0;
    return what == BIO_CTRL_FLUSH; /* nothing is buffered */
}

static BIO_METHOD *method;

static void make_method(void) {
    method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "dkv");
    bool ok = method && BIO_meth_set_write(method, write_bytes) == 1 &&
              BIO_meth_set_read(method, read_bytes) == 1 && BIO_meth_set_ctrl(method, control) == 1;
    if (!ok) abort();
}

/* Returns false if there is no memory. */
static bool use_socket(dkv_tls_socket *s) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, make_method);
    BIO *bio = BIO_new(method);
    if (!bio) return false;
    BIO_set_data(bio, s);
    BIO_set_init(bio, 1);
    SSL_set_bio(s->ssl, bio, bio); /* takes it */
    return true;
}

/* ---- start and end ---- */

/* dkv_tls_socket_recognise checks the certificate later. */
static int accept_any(int ok, X509_STORE_CTX *context) {
    (void)ok;
    (void)context;
    return 1;
}

/* Owned by the caller, or NULL. Sessions are not resumed: each connection shows its certificate. */
static SSL_CTX *context_new(const dkv_identity *identity, bool is_client) {
    SSL_CTX *context = SSL_CTX_new(is_client ? TLS_client_method() : TLS_server_method());
    if (!context) return NULL;
    SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET |
                                     SSL_OP_CIPHER_SERVER_PREFERENCE |
                                     SSL_OP_IGNORE_UNEXPECTED_EOF);
    /* This fails if the system forbids one of the groups. Then its own list applies. */
    (void)SSL_CTX_set1_groups_list(context, GROUPS);
    SSL_CTX_set_num_tickets(context, 0);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
                                  SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_read_ahead(context, 1);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, accept_any);
    bool ok = SSL_CTX_set_cipher_list(context, CIPHERS) == 1;
    if (ok && (!identity->certificate || dkv_identity_show(identity, context))) return context;
    SSL_CTX_free(context);
    return NULL;
}

static dkv_tls_socket *socket_new(dkv_tls *tls, int fd, bool is_client) {
    dkv_tls_socket *s = calloc(1, sizeof *s);
    if (!s) return NULL;
    s->fd = fd;
    s->identity = dkv_identity_retain(dkv_tls_identity(tls));
    void **context = &s->identity->contexts[is_client];
    if (!*context) *context = context_new(s->identity, is_client);
    if (*context) s->ssl = SSL_new(*context);
    if (s->ssl && use_socket(s)) return s;
    dkv_tls_socket_del(s);
    return NULL;
}

dkv_tls_socket *dkv_tls_socket_new(dkv_tls *tls, int fd) {
    return socket_new(tls, fd, false);
}

dkv_tls_socket *dkv_tls_socket_connect(dkv_tls *tls, int fd, const char *host) {
    dkv_tls_socket *s = socket_new(tls, fd, true);
    if (!s) return NULL;
    s->host = strdup(host);
    if (s->host) return s;
    dkv_tls_socket_del(s);
    return NULL;
}

void dkv_tls_socket_del(dkv_tls_socket *s) {
    if (!s) return;
    SSL_free(s->ssl);
    dkv_identity_release(s->identity);
    free(s->host);
    free(s);
}

/* ---- the handshake ---- */

/* Call it after a function of OpenSSL that has failed, before which the list of errors was empty.
 * Returns true if it only has to wait. */
static bool must_wait(const dkv_tls_socket *s, int result) {
    int error = SSL_get_error(s->ssl, result);
    return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE;
}

dkv_tls_progress dkv_tls_socket_greet(dkv_tls_socket *s) {
    uint8_t first;
    if (!s->host && !s->has_begun) {
        ssize_t n = recv(s->fd, &first, 1, MSG_PEEK);
        if (n < 0 && (errno == EAGAIN || errno == EINTR)) return DKV_TLS_WAITS;
        if (n <= 0) return DKV_TLS_FAILED;
        if (first != DKV_TLS_FIRST_BYTE) return DKV_TLS_UNENCRYPTED;
        s->has_begun = true;
    }
    ERR_clear_error();
    int result = s->host ? SSL_connect(s->ssl) : SSL_accept(s->ssl);
    if (result == 1) return DKV_TLS_DONE;
    if (s->is_foreign) return DKV_TLS_UNENCRYPTED;
    return must_wait(s, result) ? DKV_TLS_WAITS : DKV_TLS_FAILED;
}

/* Writes the certificates that the client has shown, its own first, in the format PEM. NULL: there
 * is none, or no memory. The caller frees the result with BIO_free. */
static BIO *shown_by(const dkv_tls_socket *s) {
    X509 *own = SSL_get1_peer_certificate(s->ssl);
    STACK_OF(X509) *others = SSL_get_peer_cert_chain(s->ssl); /* borrows */
    BIO *text = own ? BIO_new(BIO_s_mem()) : NULL;
    bool ok = text && PEM_write_bio_X509(text, own) == 1;
    for (int i = 0; ok && i < sk_X509_num(others); i++) {
        ok = PEM_write_bio_X509(text, sk_X509_value(others, i)) == 1;
    }
    ok = ok && BIO_write(text, "", 1) == 1; /* the NUL */
    X509_free(own);
    if (ok) return text;
    BIO_free(text);
    return NULL;
}

int dkv_tls_socket_check_server(const dkv_tls_socket *s, char *why) {
    char *text;
    BIO *shown = shown_by(s);
    snprintf(why, DKV_DETAIL_MAX, "it has no certificate");
    if (!shown) return DKV_ERR_UNAUTHENTICATED;
    BIO_get_mem_data(shown, &text);
    int err = dkv_identity_check_server(s->identity, text, text, s->host, why);
    BIO_free(shown);
    return err;
}

static void copy_name(const dkv_tls_socket *s, dkv_tls_owner *owner) {
    X509 *own = SSL_get1_peer_certificate(s->ssl);
    const X509_NAME *subject = X509_get_subject_name(own);
    int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    uint8_t *text = NULL;
    int len = 0;
    if (at >= 0) {
        len =
            ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
    }
    dkv_tls_owner_set_name(owner, (dkv_slice){text, len > 0 ? (size_t)len : 0});
    OPENSSL_free(text);
    X509_free(own);
}

int dkv_tls_socket_recognise(const dkv_tls_socket *s, dkv_logins *logins, dkv_caller *caller,
                             bool *has_shown_one, char *why) {
    dkv_tls_owner owner;
    char *text;
    BIO *shown = shown_by(s);
    *has_shown_one = shown != NULL;
    snprintf(why, DKV_DETAIL_MAX, DKV_TLS_NO_CERTIFICATE);
    if (!shown) return DKV_ERR_UNAUTHENTICATED;
    BIO_get_mem_data(shown, &text);
    int err = dkv_identity_check(s->identity, text, text, false, "your", why);
    if (!err) {
        copy_name(s, &owner);
        owner.is_node = dkv_certificate_is_of_node(text);
        err = dkv_logins_recognise(logins, &owner, caller, why);
    }
    BIO_free(shown);
    return err;
}

/* ---- data ---- */

ssize_t dkv_tls_socket_recv(dkv_tls_socket *s, uint8_t *to, size_t size) {
    size_t len = 0;
    ERR_clear_error();
    while (len < size && !s->is_over) {
        size_t n = 0;
        int result = SSL_read_ex(s->ssl, to + len, size - len, &n);
        len += n;
        if (result == 1) continue;
        if (must_wait(s, result)) break;
        s->is_over = true;
        s->has_failed = SSL_get_error(s->ssl, result) != SSL_ERROR_ZERO_RETURN;
    }
    if (len || (s->is_over && !s->has_failed)) return (ssize_t)len;
    errno = s->is_over ? ECONNRESET : EAGAIN;
    return -1;
}

ssize_t dkv_tls_socket_send(dkv_tls_socket *s, const uint8_t *bytes, size_t len) {
    size_t sent;
    ERR_clear_error();
    int result = SSL_write_ex(s->ssl, bytes, len, &sent);
    if (result == 1) return (ssize_t)sent;
    errno = must_wait(s, result) ? EAGAIN : ECONNRESET;
    return -1;
}

bool dkv_tls_socket_is_over(const dkv_tls_socket *s) {
    return s->is_over;
}

const dkv_tls_functions dkv_tls_linked = {
    .load = dkv_tls_new,
    .unload = dkv_tls_del,
    .connect = dkv_tls_socket_connect,
    .greet = dkv_tls_socket_greet,
    .check_server = dkv_tls_socket_check_server,
    .recv = dkv_tls_socket_recv,
    .send = dkv_tls_socket_send,
    .is_over = dkv_tls_socket_is_over,
    .del = dkv_tls_socket_del,
};

void dkv_tls_socket_finish(dkv_tls_socket *s) {
    ERR_clear_error();
    SSL_shutdown(s->ssl);
}
