/* Shared by queues.c (the clients), queues_commands.c (what they send and understand),
 * queues_check.c (the rules) and queues_end.c (the step after the faults). */
#ifndef DKV_CAMPAIGN_QUEUES_STATE_H
#define DKV_CAMPAIGN_QUEUES_STATE_H

#include "campaign/workloads/connection.h"
#include "campaign/workloads/queues.h"

#define QUEUES_MAX 6u /* during the faults; one more follows */
#define QUEUE_PRODUCERS 2u
#define QUEUE_CONSUMERS 4u
#define QUEUE_CLIENTS (QUEUE_PRODUCERS + QUEUE_CONSUMERS)
#define QUEUE_JOBS_MAX 10u /* a queue is replaced when it has had so many */
#define QUEUE_ROOM (QUEUE_JOBS_MAX + QUEUE_CONSUMERS) /* with those for the last sleepers */
#define QUEUE_NAME_MAX 40u
#define QUEUE_FOLLOWERS_MAX 3u

/* Jobs wait in the first three, the *lines*. All but the last one hold ids. */
typedef enum queue_key {
    QUEUE_URGENT, /* a list */
    QUEUE_NORMAL, /* a list */
    QUEUE_SCORED, /* a sorted set */
    QUEUE_TAKEN,
    QUEUE_DONE,
    QUEUE_COUNTER, /* of the jobs that were added */
    QUEUE_KEYS,
} queue_key;

#define QUEUE_LINES QUEUE_TAKEN

typedef enum queue_verb {
    QUEUE_ADD,           /* by MULTI */
    QUEUE_ADD_IF_NEW,    /* the same after WATCH of the body */
    QUEUE_ADD_BY_SCRIPT, /* to a list */
    QUEUE_POP,           /* BLPOP of both lists, or BZPOPMIN */
    QUEUE_MOVE,          /* BLMOVE */
    QUEUE_MOVE_BY_SCRIPT,
    QUEUE_FINISH,
    QUEUE_AUDIT,
} queue_verb;

/* A step as its client sees it. */
typedef struct queue_entry {
    queue_verb verb;
    queue_key line; /* of an add or a pop */
    unsigned job;   /* of a pop: only if it is ANSWERED. One that finds nothing is REFUSED */
    dkv_fate fate;
    bool is_cut;     /* its connection has failed */
    bool is_odd;     /* the answer has the wrong form, or names no job */
    bool is_misled;  /* an add has overtaken one of its pipeline, or was refused for its size */
    bool lacks_body; /* MOVE_BY_SCRIPT and FINISH */
    bool was_taken;  /* FINISH: the id was in `taken` */
    int64_t upto_ns;
    uint64_t op; /* its last request */
} queue_entry;

/* What an audit has found. */
typedef struct queue_state {
    unsigned ids[QUEUE_COUNTER][QUEUE_ROOM]; /* how often each key has each job */
    bool has_body[QUEUE_ROOM];
    int64_t counter;
} queue_state;

typedef struct job_queue {
    unsigned number;
    char names[QUEUE_KEYS][QUEUE_NAME_MAX];
    unsigned n_jobs;
    queue_key lines[QUEUE_ROOM]; /* of each job */
    bool is_popped[QUEUE_ROOM];  /* only for choosing what to pop */
    queue_entry *entries;        /* in the order of their ends; no audits */
    size_t n_entries, cap_entries;
    queue_state found;     /* by the latest audit */
    queue_entry audit;     /* that one; all zero: there was none */
    bool is_closed;        /* that audit came after all other steps */
    queue_entry overslept; /* a pop that was not woken; all zero: none */
} job_queue;

typedef struct queue_client {
    dkv_connection *connection; /* may be NULL */
    uint16_t via;
    job_queue *queue;                           /* of its latest step */
    queue_entry entry;                          /* that step */
    bool is_busy;                               /* that step has not ended */
    queue_entry followers[QUEUE_FOLLOWERS_MAX]; /* further adds in the same pipeline */
    unsigned n_followers;
    int64_t next_ns;   /* it begins another step then */
    int64_t closes_ns; /* it gives this one up then */
} queue_client;

struct dkv_queues {
    dkv_world *world;
    dkv_rand rand;
    int64_t length_ns;
    uint8_t database;
    int err;
    uint16_t n_nodes;
    uint16_t favourite; /* many clients connect to this node, so that they sleep in one roster */
    dkv_entry_node **nodes;              /* [n_nodes] */
    queue_client clients[QUEUE_CLIENTS]; /* producers first */
    unsigned n_queues;
    job_queue queues[QUEUES_MAX + 1];
};

static inline bool queue_adds(queue_verb verb) {
    return verb <= QUEUE_ADD_BY_SCRIPT;
}

static inline bool queue_pops(queue_verb verb) {
    return verb >= QUEUE_POP && verb <= QUEUE_MOVE_BY_SCRIPT;
}

static inline bool queue_blocks(queue_verb verb) {
    return verb == QUEUE_POP || verb == QUEUE_MOVE;
}

/* Whether this pop can get the jobs of the line. */
static inline bool queue_reaches(const queue_entry *pop, queue_key line) {
    bool has_both = pop->verb == QUEUE_POP && pop->line != QUEUE_SCORED;
    return has_both ? line != QUEUE_SCORED : line == pop->line;
}

/* ---- queues_commands.c ---- */

/* Writes the key of a job's body to `name`, and returns it. The body is the same text. */
const char *dkv_queue_name_body(const job_queue *queue, unsigned job, char name[QUEUE_NAME_MAX]);

/* Sends the commands of the client's step. `timeout`: of a blocking pop, in seconds. */
void dkv_queue_send(const queue_client *client, const char *timeout);

/* Sends an add after those of the client's step. */
void dkv_queue_send_add(const queue_client *client, const queue_entry *add);

/* Takes their answers, and completes the entries. */
void dkv_queue_receive(queue_client *client);

/* ---- queues.c ---- */

job_queue *dkv_queues_open(dkv_queues *queues);

/* Begins a step of an idle client; an add gets a new job. Returns false if no node takes its
 * connection. */
bool dkv_queues_begin(dkv_queues *queues, queue_client *client, job_queue *queue, queue_entry entry,
                      const char *timeout);

/* Chooses how to add to the line, or how to pop from it. */
queue_entry dkv_queues_choose(dkv_queues *queues, bool adds, queue_key line);

/* Closes the client's connection, if it has one. */
void dkv_queues_hang_up(dkv_queues *queues, queue_client *client);

#endif
