/* The plain listener: a port without gRPC, for clients that speak the Redis protocol (wire/resp.h)
 * or dkv's own protocol (rpc/native.h). The first byte tells which. With TLS, the port is encrypted
 * like the other one, unless the operator has turned that off, and has the same users.
 *
 *   connection.c   passes bytes between a socket and its session (redis/redis.h)
 *   offload.c      lets I/O threads receive and send for a busy node
 *   io_threads.c   these threads
 *   memory.c       keeps the buffers of all connections within a limit, and ends connections
 *   backlog.c      commands that a client sends before it reads its answers
 *   handshake.c    TLS and certificates
 *   login.c        passwords
 *   requests.c     passes the requests of sessions to the node
 *   pacing.c       delays commands while the node has many requests in flight
 *   admission.c    delays writes while an overload makes clients time out
 *   restarts.c     pipelines while this node stops, or another one is away
 *   waiting.c      subscribers and blocking pops
 *   pages.c        the keys of the whole cluster, page by page
 *   facts.c        what sessions ask about the node and the cluster
 *   expiring.c     how many keys expire
 *   master.c       the node that Sentinel clients use, and which nodes answer
 *   cut_off.c      sends those clients away from a node without a majority
 *   http.c         GET /health and GET /metrics
 *   gather.c       lets the requests of many connections wait for each other
 *   native.c       dkv's own protocol
 *   gateway.c      connections that are meant for a certain member
 *
 * The Redis protocol has its own port, thread and parser because a get through gRPC costs three
 * times as much CPU time as in Redis. Through this port it costs about the same.
 *
 * Limits: see the constants below. A connection begins no further commands while too many answers
 * are due or unsent. */
#ifndef DKV_PLAIN_PLAIN_H
#define DKV_PLAIN_PLAIN_H

#include <assert.h>
#include <stddef.h>
#include <unistd.h>

#include "base/list.h"
#include "base/throttle.h"
#include "base/timers.h"
#include "host/internal.h"
#include "redis/redis.h"
#include "rpc/address.h"
#include "rpc/native.h"
#include "rpc/socket.h"
#include "rpc/spin.h"

#define DKV_PLAIN_CONNECTIONS_MAX 10000u /* the default of Redis */
#define DKV_PLAIN_UNSENT_MAX 4194304u    /* bytes of answers on one connection */
#define DKV_PLAIN_LATE_MS 1000u          /* a client may have given up a command that is so old */
#define DKV_PLAIN_LOOK_MS 375u           /* between looks at the connections that wait for memory */
#define DKV_PLAIN_LISTINGS_MAX 64u       /* commands such as SCAN that run at once in a node */

/* Bytes of long values on other nodes that all connections wait for. More bytes would fill the
 * links to these nodes, delay writes, and make every read so slow that it asks further replicas. */
#define DKV_PLAIN_LONG_DUE_MAX 8388608u

/* The default of `limits.pipeline_memory`, see backlog.c. */
#define DKV_PLAIN_BACKLOGS_DEFAULT 536870912u

/* Sockets that I/O threads serve at once: as many as a round has room for commands. */
#define DKV_PLAIN_BATCH_MAX (DKV_REDIS_ROUND_BYTES / DKV_REDIS_COMMAND_BYTES)

/* What epoll reports about a connection. */
#define DKV_PLAIN_EVENTS (EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET)

/* Why a connection begins no further command. */
typedef enum dkv_plain_wait {
    DKV_PLAIN_READY,
    DKV_PLAIN_AWAITS_ANSWER, /* of the node */
    DKV_PLAIN_AWAITS_CLIENT, /* which must read its answers */
    DKV_PLAIN_AWAITS_ROOM,   /* see long.c */
} dkv_plain_wait;

typedef enum dkv_plain_login_state {
    DKV_PLAIN_NO_LOGIN,
    DKV_PLAIN_CHECKING, /* another thread checks the password */
    DKV_PLAIN_CHECKED,  /* the result is in `login` */
} dkv_plain_login_state;

/* Connections whose requests wait for each other, see gather.c. */
typedef struct dkv_plain_group {
    int epoll;           /* has their sockets */
    bool is_watched;     /* the plain thread is woken when one of them has something to read */
    bool has_found;      /* the latest look at them */
    int64_t due_ns;      /* unless it is watched: when to look at them at the latest */
    int64_t wait_ns;     /* from a look to `due_ns` */
    int64_t busy_ns;     /* until then, many requests are expected */
    unsigned unanswered; /* requests of their kind, from all connections ... */
    int64_t since_ns;    /* ... that began at this time or later */
    bool waits;          /* for these requests */
} dkv_plain_group;

