/* The simulated network: links between nodes that behave like TCP connections.
 *
 * A link has two ends and one pipe for each direction. Everything that a node sends during one step
 * leaves as one item, a batch of encoded messages. The items of a pipe arrive in order, each after
 * a random delay. Opening a link (SYN), the answer (OPENED) and the end (CLOSED) are items too, so
 * they keep their place in the order.
 *
 *   Cut path, machine off  Items wait. They arrive in order after the path is restored or the
 *                          machine is on again. Neither node is notified. A link that is not open
 *                          after connect_timeout_ms is closed.
 *   Dead process           Its machine closes its links and answers later items with CLOSED.
 *   Firewall               The machine answers each SYN with CLOSED.
 *   Slow path              Has its own latency and bandwidth.
 *   Break (break_ppm)      Both ends learn that the link is closed. Items in flight are lost.
 *
 * A *datagram* network has drop_ppm, duplicate_ppm or reorder_ppm: batches of one link get lost,
 * arrive twice or overtake each other. TCP never does that; such a network shows that a node
 * survives it. But a batch with a forwarded request or a publication never arrives twice, because
 * each copy would be a request with its own outcome. */
#ifndef DKV_SIM_NET_H
#define DKV_SIM_NET_H

#include <stdbool.h>
#include <stdint.h>

/* How long a message takes: evenly distributed from low_us to high_us, which may be equal. With a
 * heavy tail the latency is log-normal: half of all messages take less than low_us, one in a
 * hundred more than high_us, and some far more. */
typedef struct dkv_latency {
    uint32_t low_us;
    uint32_t high_us;
    bool heavy_tail;
} dkv_latency;

/* The properties of the path from one node to another. */
typedef struct dkv_path {
    dkv_latency latency;  /* zeros: that of the whole network */
    uint64_t bytes_per_s; /* messages queue for it; 0: no limit */
} dkv_path;

/* Zeros stand for the defaults. Probabilities are in millionths per batch. */
typedef struct dkv_net_options {
    dkv_latency latency;         /* 50 to 500 */
    uint32_t slow_ppm;           /* how many batches take up to 40 × high_us */
    uint32_t connect_timeout_ms; /* 1000 */
    uint32_t break_ppm;
    uint32_t drop_ppm;
    uint32_t duplicate_ppm;
    uint32_t reorder_ppm;
} dkv_net_options;

#endif
