/* Finds out whether this node has missed publications, and then closes its subscribers. Each
 * BROADCAST and each reply carries a dkv_ledger for that. The rules are in broadcast.h. */
#ifndef DKV_PUBSUB_LOSSES_H
#define DKV_PUBSUB_LOSSES_H

#include "member/peers.h"
#include "pubsub/probation.h"

/* What this node and one member have got from each other. */
typedef struct dkv_account {
    uint64_t losses, gaps, passed; /* for the member, see dkv_ledger */
    bool has_numbered_loss;        /* which `losses` does not count */
    dkv_ledger heard; /* its latest one; all zero: none. `passed` includes what has arrived */
    uint64_t met_run, met_store; /* rule 10: from before this node began to listen; 0: none */
} dkv_account;

typedef struct dkv_losses {
    const dkv_peers *peers; /* borrows */
    dkv_ledger own;         /* the fields that are the same for all members */
    uint64_t last_number;   /* of this run's publications */
    dkv_account *accounts;  /* by member; the owner frees them */
    uint16_t n_numbers;
    dkv_probation probation;
} dkv_losses;

/* Adds the accounts of new members. NO_MEMORY. */
int dkv_losses_grow(dkv_losses *all, const dkv_cluster_map *map);

/* Whether publications get numbers now. The level of a new cluster can fall again. */
bool dkv_losses_has_numbers(const dkv_losses *all);

/* The ledger for a member. */
dkv_ledger dkv_losses_tell(dkv_losses *all, uint16_t peer);

/* The member has confirmed a publication, or this node has given up. `number` may be 0. */
void dkv_losses_settle(dkv_losses *all, uint16_t peer, uint64_t number, bool is_confirmed);

/* Nobody gets a publication that should have begun. */
void dkv_losses_count_for_all(dkv_losses *all, const dkv_moment *at);

/* The same for notifications. */
void dkv_losses_count_gap(dkv_losses *all, const dkv_moment *at);

/* The map of `epoch` lacks a member on probation that has sent no final ledger. */
void dkv_losses_excuse(dkv_losses *all, const dkv_moment *at, uint64_t epoch);

/* This node has no subscribers yet, so the runs that have ended by now do not matter. */
void dkv_losses_begin_listening(dkv_losses *all, const dkv_trust *trust);

/* Takes the ledger of any message. Returns false if its publication was overtaken. */
bool dkv_losses_hear(dkv_losses *all, const dkv_moment *at, uint16_t peer,
                     const dkv_broadcast_body *body);

/* This node needs nothing more of the publication with this number. */
void dkv_losses_note_arrival(dkv_losses *all, uint16_t peer, uint64_t number);

/* Whether the member has said last that it does not listen. */
static inline bool dkv_losses_is_idle(const dkv_losses *all, uint16_t peer) {
    return all->accounts[peer].heard.turns % 2;
}

static inline void dkv_close_subscribers(const dkv_moment *at) {
    if (at->effects->miss) at->effects->miss(at->effects->user);
}

/* To the subscribers of this node. Returns their number. */
static inline uint32_t dkv_deliver(const dkv_moment *at, const dkv_publication *publication) {
    return at->effects->deliver ? at->effects->deliver(at->effects->user, publication) : 0;
}

#endif
