/* Accepts connections, and hands them to gRPC. gRPC could accept them itself, but it
 * - never accepts a connection again after the process once had no free descriptor,
 * - accepts a crowd of clients at once, and answers no requests meanwhile,
 * - cannot keep room for the connections of other nodes.
 *
 * A thread accepts connections. Each one goes through these phases:
 *   silent   the peer has not sent the beginning of HTTP/2 yet
 *   ready    it has; the connection waits for the thread that polls the loop
 *   open     gRPC has it
 *
 * The polling thread opens a few ready connections in each poll, the longest wait first, and those
 * of nodes before those of clients. It drops connections that the client has given up meanwhile.
 * So all of a crowd are served in turn, and no work is wasted.
 *
 * When the server is full, only nodes may still connect. A node announces itself with an unusual
 * value in its HTTP/2 settings (DKV_RPC_NODE_SETTING) or, with TLS, with the name of the server
 * that it asks for (DKV_RPC_NODE_SNI). A stranger can do that, too. So in a full server, only few
 * encrypted connections may be open before they have shown the certificate of a node. Each new one
 * closes the oldest of them.
 *
 * A stranger's handshake of TLS can use a quarter of a megabyte. So only NEWCOMERS_MAX encrypted
 * connections may be *newcomers*: they may still be in their handshake, because they have not made
 * a call. A new connection closes the oldest newcomer; for a client, only after NEWCOMER_NS.
 *
 * A server with TLS also opens connections that are not encrypted, to tell the client so in answer
 * to its first call. Strangers may never call, so each new one closes the oldest of a few.
 *
 * Connections that begin with another protocol can be diverted (dkv_rpc_server_divert), and so can
 * encrypted ones whose clients do not ask for HTTP/2. They are diverted from a full server, too:
 * their new owner has its own limits.
 *
 * gRPC gets the connections through a C++ object (dkv_rpc_fd_handler), because its C function for
 * open connections cannot encrypt. The object is private to gRPC, but has the same layout in 1.51
 * and 1.86. */
#include <assert.h>
#include <errno.h>
#include <grpc/grpc_posix.h>
#include <grpc/grpc_security.h>
#include <limits.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/err.h"
#include "rpc/address.h"
#include "rpc/clock.h"
#include "rpc/internal.h"
#include "rpc/socket.h"
#include "rpc/thread.h"

#define OPENED_AT_ONCE 4u  /* connections in one poll */
#define RESERVED_MAX 2048u /* descriptors that clients leave for nodes and files */
#define UNINVITED_MAX 16u  /* silent connections in a full server */
#define CLAIMS_MAX 32u     /* connections that only claim to come from a node, in a full server */
#define NEWCOMERS_MAX 1024u
#define NEWCOMER_NS 2000000000LL /* clients wait until the oldest newcomer is this old */
#define UNENCRYPTED_MAX 64u      /* unencrypted connections of a server with TLS */
#define SILENCE_MS 10000         /* a client sends the beginning of HTTP/2 at once */
#define PAUSE_MS 50              /* before accepting again without free descriptors */
#define RECOUNT_NS 100000000     /* between two counts of the open connections */

typedef struct arrival {
    dkv_rpc_link link;
    int fd;
    bool uninvited; /* the server was full: closed unless it comes from a node */
    bool is_tls;    /* known when it is ready */
    int64_t since_ns;
} arrival;

typedef struct opened {
    int fd;
    ino_t inode; /* tells whether the descriptor is still this connection */
} opened;

/* An encrypted connection that has not yet shown what is expected of it. */
typedef struct claim {
    opened connection;
    int64_t since_ns;
    char address[DKV_CALLER_MAX + 1]; /* of the peer */
} claim;

/* Only the polling thread uses them. */
typedef struct claims {
    claim *all; /* oldest first */
    size_t n;
    size_t max;
} claims;