/* See admission.c. */
typedef struct dkv_plain_admission {
    dkv_throttle throttle;
    list fresh, overdue; /* the two parts of the line, each with its oldest connection first */
    int64_t since_ns;    /* when the writes were sent whose timeouts began this overload */
    unsigned turns;
    unsigned turn_writes; /* that the connection may still begin whose turn it is */
    uint32_t timeout_ms;  /* the shortest after which a client has left in this overload */
    uint32_t room;        /* writes that may still begin in this batch */
} dkv_plain_admission;

/* See master.c. */
typedef struct dkv_plain_master {
    int64_t until_ns;     /* this node observes the first candidates until then ... */
    int64_t all_until_ns; /* ... and the other members */
    int64_t next_ns;      /* when it observes them again; 0: it has ended */
    int64_t waits_ns;     /* not 0: until then, clients wait for the first signs of life */
    uint16_t member;      /* the master */
    char announced[DKV_ADDRESS_MAX + 1]; /* the address that subscribers know; "": none */
    uint8_t announced_down[DKV_NUMBERS_MAX / 8 + 1]; /* a bit for each member's number ... */
    uint16_t n_numbers; /* ... that the map had then; 0: nothing was announced */
    int64_t tells_ns;   /* it does not tell the others of known readers earlier */
    bool is_asking;     /* the members for the names of the master */
    bool stops;         /* this node is no candidate any more */
    bool is_warning;    /* it is telling the others so */
    bool is_sentinel;   /* a client has used this node as one, since its start */
    bool holds_clients; /* some connection may have `awaits_master` */
} dkv_plain_master;

/* See cut_off.c. All zero: this node cannot tell yet. */
typedef struct dkv_plain_cut_off {
    bool is_confirmed; /* it has heard enough members, and has not lost the majority since */
    uint64_t n_ticks;  /* for which most members have been DOWN */
    uint16_t named;    /* the master in its latest roll call */
    int64_t calls_ns;  /* when the next one is due */
    uint8_t members[DKV_NUMBERS_MAX / 8 + 1]; /* a bit for each that has said it is cut off */
} dkv_plain_cut_off;

/* Some keys of one database, see expiring.c. */
typedef struct dkv_plain_sample {
    uint32_t keys;
    uint32_t expiring; /* of these */
    double ends_ms;    /* the sum of their ends */
} dkv_plain_sample;

typedef struct dkv_plain_expiring {
    dkv_plain_sample known[DKV_DATABASES];
    dkv_plain_sample found;             /* so far, in ... */
    uint8_t database;                   /* ... this one, ... */
    dkv_key_hash from;                  /* ... before this place */
    struct dkv_plain_connection *asker; /* of the page that is due; NULL: none is */
    int64_t took_ns;                    /* the pages since database 0 */
    int64_t next_ns;                    /* no page is asked for earlier */
} dkv_plain_expiring;

/* Received bytes that follow those in the socket's buffer, see backlog.c. All zero is valid. */
typedef struct dkv_plain_backlog {
    struct dkv_plain_chunk *first, *last;
    size_t n_chunks;
    bool is_clogged; /* it has found no room to grow */
} dkv_plain_backlog;

/* See offload.c. */
typedef struct dkv_plain_io_options {
    unsigned threads;
    bool is_forced; /* for tests: they serve every socket that they may, however low the load is */
} dkv_plain_io_options;

typedef struct dkv_plain_offload dkv_plain_offload;
typedef struct dkv_plain dkv_plain;

