/* Limits what a client has in flight, so that many operations slow down instead of failing.
 *
 * A program reads 300 values of 1 MiB. The client asks their node for 16 at a time, and the other
 * gets wait in line. If the node is too busy for one of them, the client asks for fewer, and sends
 * that get again. No get fails as long as some of them complete.
 *
 * Rules:
 * 1. Each target has three windows: for reads, writes and large writes. An operation counts in one
 *    of its first replica, wherever it goes later. A waiting read counts nowhere. Many writes that
 *    need all replicas count at the client's relay instead (batch.c). Otherwise one slow replica
 *    would get a full window from each of the other nodes.
 * 2. A window has a size in bytes. A write counts with its length, and a read with that of recent
 *    answers. Operations that don't fit wait in line. Single operations and those of bulk calls
 *    have a line each, and take turns.
 * 3. A window for writes grows while they take a small part of their timeout, and shrinks when they
 *    take longer. Small writes that take very little time gain nothing from a larger window.
 *    Its keys have different replicas, and it fills up with those of the slowest. So only the
 *    oldest write makes it grow, and while that one is late, the others take their room with them.
 *    It never shrinks below its first size in these ways, and returns to that when it is idle.
 * 4. If a node answers BUSY and has applied nothing, the window halves. The operation rests, for
 *    twice as long each time, and then joins the line again. It gives up after its timeout, which
 *    begins again whenever a refused operation or a part of a bulk call completes.
 * 5. An operation in line fails with BUSY once nothing in its window has completed for its timeout.
 *    When it leaves the line, it has its whole timeout.
 * 6. A node works through its connection in order. So the timeout of an operation in flight begins
 *    again whenever the oldest one completes. For a single operation, that one must have had a
 *    large value: small ones are no reason to wait longer than the caller has asked for. Several
 *    windows may wait for the same node or disk. So for a bulk call, earlier parts in other windows
 *    count too, and then for rule 5 as well.
 * 7. The writes of a key in bulk calls run one after the other. Otherwise one that is sent again
 *    could overwrite a later one.
 * 8. A burst of single operations ends by itself, but an overload doesn't. If a crowd of them takes
 *    longer than their timeout, and new ones keep coming, the line is *shed*: operations fail after
 *    a small part of their timeout. So it is while overload.c sheds writes, and shed writes turn
 *    the throttle on. Bulk calls limit themselves, and are never shed.
 * 9. The operations in flight may wait for a replica that those in line don't have. So when one
 *    runs out of time, the client asks its replicas for a sign of life (hangs.c), and the wait
 *    begins again for the keys whose replicas don't hang. An operation that needs a hung replica
 *    is not sent once its call has waited for that node for its timeout. If a second round runs out
 *    of time too, and nothing has completed in between, the call sends no more.
 * 10. A read at QUORUM or ALL can wait for a disk that works off earlier writes, while later reads
 *    overtake it. So a part of a bulk call that times out rests as in rule 4, if others have
 *    completed meanwhile. Rule 9 holds for it. It rests only a few times, because a disk may have
 *    stalled for good.
 *
 * The phases of an operation:
 *   NONE    -> FOLLOWS, WAITS, RUNS   dkv_window_enter
 *   FOLLOWS -> WAITS                  dkv_window_leave, of the earlier write
 *   WAITS   -> RUNS                   dkv_window_next
 *   RUNS    -> RESTS                  dkv_window_rest, dkv_window_read_again
 *   RESTS   -> WAITS                  dkv_window_keeps_waiting
 *   any     -> NONE                   dkv_window_leave
 *
 * The client's mutex is held. These functions set the timers of operations that don't run. */
#ifndef DKV_CLIENT_WINDOW_H
#define DKV_CLIENT_WINDOW_H

#include "base/list.h"
#include "client/client.h"

typedef struct flight flight;
typedef struct target target;

typedef enum window_kind { FOR_READS, FOR_WRITES, FOR_LARGE_WRITES, N_WINDOWS } window_kind;

/* How the line of single operations has changed lately (rule 8). */
typedef struct inflow {
    int64_t since_ns;
    uint32_t joined, left; /* since then */
    bool is_fed;           /* in the period before */
} inflow;

typedef struct window {
    list_node node; /* in the client's `to_admit` */
    target *target;
    window_kind kind;
    size_t size_bytes;
    size_t answer_bytes; /* reads: upper estimate of the next answer, from recent ones */
    list running;        /* operations that run or rest, oldest first */
    size_t n_running;
    size_t running_bytes;
    list singles, bulk; /* the two lines */
    size_t n_singles;
    bool bulk_is_next;
    uint8_t n_cuts;            /* how often it has halved since the latest completion ... */
    int64_t cut_ns;            /* ... and when it last did */
    int64_t completed_ns;      /* the latest completion: of any operation, ... */
    int64_t advanced_ns;       /* ... of the oldest one in flight, ... */
    int64_t advanced_large_ns; /* ... of such a one with a large value, ... */
    int64_t recovered_ns;      /* ... and of one that counts for rule 4 */
    int64_t missed_ns;         /* when an operation that was sent last ran out of time */
    inflow inflow;
    int64_t late_ns;  /* when a single operation last completed later than its timeout */
    int64_t sheds_ns; /* rule 8 applies until then */
} window;

typedef enum turn_phase { TURN_NONE, TURN_FOLLOWS, TURN_WAITS, TURN_RUNS, TURN_RESTS } turn_phase;

/* An operation's place in its window. */
typedef struct turn {
    list_node node; /* in one of the window's lists; in none if it has too little time to run */
    window *window;
    uint8_t phase;
    uint8_t n_refusals;
    uint32_t bytes;          /* a write counts with so many */
    int64_t began_ns;        /* when it first joined the line, or ran */
    int64_t ran_ns;          /* when it last began to run */
    int64_t refused_ns;      /* when the first try began that was refused */
    flight *earlier, *later; /* rule 7 */
} turn;

void dkv_window_init(window *w, target *t, window_kind kind);

/* Adds a new operation, whose timer is set, to a window of `t`. Its phase says whether it runs at
 * once. NO_MEMORY. */
int dkv_window_enter(dkv_client *client, target *t, flight *f, int64_t now_ns);

/* The operation has ended, and f->op has its results. */
void dkv_window_leave(dkv_client *client, flight *f);

/* Rule 9: the operation is about to end, because it has run out of time. Returns whether it was
 * sent. */
bool dkv_window_note_miss(dkv_client *client, const flight *f, int64_t now_ns);

/* Takes the next operation from the lines; NULL if none may leave them. It runs from now on, unless
 * its phase is still WAITS: then it is shed. */
flight *dkv_window_next(const dkv_client *client, window *w, int64_t now_ns);

/* A node has refused the operation as busy. Returns false if it must give up. */
bool dkv_window_rest(dkv_client *client, flight *f, int64_t now_ns);

/* Rule 10: the operation has timed out. Returns true if it rests now. */
bool dkv_window_read_again(dkv_client *client, flight *f, int64_t now_ns);

/* The timer of an operation that waits or rests is due. Returns false if it must give up. */
bool dkv_window_keeps_waiting(dkv_client *client, flight *f, int64_t now_ns);

/* Rule 6: when the timeout of a running operation last began again; 0: it never has. */
int64_t dkv_window_advanced_ns(const flight *f);

/* Moves the deadline of a running operation according to rule 6. */
void dkv_window_extend(const dkv_client *client, flight *f);

#endif
