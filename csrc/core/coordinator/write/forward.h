/* Sends a request of any kind to a peer, which coordinates it. forward.c also chooses that peer for
 * writes and queries. */
#ifndef DKV_COORDINATOR_FORWARD_H
#define DKV_COORDINATOR_FORWARD_H

#include "coordinator/request/meeting.h"
#include "replica/kept.h"

/* Sends FORWARD to way->member, with a little less time than the request has left, so that the peer
 * answers before the deadline. The task with this id gets FORWARD_REPLY. */
void dkv_forward_kept(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                      uint64_t id, const dkv_way *way);

#endif
