/* The tables for the messages between nodes. Only peer.c and tests use them. */
#ifndef DKV_WIRE_PEER_FIELDS_H
#define DKV_WIRE_PEER_FIELDS_H

#include "model/message.h"
#include "wire/table.h"

/* The fields that have another form or place on the wire than in a dkv_message. peer.c converts
 * them in both directions. */
typedef struct dkv_wire_forms {
    /* The selectors of CHOICE rows: */
    uint32_t has_record, has_horizons, has_command, has_watch;
    /* The lengths of arrays that share theirs with another one: */
    uint32_t n_ends, n_times, n_bounds, n_digests, n_tags, n_hlcs, n_origins, n_sizes;
    uint64_t *ends, *times; /* of a dkv_horizons */
    bool leaving, returns;  /* a dkv_leaving */
    dkv_inner inner;        /* the Request of a FORWARD, or the Reply of its answer */
    /* FORWARD: */
    dkv_version ticket;
    bool decides, is_light, awaits_all;
    /* FORWARD_REPLY: */
    bool is_write, hands_over, was_expired;
    uint32_t parked_us;
    uint64_t told_end;
    dkv_node_names missing;
} dkv_wire_forms;

/* The struct that all tables below describe. */
typedef struct dkv_peer_item {
    dkv_message m;
    dkv_wire_forms wire;
} dkv_peer_item;

extern const dkv_field dkv_head_fields[];                /* of Message, without the body */
extern const dkv_field dkv_body_fields[DKV_MSG_NUMBERS]; /* one row for each kind */

/* For `inner`: a Request with commands, and a Reply with their answers. */
extern const dkv_field dkv_command_fields[], dkv_answers_fields[];

#endif