struct dkv_rpc_listener {
    dkv_rpc_link link; /* in the loop's list */
    dkv_rpc_loop *loop;
    grpc_server *server;
    dkv_rpc_fd_handler **tls;             /* gets encrypted connections */
    grpc_server_credentials *credentials; /* for the others */
    pthread_t thread;
    int epoll;
    int stop; /* an eventfd */
    int sockets[DKV_ADDRESS_SOCKETS_MAX];
    size_t n_sockets;
    int first_reserved; /* the kernel assigns the lowest free descriptor: from this one on, most are
                           in use */
    dkv_rpc_link silent; /* in the order of their arrival, as the next three lists */
    dkv_rpc_link uninvited;
    size_t n_silent;
    size_t n_uninvited;
    claims of_nodes;  /* opened in a full server; they must show the certificate of a node */
    claims newcomers; /* the others; they must make a call */
    opened unencrypted[UNENCRYPTED_MAX]; /* a ring buffer of the polling thread */
    size_t n_unencrypted;                /* all that were ever opened */

    pthread_mutex_t lock; /* guards the fields below */
    dkv_rpc_link nodes;   /* ready */
    dkv_rpc_link clients; /* ready */
    size_t n_ready;
    uint8_t diverted;                 /* the first byte of connections that ... */
    void (*take)(void *user, int fd); /* ... are for this function; NULL: there are none */
    void *take_user;
    opened *open;
    size_t n_open; /* includes connections that were closed since the last count */
    int64_t counted_ns;
    uint64_t n_turned_away;
};

/* ---- the beginning of a connection ---- */

#define PREFACE "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#define ALPN_HTTP2 "\x02h2"
#define FRAME_HEADER 9u
#define SETTING 6u
#define SETTINGS_MAX 128u   /* nodes send fewer bytes of settings */
#define BEGINNING_MAX 2048u /* ... and of a TLS handshake */

enum { FRAME_SETTINGS = 4, MAX_HEADER_LIST_SIZE = 6 };
enum { TLS_HANDSHAKE = 22, TLS_HEADER = 5, TLS_SESSION_ID_AT = 43, TLS_ALPN = 16 };

/* FOREIGN: TLS, but another protocol than HTTP/2. */
typedef enum beginning { INCOMPLETE, OF_CLIENT, OF_NODE, FOREIGN, UNKNOWN } beginning;

static bool names_node(const uint8_t *setting) {
    uint32_t value = (uint32_t)setting[2] << 24 | (uint32_t)setting[3] << 16 |
                     (uint32_t)setting[4] << 8 | setting[5];
    return setting[0] == 0 && setting[1] == MAX_HEADER_LIST_SIZE && value == DKV_RPC_NODE_SETTING;
}

/* HTTP/2 begins with a fixed text and a SETTINGS frame: the length in 3 bytes, the type, 5 bytes
 * that do not matter here, and pairs of a number (2 bytes) and its value (4 bytes). */
static beginning read_beginning(const uint8_t *bytes, size_t len) {
    size_t preface = sizeof PREFACE - 1;
    if (memcmp(bytes, PREFACE, len < preface ? len : preface) != 0) return UNKNOWN;
    if (len < preface + FRAME_HEADER) return INCOMPLETE;
    const uint8_t *frame = bytes + preface;
    size_t settings_len = (size_t)frame[0] << 16 | (size_t)frame[1] << 8 | frame[2];
    if (frame[3] != FRAME_SETTINGS) return UNKNOWN;
    size_t end = preface + FRAME_HEADER + settings_len;
    if (end > SETTINGS_MAX) return OF_CLIENT;
    if (len < end) return INCOMPLETE;
    for (size_t at = preface + FRAME_HEADER; at + SETTING <= end; at += SETTING) {
        if (names_node(bytes + at)) return OF_NODE;
    }
    return OF_CLIENT;
}

/* The big-endian number of `width` bytes at `at`; 0 if the `len` bytes end before it does. */
static size_t number_at(const uint8_t *bytes, size_t len, size_t at, size_t width) {
    size_t number = 0;
    if (at + width > len) return 0;
    for (size_t i = 0; i < width; i++) number = number << 8 | bytes[at + i];
    return number;
}

/* Searches only the ALPN extension, because the random parts of a ClientHello can match too. The
 * rare one that spans several records is searched as a whole. */
