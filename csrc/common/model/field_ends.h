/* What the root (model/tree.h) of a hash says about fields that expire. value/fields.h has the
 * rules. Only such a hash has a head, from feature level 5 on. Times are in ms since 1970, and
 * little-endian:
 *
 *     first_ms 8, last_ms 8, own_ms 8, ends_record 1 */
#ifndef DKV_MODEL_FIELD_ENDS_H
#define DKV_MODEL_FIELD_ENDS_H

#include "model/tree.h"

#define DKV_FIELD_ENDS_BYTES 25u

typedef struct dkv_field_ends {
    uint64_t first_ms; /* the earliest end of a stored field; it may have passed */
    uint64_t last_ms;  /* the latest one; 0 if some field never expires */
    bool ends_record;  /* the record's end is last_ms, because the key has no earlier one */
    uint64_t own_ms;   /* then this is the key's own end; 0: none */
} dkv_field_ends;

/* False for any value but a hash with fields that expire. */
bool dkv_field_ends_read(uint32_t type, dkv_slice value, dkv_field_ends *out);

void dkv_field_ends_write(uint8_t head[DKV_FIELD_ENDS_BYTES], dkv_field_ends ends);

static inline bool dkv_has_field_ends(uint32_t type, dkv_slice value) {
    return type == DKV_TYPE_ROOT + DKV_TYPE_HASH &&
           dkv_field_ends_read(type, value, &(dkv_field_ends){0});
}

/* The end that clients have given the key itself, or 0. `end` is that of the value's record. */
uint64_t dkv_own_end(uint32_t type, dkv_slice value, uint64_t end);

static inline uint64_t dkv_record_own_end(const dkv_record *record) {
    return dkv_own_end(record->type, record->value, record->expires_ms);
}

/* Tells a run of commands how to judge the ends of fields, and collects what it has found. */
typedef struct dkv_field_clock {
    uint64_t read_ms;  /* the values may have been replaced since this time; 0: they are current */
    uint64_t doubt_ms; /* the true time may be so much later (dkv_time) */
    /* Commands set these: */
    bool is_used;       /* an answer or a change depends on the time */
    uint64_t passed_ms; /* the latest end that has passed, in any opened hash; 0: none */
    uint64_t next_ms;   /* the earliest one that has not; 0: none */
} dkv_field_clock;

/* The earlier of two times, of which 0 means never. */
static inline uint64_t dkv_sooner_ms(uint64_t a_ms, uint64_t b_ms) {
    return a_ms && (!b_ms || a_ms < b_ms) ? a_ms : b_ms;
}

/* How long the answers of the run stay true; 0: for ever, as far as fields are concerned. */
static inline uint64_t dkv_field_clock_left_ms(const dkv_field_clock *clock, uint64_t now_ms) {
    return clock->next_ms > now_ms ? clock->next_ms - now_ms : clock->next_ms != 0;
}

#endif
