#include "campaign/parts.h"

#include "base/rand.h"

#define SALT 0x9A275
#define MEET_ERRORS (DKV_PART(UPDATES) | DKV_PART(COMMANDS) | DKV_PART(QUEUES) | DKV_PART(TRACKING))

static const struct {
    const char *name;
    unsigned one_in;
} rows[] = {
#define ROW(name, text, n) {text, n},
    DKV_PART_MAP(ROW)
#undef ROW
};

const char *dkv_part_name(dkv_part part) {
    return rows[part].name;
}

uint32_t dkv_parts_draw(uint64_t seed, bool forbids_errors) {
    dkv_rand rand = {seed ^ SALT};
    uint32_t parts = 0;
    for (unsigned i = 0; i < DKV_PARTS; i++) {
        if (dkv_rand_below(&rand, rows[i].one_in) == 0) parts |= 1u << i;
    }
    if (forbids_errors) parts &= ~MEET_ERRORS;
    if (parts & DKV_PART(SNAPSHOTS)) parts |= DKV_PART(TRANSACTIONS);
    if (!(parts & DKV_PARTS_WITH_PAGES)) parts &= ~DKV_PART(HEAVY);
    return parts;
}