static bool offers_http2(const uint8_t *bytes, size_t len) {
    size_t record_len = number_at(bytes, len, TLS_HEADER - 2, 2);
    size_t hello_len = 4 + number_at(bytes, len, TLS_HEADER + 1, 3);
    if (hello_len > record_len) return memmem(bytes, len, ALPN_HTTP2, 3);
    size_t at = TLS_SESSION_ID_AT;
    at += 1 + number_at(bytes, len, at, 1);
    at += 2 + number_at(bytes, len, at, 2); /* cipher suites */
    at += 1 + number_at(bytes, len, at, 1); /* compression methods */
    at += 2;                                /* the length of all extensions */
    while (at + 4 <= len) {
        size_t type = number_at(bytes, len, at, 2), size = number_at(bytes, len, at + 2, 2);
        at += 4;
        if (type == TLS_ALPN) return at + size <= len && memmem(bytes + at, size, ALPN_HTTP2, 3);
        at += size;
    }
    return false;
}

/* TLS begins with a record: its type, the version in 2 bytes, the length in 2 bytes, and a message
 * that contains the server's name as 0, its length in 2 bytes, and its characters. It also contains
 * the names of the protocols that the client wants to speak, each after its length. */
static beginning read_tls(const uint8_t *bytes, size_t len) {
    static const char name[] = "\0\0\x08" DKV_RPC_NODE_SNI;
    _Static_assert(sizeof name == 3 + 8 + 1, "the length of the name");
    size_t end = len < TLS_HEADER ? TLS_HEADER : TLS_HEADER + ((size_t)bytes[3] << 8 | bytes[4]);
    if (len < end && len < BEGINNING_MAX) return INCOMPLETE;
    if (len >= end && !offers_http2(bytes, len)) return FOREIGN;
    return memmem(bytes, len, name, sizeof name - 1) ? OF_NODE : OF_CLIENT;
}

/* Tells a client that wants TLS, in a way that TLS libraries recognise, that there is none. */
static void refuse_tls(int fd) {
    static const char text[] = "This node does not use TLS.\r\n";
    uint8_t received[BEGINNING_MAX];
    /* If bytes were left, closing the connection would discard the text. */
    if (recv(fd, received, sizeof received, MSG_DONTWAIT) < 0) return;
    ssize_t sent = send(fd, text, sizeof text - 1, MSG_DONTWAIT | MSG_NOSIGNAL);
    (void)sent;
}

/* ---- counting ---- */

static opened opened_of(int fd) {
    struct stat now = {0};
    fstat(fd, &now);
    return (opened){fd, now.st_ino};
}

/* Whether gRPC has not closed the connection yet. */
static bool is_open(const opened *connection) {
    struct stat now;
    return fstat(connection->fd, &now) == 0 && now.st_ino == connection->inode;
}

/* Forgets the connections that gRPC has closed. */
static void recount(dkv_rpc_listener *l) {
    size_t n = 0;
    for (size_t i = 0; i < l->n_open; i++) {
        if (is_open(&l->open[i])) l->open[n++] = l->open[i];
    }
    l->n_open = n;
    l->counted_ns = dkv_monotonic_ns();
}

static bool is_full(dkv_rpc_listener *l, int newest_fd) {
    if (newest_fd >= l->first_reserved) return true;
    pthread_mutex_lock(&l->lock);
    size_t others = l->n_silent + l->n_ready;
    bool may_recount = dkv_monotonic_ns() - l->counted_ns >= RECOUNT_NS;
    if (others + l->n_open >= DKV_RPC_CONNECTIONS_MAX && may_recount) recount(l);
    bool full = others + l->n_open >= DKV_RPC_CONNECTIONS_MAX;
    pthread_mutex_unlock(&l->lock);
    return full;
}

/* ---- the accepting thread ---- */

static void leave_silent(dkv_rpc_listener *l, arrival *a) {
    dkv_rpc_list_remove(&a->link);
    if (a->uninvited) {
        l->n_uninvited--;
    } else {
        l->n_silent--;
    }
}

static void drop(const dkv_rpc_listener *l, arrival *a) {
    dkv_socket_close(a->fd, l->epoll);
    free(a);
}

