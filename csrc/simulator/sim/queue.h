/* The simulator's event queue. Events leave it by time; events of the same time leave it in the
 * order in which they were pushed.
 *
 * Events that are due soon are in a min-heap. Later events are in time slots, unordered; a slot is
 * moved to the heap when its time comes. This keeps the heap small: most events are distant
 * timeouts that do nothing in the end.
 *   1. An event of slot s is in the heap if s <= heap_slot or s >= heap_slot + DKV_SIM_SLOTS.
 *      Otherwise it is in slots[s % DKV_SIM_SLOTS].
 *   2. The heap has capacity for all events, so moving a slot never fails. */
#ifndef DKV_SIM_QUEUE_H
#define DKV_SIM_QUEUE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "model/disk.h"

typedef enum dkv_sim_event_kind {
    DKV_SIM_TICK,             /* a node's event loop runs, or its timer is due */
    DKV_SIM_DISK_DONE,        /* a node's disk job is completed */
    DKV_SIM_ARRIVE,           /* the first item of a link's pipe reaches the other end */
    DKV_SIM_CONNECT_EXPIRE,   /* a link that is still not open is closed */
    DKV_SIM_BREAK,            /* one end of a broken link learns of it */
    DKV_SIM_ASK,              /* a client's request reaches a node */
    DKV_SIM_ANSWER,           /* the node's reply, or its failure, reaches the client */
    DKV_SIM_HEDGE,            /* a client asks another replica as well */
    DKV_SIM_LOOK,             /* a client looks whether the node of its write hangs */
    DKV_SIM_RETRY,            /* a client tries again, after waiting for a restart */
    DKV_SIM_GIVE_UP,          /* a client ends an operation after its deadline */
    DKV_SIM_REGISTRY_ASKED,   /* a node's question reaches the registry */
    DKV_SIM_REGISTRY_ANSWERS, /* the answer reaches the node */
    DKV_SIM_TO_NODE,          /* what a client has sent to a port reaches that machine */
    DKV_SIM_TO_CLIENT,        /* what the port has sent reaches the client */
    DKV_SIM_SERVE,            /* a node runs the sessions of its port */
} dkv_sim_event_kind;

struct dkv_sim_link;
struct dkv_sim_question;

typedef struct dkv_sim_event {
    int64_t time_ns;
    int64_t queued_ns;    /* when it began to wait in its process's queue; 0: it did not */
    uint64_t sequence;    /* set by the queue */
    uint32_t incarnation; /* TICK, DISK_DONE: the process start that it belongs to */
    uint16_t node;        /* the node concerned, if any */
    uint8_t kind;         /* dkv_sim_event_kind */
    uint8_t side;         /* of `link`: ARRIVE: the sender; BREAK: the end that learns of it */
    bool has_turn;        /* it has waited in its process's queue, and is handled at its time */
    union {
        struct dkv_sim_link *link;         /* ARRIVE, CONNECT_EXPIRE, BREAK: holds a reference */
        dkv_disk_job *job;                 /* DISK_DONE */
        struct dkv_sim_question *question; /* REGISTRY_* */
        uint64_t id;                       /* ASK, ANSWER, LOOK: attempt; TO_*: socket; else: op */
    };
} dkv_sim_event;

#define DKV_SIM_SLOT_BITS 23 /* a slot is 2^23 ns long: 8.4 ms */
#define DKV_SIM_SLOTS 1024u  /* 8.6 s */

typedef struct dkv_sim_slot {
    dkv_sim_event *events;
    size_t len;
    size_t cap;
} dkv_sim_slot;

/* All zero is a valid empty queue. */
typedef struct dkv_sim_queue {
    dkv_sim_event *heap;
    size_t len;
    size_t cap;
    size_t n_later;    /* events in all slots */
    int64_t heap_slot; /* the last slot that was moved to the heap */
    uint64_t sequence;
    dkv_sim_slot slots[DKV_SIM_SLOTS];
} dkv_sim_queue;

/* Adds a copy of `event` with the next sequence number. Its time must not be negative. On NO_MEMORY
 * nothing is added. */
int dkv_sim_queue_push(dkv_sim_queue *queue, dkv_sim_event event);

/* Removes the earliest event. Returns false if there is none. */
bool dkv_sim_queue_pop(dkv_sim_queue *queue, dkv_sim_event *out);

/* When the earliest event is due; INT64_MAX if there is none. */
int64_t dkv_sim_queue_next(dkv_sim_queue *queue);

/* Frees the queue, but not the objects that its events refer to. Accepts NULL. */
void dkv_sim_queue_free(dkv_sim_queue *queue);

#endif
