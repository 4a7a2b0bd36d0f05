/* A subscriber to the keyspace notifications of all other workloads. When it is closed, or its
 * node dies, it subscribes again at any node. checks/events.h judges what it has heard. */
#ifndef DKV_CAMPAIGN_SUBSCRIBER_H
#define DKV_CAMPAIGN_SUBSCRIBER_H

#include "base/rand.h"
#include "campaign/checks/events.h"
#include "campaign/workloads/admin.h"

/* All zero: the campaign has none. */
typedef struct dkv_subscriber {
    const dkv_admin *admin;
    dkv_rand rand;
    enum { DKV_SUBSCRIBER_CLOSED, DKV_SUBSCRIBER_ASKS, DKV_SUBSCRIBER_LISTENS } phase;
    uint16_t node;
    uint32_t starts;  /* dkv_world_starts of that node when it subscribed */
    uint32_t n_calls; /* the id of its latest request */
    bool is_known;    /* the setting has reached all nodes that take writes */
    int64_t since_ns; /* it must hear of all writes that begin later */
    dkv_events events;
} dkv_subscriber;

/* Borrows the admin, and gives it the classes. */
void dkv_subscriber_init(dkv_subscriber *subscriber, dkv_admin *admin, uint64_t seed);

/* Leaves it all zero. */
void dkv_subscriber_free(dkv_subscriber *subscriber);

/* Subscribes again if that is necessary. */
void dkv_subscriber_step(dkv_subscriber *subscriber);

/* Checks WRONG_EVENTS. Call it once, when all nodes have been in contact and idle for some seconds.
 * Sets *n_checked to the number of events that had to arrive. */
bool dkv_subscriber_check(dkv_subscriber *subscriber, const dkv_check *check, uint64_t *n_checked,
                          dkv_violation *out);

/* For the functions of dkv_sim_observer. */
bool dkv_subscriber_is_at(const dkv_subscriber *subscriber, uint16_t node);
uint32_t dkv_subscriber_deliver(dkv_subscriber *subscriber, uint16_t node,
                                const dkv_publication *publication);
void dkv_subscriber_close(dkv_subscriber *subscriber, uint16_t node);
void dkv_subscriber_confirm(dkv_subscriber *subscriber, uint32_t id, const dkv_reply *reply);

#endif
