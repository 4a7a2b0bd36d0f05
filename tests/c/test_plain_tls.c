/* Tests of the plain listener with TLS and users: clients that log in, strangers and a stop
 * meanwhile. Each node is served by three threads, so run them also with the thread sanitizer. */
#include <errno.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/resource.h>

#include "host_fixture.h"
#include "native_messages.h"
#include "plain/plain.h"
#include "rpc/internal.h"
#include "rpc/issue.h"
#include "rpc/native_internal.h"

#define CLIENTS 24u
#define FILE_LEN 96u
#define LOGIN(text) ((dkv_slice){(const uint8_t *)(text), sizeof(text) - 1})

/* ---- nodes ---- */

static char stored[160]; /* the password "sesame"; cheap to check */
static char *everything[] = {(char *)""};
static dkv_user alice = {
    .name = (char *)"alice", .password = stored, .read = {everything, 1}, .write = {everything, 1}};
static char long_name[DKV_CALLER_MAX + 1];
static dkv_user all_users[2];
static const dkv_users users = {all_users, 2};

static void make_users(void) {
    uint8_t salt[16] = {0}, key[32];
    CHECK(EVP_PBE_scrypt("sesame", 6, salt, sizeof salt, 1024, 8, 1, 1 << 25, key, sizeof key) ==
          1);
    int len = snprintf(stored, sizeof stored, "scrypt:1024:8:1:%032d:", 0);
    memset(long_name, 'a', DKV_CALLER_MAX);
    all_users[0] = all_users[1] = alice;
    all_users[1].name = long_name;
    for (size_t i = 0; i < sizeof key; i++) len += sprintf(stored + len, "%02x", key[i]);
}

static void write_paths(const cluster *c, const char *name, char paths[3][FILE_LEN]) {
    snprintf(paths[0], FILE_LEN, "%s/%s.pem", c->dir, name);
    snprintf(paths[1], FILE_LEN, "%s/%s.key", c->dir, name);
    snprintf(paths[2], FILE_LEN, "%s/authority.pem", c->dir);
}

static void issue(const cluster *c, const char *name, bool is_node) {
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_issue_certificate(&(dkv_issue){c->dir, name, "", is_node, 1}, why) == DKV_OK);
}

static cluster *start_secured(void) {
    cluster *c = new_cluster();
    signal(SIGPIPE, SIG_IGN); /* as dkv-node does */
    make_users();
    issue(c, "alice", false);
    for (unsigned i = 0; i < NODES_MAX; i++) {
        char paths[3][FILE_LEN];
        dkv_host_options options = options_of(c, i);
        issue(c, options.id, true);
        write_paths(c, options.id, paths);
        options.tls = (dkv_tls_files){paths[0], paths[1], paths[2], options.id};
        options.users = &users;
        start_with(c, i, &options);
    }
    return c;
}

/* ---- clients ---- */

typedef struct client {
    SSL *ssl;
    int fd;
} client;

static int connect_to(const cluster *c, unsigned i) {
    return connect_client(dkv_host_plain(c->nodes[i].host));
}

/* With the certificate of `name`, or without one. */
static client open_at(const cluster *c, const char *address, const char *name) {
    char paths[3][FILE_LEN];
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    if (name) {
        write_paths(c, name, paths);
        CHECK(SSL_CTX_use_certificate_file(context, paths[0], SSL_FILETYPE_PEM) == 1);
        CHECK(SSL_CTX_use_PrivateKey_file(context, paths[1], SSL_FILETYPE_PEM) == 1);
    }
    client made = {SSL_new(context), connect_client(address)};
    SSL_CTX_free(context);
    CHECK(SSL_set_fd(made.ssl, made.fd) == 1 && SSL_connect(made.ssl) == 1);
    return made;
}

static client open_client(const cluster *c, unsigned i, bool has_certificate) {
    return open_at(c, dkv_host_plain(c->nodes[i].host), has_certificate ? "alice" : NULL);
}

static void close_client(client *made) {
    SSL_free(made->ssl);
    close(made->fd);
}

static void send_text(const client *to, const char *text) {
    CHECK(SSL_write(to->ssl, text, (int)strlen(text)) == (int)strlen(text));
}

static bool receives(const client *from, const char *expected) {
    char text[256];
    int len = (int)strlen(expected), at = 0;
    while (at < len) {
        int n = SSL_read(from->ssl, text + at, len - at);
        if (n <= 0) return false;
        at += n;
    }
    return memcmp(text, expected, (size_t)len) == 0;
}

