/* Tells replicas which receipts are still needed, without a message.
 *
 * A request takes a *lane* of its entry node when it gets its first ticket (doubt.h), and keeps it
 * until its outcome is settled. The lane is the origin of its tickets. So a later ticket with the
 * same origin proves that nobody will ask for the earlier one, and a replica keeps one receipt per
 * lane (receipts.h). That memory follows the number of requests in flight, not their rate. A node
 * that stalls reuses no lane, so its receipts stay, however busy the other nodes are. */
#ifndef DKV_COORDINATOR_LANES_H
#define DKV_COORDINATOR_LANES_H

#include "model/record.h"

/* All zero is valid. Lanes are numbered from 1, and 0 means none. */
typedef struct dkv_lanes {
    struct dkv_lane *all;
    size_t n, cap;
    uint32_t first_free;
    dkv_hlc latest;   /* of all tickets */
    uint64_t retired; /* origins that were given up because the clock went back */
} dkv_lanes;

/* Turns a new id of this node into a ticket of *lane, and takes a free lane first if that is 0.
 * Without memory for a lane, the id itself is the ticket. */
dkv_version dkv_lanes_ticket(dkv_lanes *lanes, uint32_t *lane, dkv_version id);

/* Add and remove a user of a lane. It is free when the last one has gone. Both accept 0. */
void dkv_lanes_hold(dkv_lanes *lanes, uint32_t lane);
void dkv_lanes_release(dkv_lanes *lanes, uint32_t lane);

/* A client's random origin can look like a lane, with a chance of one in a million. Then only its
 * latest ticket can be traced. */
bool dkv_ticket_has_lane(dkv_version ticket);

void dkv_lanes_free(dkv_lanes *lanes);

#endif