typedef struct dkv_plain_connection {
    dkv_plain *plain;
    struct dkv_plain_connection *next; /* in plain->connections */
    struct dkv_plain_connection *prev;
    struct dkv_plain_connection *next_active; /* in plain->active, or in plain->dead */
    struct dkv_plain_connection *next_unsent; /* only within dkv_plain_flush */
    dkv_socket socket;
    bool has_read_ahead; /* the session has not seen the bytes in `socket` yet (offload.c) */
    dkv_plain_backlog backlog;
    dkv_caller caller;
    dkv_redis_session session; /* `out` is also for the other protocols */
    size_t memory;             /* bytes, counted in plain->memory */
    size_t push_memory;        /* likewise; a subscriber's buffers for output */
    size_t long_memory;        /* likewise; see long.c, like the next two */
    uint64_t long_turn;        /* 0: it is not long, and does not wait for that */
    bool lacks_room;
    size_t expected;   /* bytes, counted in plain->expected */
    size_t long_due;   /* bytes, counted in plain->long_due */
    int64_t turn_ns;   /* when `memory` was last counted */
    bool is_active;    /* in plain->active, or being handled */
    unsigned requests; /* unanswered by the node, and other uses of this connection */
    bool is_dead;      /* in plain->dead */
    bool is_postponed; /* in plain->postponed, plain->long_readers or plain->paced */
    bool has_waited;   /* the connection has just left one of the last two, or the line below */
    struct dkv_plain_connection *next_postponed;

    list_node in_line;      /* of plain->admission ... */
    int64_t lined_up_ns;    /* ... since then */
    int64_t write_began_ns; /* of its latest write; 0: that has ended */
    bool has_left;          /* the client has hung up during a write */

    int64_t since_ns; /* when it came */
    char *refusal;    /* why its certificate does not help; NULL: there is none */
    bool is_greeting; /* in the handshake; then only the plain thread uses the connection */
    bool has_arrived; /* in plain->arrived */
    bool was_greeted; /* `progress` and is_recognised are set */
    dkv_tls_progress progress; /* of the handshake */
    bool is_recognised;        /* by its certificate */
    bool wants_tls;            /* at a port without it */
    struct dkv_plain_connection *next_arrived;
    dkv_plain_login_state login_state;
    dkv_login login;

    unsigned n_writes;      /* since its last read; stops growing when there are enough */
    dkv_plain_group *group; /* whose epoll has its socket; NULL: none */

    bool has_begun;     /* it speaks the Redis protocol */
    bool awaits_master; /* see dkv_plain_master.waits_ns, and rule 2 of cut_off.c */
    bool is_dismissed;  /* see rule 3 there */
    dkv_timer alarm;    /* in plain->alarms */

    dkv_redis_pages *queued_pages; /* of a listing that waits for its turn (pages.c), or NULL */
    int64_t queued_ns;             /* since when */

    int64_t samples_till_ns; /* its INFO waits until then, see expiring.c; 0: none waits */

    int64_t passed_ns; /* when its latest request was passed to the node */
    bool is_late;      /* that request was older than DKV_PLAIN_LATE_MS, after a standstill */

    size_t burst;          /* bytes received since it was last between commands */
    int64_t moved_ns;      /* when it last received or sent bytes */
    int64_t sends_till_ns; /* until then, more of a long pipeline may come */
    int64_t waited_ns;     /* when one of its writes last waited for a restart */
    int64_t gives_up_ns;   /* its deadline for restarts; 0: it has none */

    dkv_plain_wait waits;
    unsigned fetches_due; /* unanswered gets for long values on other nodes */
    size_t expected_len;  /* upper estimate of the next answer's size, from recent ones */
    size_t recent_len;    /* the same, but 0 before the first answer */

    dkv_redis_account account;

    size_t out_at;   /* session.out is sent up to here */
    bool may_park;   /* its request may, and the node takes the client for present */
    bool is_delayed; /* it goes on in the next round */
    bool is_shut; /* after session.closes, everything is sent: it waits until the client closes */
} dkv_plain_connection;

static inline dkv_plain_connection *dkv_plain_of(dkv_redis_session *s) {
    return (dkv_plain_connection *)((char *)s - offsetof(dkv_plain_connection, session));
}

/* The answers that wait to be sent. There must be some. */
static inline dkv_slice dkv_plain_unsent(const dkv_plain_connection *c) {
    return (dkv_slice){c->session.out.data + c->out_at, c->session.out.len - c->out_at};
}

/* Another node from which listings get pages (pages.c). */
typedef struct dkv_plain_source {
    dkv_rpc_channel *channel; /* may be NULL */
    unsigned calls;           /* that are running */
    int64_t doubted_until_ns; /* a call has failed: until then, other nodes are asked first */
    bool has_timed_out;       /* that call */
    char address[DKV_ADDRESS_MAX + 1];
} dkv_plain_source;