/* Sends and frees the bytes. */
static void send_all(const client *to, dkv_buf *bytes) {
    CHECK(SSL_write(to->ssl, bytes->data, (int)bytes->len) == (int)bytes->len);
    dkv_buf_free(bytes);
}

static void receive(const client *from, uint8_t *to, size_t len) {
    for (size_t at = 0; at < len;) {
        int n = SSL_read(from->ssl, to + at, (int)(len - at));
        CHECK(n > 0);
        at += (size_t)n;
    }
}

/* Begins a session in dkv's own protocol with this login. */
static void say_hello(const client *to, dkv_slice login) {
    dkv_buf bytes = {0};
    put_hello(&bytes, SESSION, login);
    send_all(to, &bytes);
}

/* Receives the node's welcome and the error that follows. */
static int refusal(const client *from) {
    uint8_t bytes[16];
    receive(from, bytes, sizeof bytes);
    CHECK(bytes[0] == DKV_NATIVE_MAGIC && bytes[11] == 1); /* the frame END */
    return (int32_t)dkv_le32(bytes + 12);
}

/* Waits until the nodes have connected to each other. */
static void await_write(const cluster *c) {
    client writer = open_client(c, 0, true);
    char first;
    do {
        char rest[DKV_REDIS_ERROR_MAX];
        send_text(&writer, "SET first x\r\n");
        CHECK(SSL_read(writer.ssl, &first, 1) == 1 && SSL_read(writer.ssl, rest, sizeof rest) > 0);
    } while (first != '+');
    close_client(&writer);
}

/* ---- tests ---- */

/* A third of the clients has a certificate, a third the password, and a third neither. */
static void users_are_served_beside_strangers(void) {
    cluster *c = start_secured();
    client clients[CLIENTS];
    await_write(c);
    for (unsigned i = 0; i < CLIENTS; i++) clients[i] = open_client(c, i % 2, i % 3 == 0);
    for (unsigned i = 0; i < CLIENTS; i++) {
        if (i % 3 == 1) send_text(&clients[i], "AUTH alice sesame\r\n");
        if (i % 3 == 2) send_text(&clients[i], "AUTH alice guess\r\n");
        send_text(&clients[i], "GET first\r\nSET second y\r\n");
    }
    for (unsigned i = 0; i < CLIENTS; i++) {
        if (i % 3 == 1) CHECK(receives(&clients[i], "+OK\r\n"));
        if (i % 3 == 2) {
            CHECK(receives(&clients[i], "-WRONGPASS " DKV_LOGIN_WRONG "\r\n-NOAUTH"));
        } else {
            CHECK(receives(&clients[i], "$1\r\nx\r\n+OK\r\n"));
        }
        close_client(&clients[i]);
    }
    end_cluster(c);
}

/* A node may stop while clients wait for a handshake or the check of a password. */
static void a_stop_ends_logins(void) {
    cluster *c = start_secured();
    client clients[CLIENTS];
    for (unsigned i = 0; i < CLIENTS; i++) {
        if (i % 2) {
            clients[i] = (client){.fd = connect_to(c, 0)};
            CHECK(send(clients[i].fd, "\x16\x03\x01\x02", 4, MSG_NOSIGNAL) == 4);
        } else {
            char text[64];
            clients[i] = open_client(c, 0, false);
            snprintf(text, sizeof text, "AUTH alice %u\r\n", i);
            send_text(&clients[i], text);
        }
    }
    CHECK(stop(c, 0) == DKV_OK);
    for (unsigned i = 0; i < CLIENTS; i++) close_client(&clients[i]);
    end_cluster(c);
}

/* Lets strangers have no more than `n` connections, together with users, and makes them old. */
static void limit_connections(dkv_host *host, unsigned n) {
    dkv_lock_take(&host->lock);
    host->plain->connections_max = n;
    for (dkv_plain_connection *each = host->plain->connections; each; each = each->next) {
        each->since_ns -= 2 * (int64_t)1000000000;
    }
    dkv_lock_release(&host->lock);
}

/* A client who has not logged in for a while makes room for another one: whether it is silent, has
 * not finished its hello, or was refused. This holds for both ports. */
