/* Snapshots (snapshot/snapshot.h): what clients ask, and what nodes ask each other. All slices
 * borrow, and all integers in them are little-endian. */
#ifndef DKV_MODEL_SNAPSHOT_H
#define DKV_MODEL_SNAPSHOT_H

#include "model/record.h"

/* The numbers are those of proto/dkv.proto. */
typedef enum dkv_snapshot_action {
    DKV_SNAPSHOT_TAKE = 1,
    DKV_SNAPSHOT_RENEW = 2, /* only at the node that is asked, like the next one */
    DKV_SNAPSHOT_END = 3,
    DKV_SNAPSHOT_LIST = 4,
    DKV_SNAPSHOT_GET = 5,
    /* See model/backup.h: */
    DKV_SNAPSHOT_SHARES = 6,
    DKV_SNAPSHOT_SUMS = 7,
    DKV_SNAPSHOT_VERSIONS = 8,
    DKV_SNAPSHOT_RECORDS = 9,
    DKV_SNAPSHOT_RESOLVE = 10,
    DKV_SNAPSHOT_PAGES = 11,
} dkv_snapshot_action;

static inline bool dkv_snapshot_is_for_backup(dkv_snapshot_action action) {
    return action >= DKV_SNAPSHOT_SHARES && action <= DKV_SNAPSHOT_PAGES;
}

/* Its reply has a dkv_page. */
typedef struct dkv_snapshot_request {
    dkv_snapshot_action action;
    dkv_slice handle;  /* all but TAKE */
    bool is_admin;     /* TAKE; the host sets it */
    uint8_t database;  /* LIST, GET. A LIST of the reserved one has the receipts */
    dkv_slice key;     /* GET; for LIST a prefix */
    dkv_key_hash from; /* LIST */
    bool with_values;
} dkv_snapshot_request;

typedef enum dkv_cut_step {
    DKV_CUT_HOLD = 1,
    DKV_CUT_RELEASE,
    DKV_CUT_DROP, /* without a reply */
    DKV_CUT_VERSIONS,
    DKV_CUT_RECORD,
} dkv_cut_step;

/* An entry in a list: hash 16, version 16, bytes in the log << 1 | 1 for a tombstone 4. */
#define DKV_CUT_ENTRY_BYTES 36u

/* The body of CUT and CUT_REPLY. */
typedef struct dkv_cut_body {
    dkv_cut_step step;
    uint64_t snapshot;
    uint64_t epoch;     /* HOLD, like the next two */
    uint32_t hold_ms;   /* then it lapses */
    bool is_admin;      /* see dkv_snapshot_request */
    uint32_t databases; /* a bit for each. VERSIONS: those to list. HOLD's reply: those in use */
    dkv_key_hash from;  /* VERSIONS, RECORD */
    dkv_key_hash upto;  /* VERSIONS; in the reply: as far as it goes */
    /* Only in replies: */
    int err;           /* NOT_FOUND: the node has no such cut */
    bool is_unsure;    /* VERSIONS: up to there, the node was not in sync, and lists nothing */
    dkv_slice list;    /* VERSIONS: ascending entries */
    dkv_record record; /* RECORD; otherwise it has no key */
} dkv_cut_body;

#endif