/* Connections that wait for their turn, the oldest first. All zero is valid. */
typedef struct dkv_plain_queue {
    dkv_plain_connection *first;
    dkv_plain_connection *last;
} dkv_plain_queue;

struct dkv_plain {
    dkv_host *host;
    dkv_redis redis;                        /* its work_bytes are those of this round */
    char version[DKV_HOST_VERSION_MAX + 1]; /* of Redis to claim, as in "7.2.0"; "": the usual */
    bool is_unencrypted; /* its sockets have no TLS, although the node has; see handshake.c */
    int sockets[DKV_ADDRESS_SOCKETS_MAX];
    size_t n_sockets;
    char address[DKV_ADDRESS_MAX + 1]; /* with the port that was bound */
    int epoll;
    int wakes; /* an eventfd that wakes the thread */
    dkv_plain_connection *connections;
    unsigned connections_max;
    bool has_lost_pop; /* a connection with `may_park` has lost its client */
    bool is_finishing; /* see dkv_plain_finish */
    int64_t finish_ns; /* since when */
    bool refuses;      /* all further requests: the time for pipelines is over */
    bool must_accept;  /* connections may wait */
    int *taken;        /* sockets of connections that wait, see dkv_plain_take */
    size_t n_taken;
    size_t cap_taken;
    unsigned n_strangers;
    unsigned n_listings;   /* commands such as SCAN that are running */
    bool has_queued_pages; /* further ones may wait */
    dkv_plain_source sources[DKV_PLAIN_LISTINGS_MAX];
    unsigned next_source;
    int64_t hangs_up_ns;           /* when to close the sources; 0: never */
    dkv_plain_connection *arrived; /* handshakes that can go on; only for the plain thread */
    dkv_plain_connection **last_arrived;
    uint64_t requests;   /* passed to the node since the start */
    size_t memory;       /* bytes of all connections */
    size_t expected;     /* bytes that their unanswered requests may add */
    int64_t searches_ns; /* the earliest next search for stalled connections */
    size_t long_memory;  /* of the long ones instead, see long.c */
    uint64_t long_turns;
    size_t push_memory; /* of subscribers instead, see memory.c */
    uint64_t backlog_bytes, backlog_bytes_max;
    int64_t unclogs_ns;           /* when to look at waits for memory; 0: there are none */
    dkv_plain_connection *active; /* with something to do at the end of the round */
    dkv_plain_queue postponed;    /* their commands did not fit into a round */
    dkv_plain_queue paced;        /* they wait for memory for their requests, see pacing.c */
    dkv_plain_queue long_readers; /* they wait until long_due is small enough */
    size_t long_due;              /* bytes of long values that all connections probably wait for */
    dkv_plain_connection *dead;   /* the plain thread frees them after its events */
    dkv_plain_group writers, fetchers;
    dkv_allowance allowances[DKV_ALLOWANCES];
    dkv_plain_admission admission;
    dkv_plain_master master;
    dkv_plain_cut_off cut_off;
    dkv_plain_expiring expiring;
    dkv_timers alarms;      /* the timeouts of blocking pops */
    uint64_t n_taken_items; /* by these pops, at the latest look */
    int64_t stays_until_ns; /* the node does not close its connections earlier, see waiting.c */
    dkv_spin spin;          /* only for the plain thread */
    dkv_buf spare;          /* buffer for the next connection that receives */
    dkv_native native;      /* connections with dkv's own protocol */
    const dkv_rpc_method *methods;
    size_t n_methods;
    struct dkv_plain_passages *passages; /* see gateway.c; NULL before the first one */
    dkv_plain_offload *offload;          /* NULL: the node has no I/O threads */
};

/* Wakes the plain thread, which then handles the active connections. */
static inline void dkv_plain_wake(const dkv_plain *plain) {
    uint64_t one = 1;
    ssize_t written = write(plain->wakes, &one, sizeof one);
    assert(written == sizeof one);
    (void)written;
}

/* ---- connection.c ---- */

extern const dkv_redis_port dkv_plain_port;

void dkv_plain_connection_new(dkv_plain *plain, int fd, const char *peer);

static inline bool dkv_plain_is_round_full(const dkv_plain *plain) {
    return plain->redis.work_bytes > DKV_REDIS_ROUND_BYTES;
}

/* Whether a connection should leave the rest of its commands for the next round. */
static inline bool dkv_plain_delays(dkv_plain_connection *c) {
    c->is_delayed |= dkv_plain_is_round_full(c->plain);
    return c->is_delayed;
}