static void old_strangers_make_room(void) {
    cluster *c = start_secured();
    dkv_host *host = c->nodes[0].host;
    client strangers[4], others[4];
    client user = open_client(c, 0, true), native = open_client(c, 0, true);
    dkv_buf endless = {0};
    say_hello(&native, (dkv_slice){0});
    CHECK(receives(&native,
                   "\xD4"
                   "dkv"));
    send_text(&user, "PING\r\n");
    CHECK(receives(&user, "+PONG\r\n"));
    for (int i = 0; i < 4; i++) strangers[i] = open_client(c, 0, false);
    say_hello(&strangers[1], (dkv_slice){0});
    CHECK(refusal(&strangers[1]) == DKV_ERR_UNAUTHENTICATED);
    say_hello(&strangers[2], LOGIN("alice\0guess"));
    CHECK(refusal(&strangers[2]) == DKV_ERR_UNAUTHENTICATED);
    put_hello(&endless, SESSION, (dkv_slice){0});
    dkv_put_le16(endless.data + 6, DKV_NATIVE_LOGIN_MAX);
    send_all(&strangers[3], &endless);
    limit_connections(host, 6);
    for (int i = 0; i < 4; i++) {
        const char *ports[] = {dkv_host_plain(host), c->map->members[0].address};
        others[i] = open_at(c, ports[i % 2], "alice");
        send_text(&others[i], "PING\r\n");
        CHECK(receives(&others[i], "+PONG\r\n"));
    }
    for (int i = 0; i < 4; i++) {
        CHECK(!receives(&strangers[i], "+"));
        close_client(&strangers[i]);
        close_client(&others[i]);
    }
    send_text(&user, "PING\r\n");
    CHECK(receives(&user, "+PONG\r\n"));
    close_client(&user);
    close_client(&native);
    end_cluster(c);
}

/* If a client sends a password, its certificate does not count. */
static void a_login_comes_before_a_certificate(void) {
    cluster *c = start_secured();
    for (int i = 0; i < 2; i++) {
        client user = open_client(c, 0, i);
        say_hello(&user, LOGIN("alice\0guess"));
        CHECK(refusal(&user) == DKV_ERR_UNAUTHENTICATED);
        close_client(&user);
        user = open_client(c, 0, i);
        say_hello(&user, LOGIN("alice\0sesame"));
        CHECK(receives(&user,
                       "\xD4"
                       "dkv"));
        close_client(&user);
    }
    end_cluster(c);
}

static void ignore_result(dkv_login *login) {
    (void)login;
}

/* Sends a wrong password from this address. */
static int guess(dkv_logins *logins, const char *address) {
    static dkv_login waiting[256];
    static unsigned n;
    char password[16];
    bool is_known;
    CHECK(n < 256);
    waiting[n] = (dkv_login){.done = ignore_result};
    snprintf(password, sizeof password, "guess %u", n);
    return dkv_logins_check(logins, address, "alice", password, &waiting[n++], &is_known);
}

/* The limit of wrong passwords counts for one IPv4 address, also on a socket for IPv6. */
static void ipv4_addresses_have_separate_limits(void) {
    dkv_logins *logins;
    make_users();
    CHECK(dkv_logins_new(&users, &logins) == DKV_OK);
    while (guess(logins, "[::ffff:10.0.0.1]:1") == DKV_OK) {
    }
    CHECK(guess(logins, "[::ffff:10.0.0.2]:1") == DKV_OK);
    dkv_logins_stop(logins);
    dkv_logins_del(logins);
}

static sem_t arrived, released;

/* Keeps the thread that checks passwords. */
static void hold_thread(dkv_login *login) {
    (void)login;
    sem_post(&arrived);
    sem_wait(&released);
}

/* A call that waits for the check of its password needs memory, and strangers can send many. */
static void few_clients_wait_for_the_same_check(void) {
    static dkv_login waiting[1025];
    dkv_login first = {.done = hold_thread};
    dkv_logins *logins;
    bool is_known;
    make_users();
    CHECK(sem_init(&arrived, 0, 0) == 0 && sem_init(&released, 0, 0) == 0);
    CHECK(dkv_logins_new(&users, &logins) == DKV_OK);
    CHECK(dkv_logins_check(logins, "10.0.0.1:1", "alice", "first", &first, &is_known) == DKV_OK);
    sem_wait(&arrived);
    for (int i = 0; i < 1025; i++) {
        waiting[i] = (dkv_login){.done = ignore_result};
        int err = dkv_logins_check(logins, "10.0.0.1:1", "alice", "x", &waiting[i], &is_known);
        CHECK(err == (i < 1024 ? DKV_OK : DKV_ERR_BUSY) && !is_known);
    }
    sem_post(&released);
    dkv_logins_stop(logins);
    dkv_logins_del(logins);
}

