/* What a write does to a store that is full, and so how much of the store's reserve it may use.
 *
 * A backlog that has filled the disk or the index must be worked off, and that needs room too: for
 * new roots and pages, locks and decisions. A worker must also be able to note the job that it has
 * popped, or the job is lost. Rules:
 *
 * 1. Each use goes further into the reserve than the one before it (store/space.h, index_limit.c).
 *    So producers stop before pops, and pops before the notes of their jobs.
 * 2. The commands of a request decide on its use (value/writes.h). That of a script is known only
 *    after its run. The steps of a transaction have the use of its members.
 * 3. A note looks like any other write of a hash or set. It counts as FINISH only if a pop has paid
 *    for it (redis/requests/allowance.h). REGISTER has a little room without that, for a new
 *    worker. A script *hands over* if it removes items, returns strings, and adds nothing. A
 *    scheduler takes its due jobs like that, and then pushes them. So such a script pays for any
 *    write.
 * 4. Merge and sweeps soon free what pops have left behind. So from TAKE on, a request waits for
 *    room before it is refused. REGISTER waits only while pops go on, and DELETE at level ALL
 *    only while deletions do. A deletion that has started waits for the peers that it needs
 *    (coordinator/request/write_check.c).
 * 5. Nodes tell their peers which uses their disks still admit. Below feature level 4 they cannot,
 *    and only deletions use the reserve. Below level 5 they cannot tell that they refuse these. */
#ifndef DKV_MODEL_USE_H
#define DKV_MODEL_USE_H

typedef enum dkv_use {
    DKV_USE_ADD,      /* a put, a push, and all that is not named here */
    DKV_USE_REGISTER, /* adds to a set or sorted set, or sets a key if it is absent */
    DKV_USE_TAKE,     /* pops, moves or delivers */
    DKV_USE_FINISH,   /* acknowledges, removes, trims, sets an expiry, or notes a job */
    DKV_USE_DELETE,   /* stores no value */
    DKV_USE_READ,     /* stores nothing, so every disk admits it */
} dkv_use;

/* The writes that an earlier request has paid for. */
typedef enum dkv_paid { DKV_PAID_NOTHING, DKV_PAID_NOTE, DKV_PAID_ANY } dkv_paid;

#endif