static inline void dkv_plain_postpone(dkv_plain_queue *queue, dkv_plain_connection *c) {
    if (c->is_postponed) return;
    c->is_postponed = true;
    c->next_postponed = NULL;
    if (queue->first) {
        queue->last->next_postponed = c;
    } else {
        queue->first = c;
    }
    queue->last = c;
}

/* Makes the next dkv_plain_flush handle the connection. */
static inline void dkv_plain_activate(dkv_plain_connection *c) {
    if (c->is_active || c->is_dead) return;
    c->is_active = true;
    c->next_active = c->plain->active;
    c->plain->active = c;
}

/* Handles what active connections have received, and sends their answers. Returns true if there is
 * more to do now: the round must not wait. */
bool dkv_plain_flush(dkv_plain *plain);

/* True if no connection will begin another request. */
bool dkv_plain_is_closing(const dkv_plain *plain);

/* True if all answers are sent. */
bool dkv_plain_is_flushed(const dkv_plain *plain);

/* Frees connections that have ended. Only the plain thread may call it, after it has handled all
 * events of epoll, because these refer to connections. */
void dkv_plain_bury(dkv_plain *plain);

/* Closes and frees all connections. No thread runs, and no request is unanswered. */
void dkv_plain_close_all(dkv_plain *plain);

/* ---- offload.c ---- */

/* Gives the node I/O threads, if the options have any. They start when it needs them. NO_MEMORY. */
int dkv_plain_offload_open(dkv_plain *plain, dkv_plain_io_options options);

/* Ends them. Harmless if there are none. */
void dkv_plain_offload_close(dkv_plain *plain);

/* Notes whether the node is nearly saturated. Call it in each round. */
void dkv_plain_measure_load(dkv_plain *plain);

/* Whether the node is so busy that answers should wait for dkv_plain_send_together. */
bool dkv_plain_offloads(const dkv_plain *plain);

/* How many I/O threads help with so many sockets; 0: none. */
unsigned dkv_plain_threads_for(dkv_plain_io_options options, bool is_busy, unsigned sockets);

/* Receives for DKV_PLAIN_BATCH_MAX connections from `first` on, if that is worth waking I/O
 * threads. They are linked by next_postponed or by next_active, and each must get a turn. May end
 * them. */
void dkv_plain_receive_together(dkv_plain_connection *first, bool are_postponed);

/* The same for sending, for all connections that are linked by next_unsent. Accepts NULL. */
void dkv_plain_send_together(dkv_plain_connection *first);

/* If the connection has handled all its bytes, may take its buffer for the I/O threads. */
void dkv_plain_keep_buffer(dkv_plain_connection *c);

/* ---- backlog.c ---- */

/* Whether the client sends more, although it does not take its answers. */
static inline bool dkv_plain_sends_ahead(const dkv_plain_connection *c) {
    return c->socket.fd >= 0 && c->waits == DKV_PLAIN_AWAITS_CLIENT && c->socket.is_blocked &&
           c->socket.is_readable && !c->session.is_stranger && !c->session.closes;
}

/* Receives a portion into the backlog, or finds it clogged. False: the connection must end. */
bool dkv_plain_backlog_receive(dkv_plain_connection *c);

/* Like dkv_socket_receive, but from the backlog. False: there is no memory. */
bool dkv_plain_backlog_take(dkv_plain_connection *c, size_t least);

void dkv_plain_backlog_free(dkv_plain_connection *c);

/* Finds room for clogged connections. Returns whether there are any. */
bool dkv_plain_look_at_backlogs(dkv_plain *plain);

/* ---- memory.c ---- */

static inline size_t dkv_plain_memory_max(const dkv_plain *plain) {
    return dkv_redis_client_bytes(&plain->redis.limits);
}

static inline bool dkv_plain_is_scarce(const dkv_plain *plain) {
    return plain->memory > dkv_plain_memory_max(plain) / 4;
}

/* Whether `n` answers that are due may be so long that the connection must wait for them. */
static inline bool dkv_plain_expects_much(const dkv_plain_connection *c, uint64_t n) {
    bool may_be_scarce = c->plain->memory + c->plain->expected > dkv_plain_memory_max(c->plain) / 4;
    return n * c->expected_len > (may_be_scarce ? DKV_SOCKET_LARGE : DKV_REDIS_ANSWERS_MAX);
}