/* A hello, a login and a request may arrive at once. The node knows the client only when OpenSSL
 * has read more than strangers may send. */
static void requests_may_follow_the_login_at_once(void) {
    static uint8_t value[12000];
    cluster *c = start_secured();
    dkv_request put = put_of("first", (dkv_slice){value, sizeof value});
    await_write(c);
    for (int i = 0; i < 10; i++) {
        dkv_buf bytes = {0};
        uint8_t reply[13];
        client user = open_client(c, 0, false);
        put_hello(&bytes, SESSION, LOGIN("alice\0sesame"));
        put_request(&bytes, 1, &put);
        send_all(&user, &bytes);
        receive(&user, reply, sizeof reply);
        CHECK(reply[0] == DKV_NATIVE_MAGIC && reply[11] == 0);
        close_client(&user);
    }
    end_cluster(c);
}

/* Makes a certificate like that of alice, with another common name. */
static void rename_owner(const cluster *c, const char *to, dkv_slice common_name) {
    char paths[3][FILE_LEN], authority[3][FILE_LEN];
    write_paths(c, "alice", paths);
    write_paths(c, "authority", authority);
    FILE *from = fopen(paths[0], "r"), *key_file = fopen(authority[1], "r");
    X509 *made = PEM_read_X509(from, NULL, NULL, NULL);
    EVP_PKEY *key = PEM_read_PrivateKey(key_file, NULL, NULL, NULL);
    X509_NAME *subject = X509_NAME_new();
    CHECK(X509_NAME_add_entry_by_NID(subject, NID_commonName, V_ASN1_UTF8STRING, common_name.data,
                                     (int)common_name.len, -1, 0) == 1);
    CHECK(X509_set_subject_name(made, subject) == 1 && X509_sign(made, key, EVP_sha256()) > 0);
    fclose(from);
    fclose(key_file);
    char former_key[FILE_LEN];
    memcpy(former_key, paths[1], FILE_LEN);
    write_paths(c, to, paths);
    FILE *file = fopen(paths[0], "w");
    CHECK(PEM_write_X509(file, made) == 1 && fclose(file) == 0);
    CHECK(link(former_key, paths[1]) == 0);
    X509_NAME_free(subject);
    EVP_PKEY_free(key);
    X509_free(made);
}

/* Calls a method of node 0 through gRPC with the certificate of `name`. */
static int call_as(cluster *c, const char *name) {
    char paths[3][FILE_LEN], why[DKV_DETAIL_MAX];
    dkv_rpc_loop *former = c->loop;
    dkv_rpc_channel *plain = c->channels[0];
    dkv_tls *tls;
    write_paths(c, name, paths);
    CHECK(dkv_tls_new(&(dkv_tls_files){paths[0], paths[1], paths[2], NULL}, &tls, why) == DKV_OK);
    CHECK(dkv_rpc_loop_new(&c->loop) == DKV_OK);
    dkv_rpc_loop_set_tls(c->loop, tls);
    CHECK(dkv_rpc_channel_new(c->loop, c->map->members[0].address, &c->channels[0]) == DKV_OK);
    answer got = call(c, 0, "/dkv.v1.KV/Map", (dkv_slice){0});
    dkv_buf_free(&got.bytes);
    dkv_rpc_channel_del(c->channels[0]);
    dkv_rpc_loop_del(c->loop);
    dkv_tls_del(tls);
    c->loop = former;
    c->channels[0] = plain;
    return got.err;
}

/* A name does not end at a NUL, and not after 64 bytes. */
static void the_whole_common_name_counts(void) {
    cluster *c = start_secured();
    char too_long[100];
    snprintf(too_long, sizeof too_long, "%s%s", long_name, "x");
    rename_owner(c, "same", LOGIN("alice"));
    rename_owner(c, "nul", LOGIN("alice\0x"));
    rename_owner(c, "long", dkv_slice_of(too_long));
    const char *names[] = {"same", "nul", "long"};
    for (int i = 0; i < 3; i++) {
        client user = open_at(c, dkv_host_plain(c->nodes[0].host), names[i]);
        send_text(&user, "PING\r\n");
        CHECK(receives(&user, i ? "-NOAUTH your certificate does not name a user" : "+PONG\r\n"));
        close_client(&user);
        CHECK(call_as(c, names[i]) == (i ? DKV_ERR_UNAUTHENTICATED : DKV_OK));
    }
    end_cluster(c);
}

