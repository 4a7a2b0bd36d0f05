/* How fast repairs and moves may transfer records while clients are served. The aim is the highest
 * speed at which the 99th percentile of the clients' waits stays below twice the usual one.
 *
 * Each node judges by the requests that it answers, reads and writes apart. Rules:
 * 1. While records *move* (this node has transferred one within DKV_SPEED_MEMORY_MS, or the cluster
 *    changes), a request is *slow* if it takes DKV_SPEED_SLOW_PERCENT of the usual percentile.
 *    Otherwise the node learns this percentile. So it does from its first requests.
 * 2. A slow request lowers the speed that the node permits by as much as 99 others raise it. So the
 *    speed settles where one request in a hundred is slow (compare base/p99.h). It changes once in
 *    DKV_SPEED_PERIOD_MS, and rises more slowly than it falls.
 * 3. Clients may wait for another reason: while a key moves, its writes need one more disk. Then a
 *    slow move would only make them wait for longer. So while the speed is below DKV_SPEED_FIRST,
 *    the node *probes* every few seconds: it permits only DKV_SPEED_MIN for half a second. It takes
 *    the longest wait of each half of the probe. A request is slow only if it exceeds the shorter
 *    one of these by a quarter, too.
 * 4. Requests that are answered from memory, in the step in which they arrive, do not count: the
 *    node cannot see how long they have waited for that step.
 * 5. A node states its speed in the records that it sends for repairs and for clients. Transfers
 *    keep to the lowest speed that their node has, or has recently heard of. If no node has
 *    anything to judge by, they keep to DKV_SPEED_FIRST.
 * 6. The speed never falls below DKV_SPEED_MIN, so every move ends.
 *
 * Speeds are in bytes per second. */
#ifndef DKV_REPLICA_SPEED_H
#define DKV_REPLICA_SPEED_H

#include <stdbool.h>
#include <stdint.h>

#include "base/p99.h"

#define DKV_SPEED_MIN (8u << 20)
#define DKV_SPEED_FIRST (32u << 20) /* with which each move begins */
#define DKV_SPEED_MAX (256u << 20)
#define DKV_SPEED_SLOW_PERCENT 175u
#define DKV_SPEED_PERIOD_MS 100u
#define DKV_SPEED_MEMORY_MS 1000u

/* The reads or the writes of a node. */
typedef struct dkv_latencies {
    dkv_p99 estimate;      /* it jumps, so ... */
    uint64_t usual_ns;     /* ... this is its recent mean */
    uint32_t learned;      /* requests in that mean */
    uint64_t probed_ns[2]; /* the longest wait in each half of the latest probe */
    int32_t balance;       /* of this period: 1 for each quick request, −99 for each slow one */
    bool has_judged;       /* a request in this period */
} dkv_latencies;

/* All zero is a valid new one. */
typedef struct dkv_speed {
    dkv_latencies reads, writes;
    int64_t moves_until_ns;
    int64_t period_end_ns;
    int64_t probe_end_ns; /* 0: there was none in this move */
    uint64_t own;         /* what this node permits; 0: it has not judged a request in this move */
    uint64_t told;        /* the lowest speed that a peer has stated ... */
    uint16_t teller;
    int64_t told_until_ns; /* ... and until when that counts */
} dkv_speed;

/* Records move now (rule 1). */
void dkv_speed_note_move(dkv_speed *speed, int64_t now_ns);

/* The node has answered a request of a client, which it had got at `begun_ns`. */
void dkv_speed_note_answer(dkv_speed *speed, int64_t now_ns, int64_t begun_ns, bool is_write);

/* What this node states; 0: nothing. */
uint64_t dkv_speed_own(const dkv_speed *speed, int64_t now_ns);

/* `peer` has stated this speed; 0: none. Any number is safe. */
void dkv_speed_note_told(dkv_speed *speed, int64_t now_ns, uint16_t peer, uint64_t told);

/* The speed for the transfers of this node (rule 5). */
uint64_t dkv_speed_permitted(const dkv_speed *speed, int64_t now_ns);

#endif