static void drop_silent(dkv_rpc_listener *l, arrival *a) {
    pthread_mutex_lock(&l->lock);
    l->n_turned_away += a->uninvited;
    pthread_mutex_unlock(&l->lock);
    leave_silent(l, a);
    drop(l, a);
}

static arrival *first_of(const dkv_rpc_link *list) {
    return list->next == list ? NULL : DKV_RPC_OWNER(list->next, arrival, link);
}

/* Frees a descriptor, or waits until another one may be free. */
static void make_room(dkv_rpc_listener *l) {
    arrival *oldest = first_of(&l->uninvited);
    if (!oldest) oldest = first_of(&l->silent);
    if (oldest) {
        drop_silent(l, oldest);
    } else {
        poll(NULL, 0, PAUSE_MS);
    }
}

static void add_arrival(dkv_rpc_listener *l, int fd) {
    arrival *a = calloc(1, sizeof *a);
    struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP | EPOLLET, .data.ptr = a};
    if (!a || epoll_ctl(l->epoll, EPOLL_CTL_ADD, fd, &event)) {
        close(fd);
        free(a);
        return;
    }
    a->fd = fd;
    a->since_ns = dkv_monotonic_ns();
    a->uninvited = is_full(l, fd);
    dkv_rpc_list_add(a->uninvited ? &l->uninvited : &l->silent, &a->link);
    if (!a->uninvited) {
        l->n_silent++;
    } else if (++l->n_uninvited > UNINVITED_MAX) {
        drop_silent(l, first_of(&l->uninvited));
    }
}

static void accept_all(dkv_rpc_listener *l, int socket) {
    for (;;) {
        int fd = accept4(socket, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            add_arrival(l, fd);
        } else if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            make_room(l);
            return;
        } else if (errno == EAGAIN) {
            return;
        }
        /* Other errors concern a single connection. */
    }
}

/* Returns true if the connection is not for gRPC: it begins with the byte `first`, or `is_foreign`.
 */
static bool divert(dkv_rpc_listener *l, arrival *a, uint8_t first, bool is_foreign) {
    pthread_mutex_lock(&l->lock);
    void (*take)(void *user, int fd) = is_foreign || first == l->diverted ? l->take : NULL;
    pthread_mutex_unlock(&l->lock);
    if (!take || a->fd >= l->first_reserved) return false;
    epoll_ctl(l->epoll, EPOLL_CTL_DEL, a->fd, NULL);
    leave_silent(l, a);
    take(l->take_user, a->fd);
    free(a);
    return true;
}

static beginning read_any(const dkv_rpc_listener *l, arrival *a, const uint8_t *bytes, size_t len) {
    a->is_tls = bytes[0] == TLS_HANDSHAKE;
    if (!a->is_tls) {
        beginning begins = read_beginning(bytes, len);
        return begins == OF_NODE && l->loop->tls ? OF_CLIENT : begins; /* nodes use TLS, too */
    }
    if (l->loop->tls) return read_tls(bytes, len);
    refuse_tls(a->fd);
    return UNKNOWN;
}

/* Call it when bytes of a silent connection have arrived, or when it was closed. */
static void welcome(dkv_rpc_listener *l, arrival *a) {
    uint8_t bytes[BEGINNING_MAX];
    ssize_t len = recv(a->fd, bytes, sizeof bytes, MSG_PEEK);
    if (len < 0 && (errno == EAGAIN || errno == EINTR)) return;
    if (len > 0 && divert(l, a, bytes[0], false)) return;
    beginning begins = len > 0 ? read_any(l, a, bytes, (size_t)len) : UNKNOWN;
    if (begins == INCOMPLETE || (begins == FOREIGN && divert(l, a, bytes[0], true))) return;
    if (begins == UNKNOWN || (a->uninvited && begins != OF_NODE)) {
        drop_silent(l, a);
        return;
    }
    epoll_ctl(l->epoll, EPOLL_CTL_DEL, a->fd, NULL);
    leave_silent(l, a);
    pthread_mutex_lock(&l->lock);
    dkv_rpc_list_add(begins == OF_NODE ? &l->nodes : &l->clients, &a->link);
    l->n_ready++;
    pthread_mutex_unlock(&l->lock);
    dkv_rpc_loop_wake(l->loop);
}