/* A program that uses the client need not ignore SIGPIPE. */
static void a_closed_connection_raises_no_signal(void) {
    cluster *c = new_cluster();
    char paths[3][FILE_LEN], why[DKV_DETAIL_MAX];
    dkv_tls *tls;
    int ends[2];
    issue(c, "alice", false);
    write_paths(c, "alice", paths);
    CHECK(dkv_tls_new(&(dkv_tls_files){paths[0], paths[1], paths[2], NULL}, &tls, why) == DKV_OK);
    CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
    dkv_tls_socket *s = dkv_tls_socket_connect(tls, ends[0], "localhost");
    close(ends[1]);
    signal(SIGPIPE, SIG_DFL);
    CHECK(dkv_tls_socket_greet(s) == DKV_TLS_FAILED);
    dkv_tls_socket_del(s);
    dkv_tls_del(tls);
    close(ends[0]);
    end_cluster(c);
}

static void copy_notice(void *user, const dkv_notice *notice) {
    snprintf(user, DKV_DETAIL_MAX, "%s", notice->text);
}

/* The log says when the certificate expires, and then that it has expired. */
static void the_log_says_when_a_certificate_expires(void) {
    cluster *c = new_cluster();
    char paths[3][FILE_LEN], why[DKV_DETAIL_MAX], text[DKV_DETAIL_MAX] = "";
    issue(c, "alice", false); /* for one day */
    write_paths(c, "alice", paths);
    for (int i = 0; i < 2; i++) {
        dkv_tls *tls;
        dkv_tls_files files = {paths[0], paths[1], paths[2], NULL};
        CHECK(dkv_tls_new(&files, &tls, why) == DKV_OK);
        if (i) dkv_tls_identity(tls)->expires_s -= 3 * 86400;
        dkv_tls_set_log(tls, copy_notice, text);
        CHECK(strstr(text, i ? "has expired: no new connection" : "expires in"));
        dkv_tls_del(tls);
    }
    end_cluster(c);
}

/* Changes when the authority expires: so many seconds from now. */
static void end_authority(const cluster *c, long seconds) {
    char paths[3][FILE_LEN];
    write_paths(c, "authority", paths);
    FILE *file = fopen(paths[0], "r"), *key_file = fopen(paths[1], "r");
    X509 *authority = PEM_read_X509(file, NULL, NULL, NULL);
    EVP_PKEY *key = PEM_read_PrivateKey(key_file, NULL, NULL, NULL);
    fclose(file);
    fclose(key_file);
    CHECK(X509_gmtime_adj(X509_getm_notAfter(authority), seconds));
    CHECK(X509_sign(authority, key, EVP_sha256()) > 0 && (file = fopen(paths[0], "w")));
    CHECK(PEM_write_X509(file, authority) == 1 && fclose(file) == 0);
    EVP_PKEY_free(key);
    X509_free(authority);
}

/* Certificates end with their authority, and the log names it. It issues no more afterwards. */
static void an_authority_expires_with_its_certificates(void) {
    cluster *c = new_cluster();
    char paths[3][FILE_LEN], why[DKV_DETAIL_MAX], text[DKV_DETAIL_MAX] = "";
    write_paths(c, "alice", paths);
    for (int i = 0; i < 2; i++) { /* issued before its authority changed, and afterwards */
        dkv_tls *tls;
        dkv_tls_files files = {paths[0], paths[1], paths[2], NULL};
        issue(c, "alice", false);
        if (!i) end_authority(c, 7200);
        CHECK(dkv_tls_new(&files, &tls, why) == DKV_OK);
        CHECK(dkv_tls_identity(tls)->expires_s <= time(NULL) + 7200);
        dkv_tls_set_log(tls, copy_notice, text);
        CHECK(strstr(text, "the authority of this certificate expires in 0 days"));
        dkv_tls_del(tls);
    }
    end_authority(c, -60);
    dkv_issue wanted = {c->dir, "bob", "", false, 1};
    CHECK(dkv_issue_certificate(&wanted, why) == DKV_ERR_INVALID && strstr(why, "has expired"));
    end_cluster(c);
}

