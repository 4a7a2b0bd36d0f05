/* What those who wait for the entries of a stream must know about its commands. In value/,
 * XREAD and XREADGROUP never block. A subcommand that Redis does not have tells whether they would
 * find something, without answering with an entry:
 *
 *     XINFO UNREAD key id          `id` may be `$` or `+`
 *     XINFO UNREAD key > group [consumer]
 *
 * It answers with the id for which `$` or `>` stands, and with the number of later entries. */
#ifndef DKV_VALUE_STREAM_READS_H
#define DKV_VALUE_STREAM_READS_H

#include "value/value.h"

#define DKV_STREAM_NAME_MAX 1024u /* bytes of the name of a group or consumer */
#define DKV_STREAM_ID_TEXT 42u    /* bytes of an id as text, and NUL */

/* In place of the number of entries, if the read would fail. */
#define DKV_STREAM_NO_GROUP (-1)
#define DKV_STREAM_NO_STREAM (-2) /* the key has another type, or a group's key is absent */

/* In place of 0, if the read would touch its consumer (dkv_consumer_is_due). */
#define DKV_STREAM_CONSUMER_DUE (-3)

typedef struct dkv_stream_unread {
    char id[DKV_STREAM_ID_TEXT];
    int64_t n;
} dkv_stream_unread;

/* Reads a valid list with one answer. Returns false unless XINFO UNREAD has succeeded. */
bool dkv_stream_unread_of(dkv_slice answers, dkv_stream_unread *out);

/* What a blocking command waits for. The ids of streams follow their keys. */
typedef struct dkv_wanted {
    size_t key_at, n_keys;
    size_t group_at;     /* 0: it has none */
    uint64_t timeout_ms; /* 0: for ever */
} dkv_wanted;

/* Whether XREAD or XREADGROUP has valid arguments, the option BLOCK, and asks only for new entries.
 * Only then is *out complete. */
bool dkv_stream_read_blocks(const dkv_command *command, dkv_args args, dkv_wanted *out);

/* The place of the first key of XREAD or XREADGROUP. Half of the arguments from there on are keys.
 * 0 if the command fails before it touches one. */
size_t dkv_stream_keys_at(dkv_args args);

#endif