/* Drops connections that are silent for too long. Returns the number of milliseconds until the next
 * one is due; −1: there is none. */
static int drop_overdue(dkv_rpc_listener *l, dkv_rpc_link *list) {
    arrival *a;
    while ((a = first_of(list))) {
        int64_t silent_ms = (dkv_monotonic_ns() - a->since_ns) / 1000000;
        if (silent_ms < SILENCE_MS) return (int)(SILENCE_MS - silent_ms);
        drop_silent(l, a);
    }
    return -1;
}

static int socket_of(const dkv_rpc_listener *l, const void *ptr) {
    for (size_t i = 0; i < l->n_sockets; i++) {
        if (ptr == &l->sockets[i]) return l->sockets[i];
    }
    return -1;
}

static void *run(void *user) {
    dkv_rpc_listener *l = user;
    for (;;) {
        int due_ms = drop_overdue(l, &l->silent);
        int uninvited_due_ms = drop_overdue(l, &l->uninvited);
        if (due_ms < 0 || (uninvited_due_ms >= 0 && uninvited_due_ms < due_ms)) {
            due_ms = uninvited_due_ms;
        }
        /* One event at a time, because handling it may free the arrival of the next one. */
        struct epoll_event event;
        if (epoll_wait(l->epoll, &event, 1, due_ms) <= 0) continue;
        if (event.data.ptr == &l->stop) return NULL;
        int socket = socket_of(l, event.data.ptr);
        if (socket >= 0) {
            accept_all(l, socket);
        } else {
            welcome(l, event.data.ptr);
        }
    }
}

/* ---- the polling thread ---- */

static bool was_given_up(const arrival *a) {
    struct pollfd ask = {.fd = a->fd, .events = POLLRDHUP};
    return poll(&ask, 1, 0) != 0;
}

/* When a client may become a newcomer. */
static int64_t room_ns(const claims *newcomers) {
    if (newcomers->n < newcomers->max || !is_open(&newcomers->all[0].connection)) return 0;
    return newcomers->all[0].since_ns + NEWCOMER_NS;
}

/* Takes the connection that is next, or returns NULL and sets *due_ns to when there may be one. */
static arrival *take_ready(dkv_rpc_listener *l, int64_t *due_ns) {
    pthread_mutex_lock(&l->lock);
    arrival *a = first_of(&l->nodes);
    *due_ns = INT64_MAX;
    if (!a && first_of(&l->clients)) {
        *due_ns = room_ns(&l->newcomers);
        if (*due_ns <= dkv_monotonic_ns()) a = first_of(&l->clients);
    }
    if (a) {
        dkv_rpc_list_remove(&a->link);
        l->n_ready--;
    }
    pthread_mutex_unlock(&l->lock);
    return a;
}

static void count_open(dkv_rpc_listener *l, int fd) {
    pthread_mutex_lock(&l->lock);
    if (l->n_open == DKV_RPC_CONNECTIONS_MAX) recount(l);
    /* Only nodes exceed the maximum. */
    if (l->n_open < DKV_RPC_CONNECTIONS_MAX) l->open[l->n_open++] = opened_of(fd);
    pthread_mutex_unlock(&l->lock);
}

static void forget_claim(claims *list, size_t i) {
    list->n--;
    memmove(&list->all[i], &list->all[i + 1], (list->n - i) * sizeof *list->all);
}

static void end_opened(const opened *connection) {
    if (is_open(connection)) shutdown(connection->fd, SHUT_RDWR);
}

static void add_unencrypted(dkv_rpc_listener *l, int fd) {
    opened *place = &l->unencrypted[l->n_unencrypted % UNENCRYPTED_MAX];
    if (l->n_unencrypted++ >= UNENCRYPTED_MAX) end_opened(place);
    *place = opened_of(fd);
}