/* Whether there is memory for the bytes that the session needs. May end any connection. */
bool dkv_plain_may_receive(dkv_plain_connection *c);

/* See dkv_redis_port. */
bool dkv_plain_may_push(dkv_redis_session *s, size_t len);

/* Counts the buffers of the connection. */
void dkv_plain_count(dkv_plain_connection *c);

/* The same, and applies the rules; call it between commands. May end any connection. */
void dkv_plain_account(dkv_plain_connection *c);

/* long.c: counts the memory of a long connection. Returns false if it no longer is one. */
bool dkv_plain_count_long(dkv_plain_connection *c, size_t memory);

bool dkv_plain_may_receive_long(dkv_plain_connection *c);
void dkv_plain_end_long(dkv_plain_connection *c);

/* Lets the connections try again that lack room. Returns whether there are any. */
bool dkv_plain_look_at_long(dkv_plain *plain);

/* Ends the connection if its long answer holds up others. */
void dkv_plain_evict_hoarder(dkv_plain_connection *c);

/* Closes the connection. The next dkv_plain_flush frees it, if it is active. */
void dkv_plain_end(dkv_plain_connection *c);

/* Frees the buffers of a connection that has ended, although requests may be unanswered. */
void dkv_plain_release(dkv_plain_connection *c);

/* ---- pacing.c ---- */

/* Whether a connection that has requests in flight must wait for their replies. */
bool dkv_plain_is_busy(const dkv_plain *plain);

/* Puts the connection into plain->paced if it must wait there. Returns true if it did. */
bool dkv_plain_paces(dkv_plain_connection *c);

/* Whether the first connection in plain->paced may go on. */
bool dkv_plain_may_release(const dkv_plain *plain);

/* ---- admission.c ---- */

/* See dkv_redis_port. */
dkv_redis_admission dkv_plain_admit_write(dkv_redis_session *s, bool may_refuse);

/* Activates the connections that have waited too long. Call it in each round, and at the latest at
 * dkv_plain_line_due_ns. */
void dkv_plain_tend_line(dkv_plain *plain);
int64_t dkv_plain_line_due_ns(const dkv_plain *plain);

/* Whether a connection may leave the line. If so, dkv_plain_admit removes and returns it. */
bool dkv_plain_may_admit(dkv_plain *plain);
dkv_plain_connection *dkv_plain_admit(dkv_plain *plain);

/* A write begins. If this returns true, call the next function with its reply. */
bool dkv_plain_count_write(dkv_plain_connection *c, dkv_op op);
void dkv_plain_note_write_end(dkv_plain_connection *c, int64_t began_ns, const dkv_reply *reply);

/* Notices if the client has given up a write. Each connection counts once. */
void dkv_plain_check_timeout(dkv_plain_connection *c);

/* ---- gather.c ---- */

/* Creates the epolls of the groups, and adds them to plain->epoll. NO_MEMORY. */
int dkv_plain_groups_open(dkv_plain *plain);

/* The epoll that has the socket of the connection. */
static inline int dkv_plain_epoll_of(const dkv_plain_connection *c) {
    return c->group ? c->group->epoll : c->plain->epoll;
}

/* The connection reads or writes a key. Counts the request as unanswered in the group `awaited`,
 * unless that is NULL. Returns whether the group has many requests. */
bool dkv_plain_gather(dkv_plain_connection *c, bool writes, dkv_plain_group *awaited);

/* A request that was counted at `began_ns` has its answer. */
void dkv_plain_group_answered(dkv_plain_group *group, int64_t began_ns);

/* Activates the members of groups that have something to do, unless they should wait. Returns
 * whether there are any. `looks`: the earlier calls in this round. */
bool dkv_plain_groups_poll(dkv_plain *plain, unsigned looks);

/* The latest time for the next dkv_plain_groups_poll; INT64_MAX: the plain thread is woken. */
int64_t dkv_plain_groups_due_ns(const dkv_plain *plain);

/* ---- handshake.c ---- */

/* The newest connection, which has the socket `fd`, has come to a port without TLS. */
void dkv_plain_forgo_tls(dkv_plain *plain, int fd);

/* The handshake can go on. */
void dkv_plain_arrive(dkv_plain_connection *c);