/* Neither port serves dkv's own protocol or the Redis protocol without TLS. */
static void no_protocol_bypasses_tls(void) {
    static const char expected[] = "-ERR this port accepts only encrypted connections";
    static const uint8_t native[] = {DKV_NATIVE_MAGIC, 0, 0, 0, 0, 0, 0, 0};
    cluster *c = start_secured();
    for (int i = 0; i < 3; i++) {
        char text[sizeof expected] = "";
        int fd = i == 2 ? connect_client(c->map->members[0].address) : connect_to(c, 0);
        CHECK(send(fd, i ? native : (const uint8_t *)"PING\r\n", 6, MSG_NOSIGNAL) == 6);
        CHECK(recv(fd, text, sizeof expected - 1, MSG_WAITALL) == sizeof expected - 1);
        CHECK(strcmp(text, expected) == 0);
        close(fd);
    }
    end_cluster(c);
}

/* Strangers who send no call to the port for gRPC cannot keep many unencrypted connections. */
static void idle_unencrypted_connections_make_room(void) {
    static const char beginning[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0";
    cluster *c = start_secured();
    int fds[65];
    char bytes[256];
    for (int i = 0; i < 65; i++) {
        fds[i] = connect_client(c->map->members[0].address);
        CHECK(send(fds[i], beginning, sizeof beginning, MSG_NOSIGNAL) == sizeof beginning);
        CHECK(recv(fds[i], bytes, 1, 0) == 1); /* gRPC has it */
    }
    ssize_t len;
    while ((len = recv(fds[0], bytes, sizeof bytes, 0)) > 0) {
    }
    CHECK(len == 0 || errno == ECONNRESET);
    for (int i = 0; i < 65; i++) close(fds[i]);
    end_cluster(c);
}

/* When the port for gRPC has no room for clients, it still has some for dkv's own protocol. */
static void a_full_port_serves_other_protocols(void) {
    static int fds[DKV_RPC_CONNECTIONS_MAX];
    struct rlimit limit;
    CHECK(getrlimit(RLIMIT_NOFILE, &limit) == 0);
    limit.rlim_cur = limit.rlim_max;
    CHECK(setrlimit(RLIMIT_NOFILE, &limit) == 0);
    /* Both ends are in this process, and the server reserves some descriptors. */
    if (limit.rlim_max < 2 * DKV_RPC_CONNECTIONS_MAX + 3000) return;
    cluster *c = start_secured();
    const char *address = c->map->members[0].address;
    for (size_t i = 0; i < DKV_RPC_CONNECTIONS_MAX; i++) fds[i] = connect_client(address);
    client user = open_at(c, address, "alice");
    send_text(&user, "PING\r\n");
    CHECK(receives(&user, "+PONG\r\n"));
    end_cluster(c); /* first, because the server looks whether its descriptors are open */
    close_client(&user);
    for (size_t i = 0; i < DKV_RPC_CONNECTIONS_MAX; i++) close(fds[i]);
}

/* gRPC's threads may still use OpenSSL while the process exits. This runs after exit handlers. */
__attribute__((destructor)) static void openssl_outlives_the_exit_handlers(void) {
    if (OPENSSL_init_crypto(0, NULL) == 1) return;
    fputs("OpenSSL has freed its state at exit\n", stderr);
    _exit(1);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(users_are_served_beside_strangers),
    CHECK_SLOW_TEST(a_stop_ends_logins),
    CHECK_SLOW_TEST(old_strangers_make_room),
    CHECK_TEST(a_login_comes_before_a_certificate),
    CHECK_TEST(ipv4_addresses_have_separate_limits),
    CHECK_TEST(few_clients_wait_for_the_same_check),
    CHECK_SLOW_TEST(requests_may_follow_the_login_at_once),
    CHECK_SLOW_TEST(the_whole_common_name_counts),
    CHECK_TEST(a_closed_connection_raises_no_signal),
    CHECK_TEST(the_log_says_when_a_certificate_expires),
    CHECK_TEST(an_authority_expires_with_its_certificates),
    CHECK_TEST(no_protocol_bypasses_tls),
    CHECK_SLOW_TEST(idle_unencrypted_connections_make_room),
    CHECK_SLOW_TEST(a_full_port_serves_other_protocols),
};

CHECK_MAIN(tests)
