/* A *report* says that a replica has stored a record (watch/feed.h). It has four numbers of 8 bytes
 * in little-endian order: the token and the tag of the key, and the time and the origin of the
 * version. In a list, reports follow each other.
 *
 * A *name* says that a key has changed or expired. It has 1 byte for the database, 2 for the length
 * of the key, and the key. A follower gets the names of the keys that begin with its *stem*. */
#ifndef DKV_MODEL_REPORT_H
#define DKV_MODEL_REPORT_H

#include "base/bytes.h"
#include "base/hash.h"
#include "model/record.h"

#define DKV_REPORT_BYTES 32u
#define DKV_FEED_BYTES_MAX 1048576u /* of the reports and names that wait for one follower */
#define DKV_KEY_NAME_HEAD 3u
#define DKV_STEM_MAX 64u /* bytes */

typedef struct dkv_report {
    dkv_key_hash hash;
    dkv_version version;
} dkv_report;

typedef struct dkv_key_name {
    uint8_t database;
    dkv_slice key; /* borrows */
} dkv_key_name;

/* The common beginning of some prefixes. All zero: there are none, so no key matches. */
typedef struct dkv_stem {
    bool is_set;
    uint8_t len;
    uint8_t bytes[DKV_STEM_MAX];
} dkv_stem;

/* The body of FOLLOW and of REPORTS. */
typedef struct dkv_feed_body {
    uint64_t after;    /* the id of the REPORTS before these; 0: the feed is new */
    dkv_slice reports; /* only in REPORTS, like the next one */
    dkv_slice names;
    bool wants_names; /* only in FOLLOW, like the next one */
    dkv_slice stem;
} dkv_feed_body;

/* NO_MEMORY. */
static inline int dkv_reports_add(dkv_buf *reports, dkv_report report) {
    uint8_t bytes[DKV_REPORT_BYTES];
    dkv_put_le64(bytes, report.hash.token);
    dkv_put_le64(bytes + 8, report.hash.tag);
    dkv_put_le64(bytes + 16, report.version.hlc);
    dkv_put_le64(bytes + 24, report.version.origin);
    return dkv_buf_append(reports, (dkv_slice){bytes, sizeof bytes});
}

/* Takes the first report of a list that has one. */
static inline dkv_report dkv_reports_next(dkv_slice *reports) {
    const uint8_t *at = reports->data;
    *reports = (dkv_slice){at + DKV_REPORT_BYTES, reports->len - DKV_REPORT_BYTES};
    return (dkv_report){{dkv_le64(at), dkv_le64(at + 8)}, {dkv_le64(at + 16), dkv_le64(at + 24)}};
}

/* NO_MEMORY. */
int dkv_key_names_add(dkv_buf *names, dkv_key_name name);

/* Takes the first name of a list. False if it has none, or an invalid one. */
bool dkv_key_names_next(dkv_slice *names, dkv_key_name *out);

static inline dkv_slice dkv_stem_slice(const dkv_stem *stem) {
    return (dkv_slice){stem->bytes, stem->len};
}

bool dkv_stem_covers(const dkv_stem *stem, dkv_slice key);

/* Shortens the stem until it covers this prefix too. Returns whether it has changed. */
bool dkv_stem_widen(dkv_stem *stem, dkv_slice prefix);

#endif