static void add_claim(claims *list, int fd) {
    struct sockaddr_storage peer = {0};
    socklen_t len = sizeof peer;
    if (list->n == list->max) {
        end_opened(&list->all[0].connection);
        forget_claim(list, 0);
    }
    claim *added = &list->all[list->n++];
    added->connection = opened_of(fd);
    added->since_ns = dkv_monotonic_ns();
    getpeername(fd, (struct sockaddr *)&peer, &len);
    dkv_address_write(&peer, added->address, sizeof added->address);
}

/* The newest one counts: an earlier connection from this address has ended. */
static void accept_claim(claims *list, const char *address) {
    for (size_t i = list->n; i-- > 0;) {
        if (strcmp(list->all[i].address, address) != 0) continue;
        forget_claim(list, i);
        return;
    }
}

void dkv_rpc_listener_trust(dkv_rpc_listener *l, const char *address) {
    accept_claim(&l->of_nodes, address);
}

void dkv_rpc_listener_note_call(dkv_rpc_listener *l, const char *address) {
    accept_claim(&l->newcomers, address);
}

/* An old newcomer has finished its handshake, or gRPC has closed it. */
static void forget_old(claims *newcomers) {
    const int64_t handshake_ns = DKV_RPC_HANDSHAKE_MS * 1000000LL;
    while (newcomers->n && dkv_monotonic_ns() - newcomers->all[0].since_ns > handshake_ns) {
        forget_claim(newcomers, 0);
    }
}

/* Returns when further connections can be opened; INT64_MAX: none are left. */
static int64_t open_some(dkv_rpc_listener *l) {
    forget_old(&l->newcomers);
    for (unsigned n = 0; n < OPENED_AT_ONCE;) {
        int64_t due_ns;
        arrival *a = take_ready(l, &due_ns);
        if (!a) return due_ns;
        if (was_given_up(a)) {
            drop(l, a);
            continue;
        }
        count_open(l, a->fd);
        if (a->is_tls) {
            add_claim(a->uninvited ? &l->of_nodes : &l->newcomers, a->fd);
            dkv_tls_offer(l->loop->tls);
            (*l->tls)->methods->handle(*l->tls, l->sockets[0], a->fd, NULL);
        } else {
            if (l->loop->tls) add_unencrypted(l, a->fd);
            grpc_server_add_channel_from_fd(l->server, a->fd, l->credentials);
        }
        free(a);
        n++;
    }
    return 0;
}

int64_t dkv_rpc_listeners_open(dkv_rpc_link *listeners, int64_t until_ns) {
    for (dkv_rpc_link *link = listeners->next; link != listeners; link = link->next) {
        int64_t due_ns = open_some(DKV_RPC_OWNER(link, dkv_rpc_listener, link));
        if (due_ns < until_ns) until_ns = due_ns;
    }
    return until_ns;
}

/* The kernel has asked at least once whether the peer takes more bytes, and it does not. */
static bool is_blocked(int fd) {
    struct tcp_info info = {0};
    socklen_t len = sizeof info;
    return getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &len) == 0 && info.tcpi_backoff > 0;
}

static void close_blocked(dkv_rpc_listener *l) {
    pthread_mutex_lock(&l->lock);
    if (dkv_monotonic_ns() - l->counted_ns >= RECOUNT_NS) {
        recount(l);
        for (size_t i = 0; i < l->n_open; i++) {
            if (is_blocked(l->open[i].fd)) shutdown(l->open[i].fd, SHUT_RDWR);
        }
    }
    pthread_mutex_unlock(&l->lock);
}

void dkv_rpc_listeners_close_blocked(dkv_rpc_link *listeners) {
    for (dkv_rpc_link *link = listeners->next; link != listeners; link = link->next) {
        close_blocked(DKV_RPC_OWNER(link, dkv_rpc_listener, link));
    }
}

/* ---- start and end ---- */