/* Goes on with some handshakes. Only the plain thread calls it, and without the lock. */
void dkv_plain_greet(dkv_plain *plain);

/* Call it with the lock after dkv_plain_greet. */
void dkv_plain_welcome(dkv_plain *plain);

/* Whether there are as many connections as allowed. */
bool dkv_plain_is_full(const dkv_plain *plain);

/* Whether another connection may be accepted. Otherwise call dkv_plain_make_room when one waits. */
bool dkv_plain_has_room(const dkv_plain *plain);

/* Ends the connection of the oldest stranger, unless it is new. Returns false if the connection
 * that waits must go on waiting, because there are too many strangers. Only for the plain thread,
 * which may be in a handshake without the lock. */
bool dkv_plain_make_room(dkv_plain *plain);

/* ---- login.c ---- */

/* The client is no stranger any more, or its connection has ended. */
void dkv_plain_set_known(dkv_plain_connection *c);

/* Checks a name and a password. If they are refused, *error is the reason. If the check takes time,
 * call it again when the connection is active. */
dkv_redis_login dkv_plain_check_login(dkv_plain_connection *c, dkv_slice name, dkv_slice password,
                                      const char **error);

/* See dkv_redis_port. */
dkv_redis_login dkv_plain_log_in(dkv_redis_session *s, const dkv_slice *name,
                                 const dkv_slice *password, char *error);

/* Logs what is wrong with the certificate of a stranger. Call it only when the stranger is refused
 * something: health checks need no certificate, and come every few seconds. */
void dkv_plain_log_refusal(dkv_plain_connection *c);

/* ---- native.c ---- */

/* Serves these methods in dkv's own protocol, and KV.Session. Borrows them. */
void dkv_plain_serve(dkv_plain *plain, const dkv_rpc_method *methods, size_t n_methods);

/* The client begins to speak dkv's own protocol: moves its socket to plain->native, refuses it, or
 * waits for more bytes or for the check of its password. False: the connection must end, because
 * there is no memory, or because no method of this protocol was called. */
bool dkv_plain_hand_over(dkv_plain_connection *c);

/* ---- gateway.c ---- */

/* The client has begun a request of rpc/gateway.h. Waits for the rest, or takes the socket away. If
 * it is meant for this node, the caller gets it in *own. False: the connection must end. */
bool dkv_plain_serve_gateway(dkv_plain_connection *c, int *own);

/* How many sockets the connections have that are passed on to other members. */
unsigned dkv_plain_passage_sockets(const dkv_plain *plain);

/* Tells their threads to close them. */
void dkv_plain_end_passages(dkv_plain *plain);

/* ---- http.c ---- */

/* Answers the HTTP request that the session has found, and ends the connection. Returns false if
 * that must wait for c->socket.needed bytes, or for the check of a password. */
bool dkv_plain_http(dkv_plain_connection *c);

/* ---- restarts.c ---- */

/* Whether bytes wait that the session has not seen. See dkv_redis_port.has_more. */
bool dkv_plain_has_arrived(dkv_redis_session *s);

/* Whether every byte that has arrived belongs to a command whose answer is in `out`. */
bool dkv_plain_has_answered_all(dkv_plain_connection *c);

/* Counts bytes from the socket, and refreshes the clock. */
void dkv_plain_note_received(dkv_plain_connection *c, size_t len);

/* Only counts them. The caller has refreshed the clock since they came. */
void dkv_plain_count_received(dkv_plain_connection *c, size_t len);

/* The socket has taken so many bytes of dkv_plain_unsent. */
void dkv_plain_count_sent(dkv_plain_connection *c, size_t len);

/* Only while the node stops: whether the connection reads no further command, and otherwise whether
 * its answers stay here for now. Both change with time. */
bool dkv_plain_may_close(dkv_plain_connection *c);
bool dkv_plain_withholds(const dkv_plain_connection *c);

/* A write of the connection waits for a restart, or a request has failed after that. */
void dkv_plain_note_waiting(dkv_plain_connection *c);
void dkv_plain_give_up(dkv_plain_connection *c);

/* Ends `burst`, and with the pipeline the deadline for restarts. Call it before answers are sent.
 */
void dkv_plain_note_idle(dkv_plain_connection *c);

/* Sets `wait_ms` of the request. Returns why it must not run, or NULL. */
const char *dkv_plain_limit_wait(dkv_plain_connection *c, dkv_request *request);

/* ---- waiting.c ---- */

/* See dkv_redis_port. */
void dkv_plain_wake_session(dkv_redis_session *s);
void dkv_plain_look_out(dkv_redis_session *s, dkv_redis_lookout *lookout,
                        const dkv_request *request);
void dkv_plain_set_alarm(dkv_redis_session *s, uint64_t ms);
void dkv_plain_poll_copies(dkv_redis_session *s, dkv_copies_poll *poll);
int dkv_plain_follow(dkv_redis_session *s, const dkv_slice *prefix);
int64_t dkv_plain_clock_ns(dkv_redis_session *s);
bool dkv_plain_is_ending(dkv_redis_session *s);

/* Activates the connections whose pop has timed out, and notes when a pop last got an item. */
void dkv_plain_ring_alarms(dkv_plain *plain);

/* ---- expiring.c ---- */

/* See dkv_redis_port. */
bool dkv_plain_sample_expiring(dkv_redis_session *s);

/* Sets `expiring` and `mean_ttl_ms` from `keys`. */
void dkv_plain_count_expiring(const dkv_plain *plain, dkv_redis_facts *facts);

/* ---- cut_off.c ---- */

typedef struct dkv_plain_census {
    unsigned n;       /* members that are not lost, including this node */
    unsigned n_heard; /* lately; one that is about to stop counts while it has a link */
    unsigned n_down;
} dkv_plain_census;

/* With `observes`, it also observes enough members for a majority. */
dkv_plain_census dkv_plain_take_census(dkv_plain *plain, bool observes);

/* Whether a Sentinel may have sent some of this node's clients here. */
bool dkv_plain_may_have_guests(const dkv_plain *plain);

/* Sets dkv_redis_sentinel.is_cut_off, and sends clients away. Call it four times a second, and
 * dkv_plain_forget_verdict when that ends. */
void dkv_plain_judge(dkv_plain *plain);
void dkv_plain_forget_verdict(dkv_plain *plain);

/* Whether this node knows by now if it is cut off. */
bool dkv_plain_has_verdict(dkv_plain *plain);

/* Begins a roll call if one is due, or if the master is new. */
void dkv_plain_call_roll(dkv_plain *plain, uint16_t master);

/* What the member has answered to the latest one. */
bool dkv_plain_says_cut_off(const dkv_plain *plain, uint16_t member);

/* ---- master.c ---- */

/* See dkv_redis_port. */
bool dkv_plain_observe(dkv_redis_session *s, bool wants_all);

/* Whether clients can be sent to the member, which may be this node. */
dkv_presence dkv_plain_presence(const dkv_plain *plain, uint16_t member);

/* Call it in each round, and at the latest at dkv_plain_master_due_ns. */
void dkv_plain_tend_master(dkv_plain *plain);
int64_t dkv_plain_master_due_ns(const dkv_plain *plain);

/* This node is about to close its port: it names another master, and tells the other nodes. */
void dkv_plain_resign(dkv_plain *plain);

/* ---- requests.c, facts.c, pages.c: see dkv_redis_port ---- */

bool dkv_plain_submit(dkv_redis_session *s, uint64_t id, const dkv_request *asked);
void dkv_plain_broadcast(dkv_redis_session *s, uint64_t id, const dkv_publication *publication);

dkv_redis_now dkv_plain_now(dkv_redis_session *s);
uint64_t dkv_plain_give_time_us(dkv_redis_session *s);
bool dkv_plain_may(dkv_redis_session *s, unsigned rights, dkv_slice start, char *why);
void dkv_plain_describe(dkv_redis_session *s, dkv_redis_facts *facts);
dkv_redis_server *dkv_plain_list_servers(dkv_redis_session *s, unsigned *n);
void dkv_plain_count_batch(dkv_redis_session *s);
bool dkv_plain_is_founding(dkv_redis_session *s);
void dkv_plain_count_busy(dkv_redis_session *s, const char *why);

/* Each page comes from a node that holds that part of the ring, this one if possible. When it has
 * come, or has failed, the connection is active again. */
void dkv_plain_next_page(dkv_redis_session *s, dkv_redis_pages *pages);
void dkv_plain_end_pages(dkv_redis_session *s, dkv_redis_pages *pages);

/* Closes the connections to other nodes. If calls are running, their callbacks follow. */
void dkv_plain_hang_up(dkv_plain *plain);

#endif