static bool watch(const dkv_rpc_listener *l, int fd, void *ptr) {
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = ptr};
    return epoll_ctl(l->epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

static int start(dkv_rpc_listener *l) {
    l->epoll = epoll_create1(EPOLL_CLOEXEC);
    l->stop = eventfd(0, EFD_CLOEXEC);
    if (l->epoll < 0 || l->stop < 0 || !watch(l, l->stop, &l->stop)) return DKV_ERR_NO_MEMORY;
    for (size_t i = 0; i < l->n_sockets; i++) {
        if (!watch(l, l->sockets[i], &l->sockets[i])) return DKV_ERR_NO_MEMORY;
    }
    return dkv_thread_start(&l->thread, run, l) ? DKV_OK : DKV_ERR_NO_MEMORY;
}

static void close_fd(int fd) {
    if (fd >= 0) close(fd);
}

static void listener_free(dkv_rpc_listener *l) {
    dkv_rpc_link *lists[] = {&l->silent, &l->uninvited, &l->nodes, &l->clients};
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        arrival *a;
        while ((a = first_of(lists[i]))) {
            dkv_rpc_list_remove(&a->link);
            drop(l, a);
        }
    }
    for (size_t i = 0; i < l->n_sockets; i++) dkv_socket_close(l->sockets[i], l->epoll);
    close_fd(l->epoll);
    close_fd(l->stop);
    grpc_server_credentials_release(l->credentials);
    pthread_mutex_destroy(&l->lock);
    free(l->open);
    free(l->of_nodes.all);
    free(l->newcomers.all);
    free(l);
}

/* Clients leave a quarter of the descriptors, but at most RESERVED_MAX. */
static int first_reserved(void) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) || limit.rlim_cur > INT_MAX) return INT_MAX;
    unsigned most = (unsigned)limit.rlim_cur;
    return (int)(most - (most / 4 < RESERVED_MAX ? most / 4 : RESERVED_MAX));
}

int dkv_rpc_listener_new(dkv_rpc_loop *loop, grpc_server *server, dkv_rpc_fd_handler **tls,
                         const char *address, dkv_rpc_listener **out, uint16_t *port) {
    dkv_rpc_listener *l = calloc(1, sizeof *l);
    if (!l) return DKV_ERR_NO_MEMORY;
    l->loop = loop;
    l->server = server;
    l->tls = tls;
    l->credentials = grpc_insecure_server_credentials_create();
    l->epoll = l->stop = -1;
    l->first_reserved = first_reserved();
    dkv_rpc_list_init(&l->link);
    dkv_rpc_list_init(&l->silent);
    dkv_rpc_list_init(&l->uninvited);
    dkv_rpc_list_init(&l->nodes);
    dkv_rpc_list_init(&l->clients);
    pthread_mutex_init(&l->lock, NULL);
    l->open = calloc(DKV_RPC_CONNECTIONS_MAX, sizeof *l->open);
    l->of_nodes = (claims){calloc(CLAIMS_MAX, sizeof(claim)), 0, CLAIMS_MAX};
    l->newcomers = (claims){calloc(NEWCOMERS_MAX, sizeof(claim)), 0, NEWCOMERS_MAX};
    int err = l->open && l->of_nodes.all && l->newcomers.all ? DKV_OK : DKV_ERR_NO_MEMORY;
    if (!err) err = dkv_address_listen(address, l->sockets, &l->n_sockets, port);
    if (!err) err = start(l);
    if (err) {
        listener_free(l);
        return err;
    }
    dkv_rpc_list_add(&loop->listeners, &l->link);
    *out = l;
    return DKV_OK;
}

uint64_t dkv_rpc_listener_turned_away(dkv_rpc_listener *l) {
    pthread_mutex_lock(&l->lock);
    uint64_t n = l->n_turned_away;
    pthread_mutex_unlock(&l->lock);
    return n;
}

void dkv_rpc_listener_divert(dkv_rpc_listener *l, uint8_t first, void (*take)(void *user, int fd),
                             void *user) {
    pthread_mutex_lock(&l->lock);
    l->diverted = first;
    l->take = take;
    l->take_user = user;
    pthread_mutex_unlock(&l->lock);
}

void dkv_rpc_listener_del(dkv_rpc_listener *l) {
    uint64_t one = 1;
    ssize_t written = write(l->stop, &one, sizeof one);
    assert(written == sizeof one);
    (void)written;
    pthread_join(l->thread, NULL);
    dkv_rpc_list_remove(&l->link);
    listener_free(l);
}
