/* A *report* says that a replica has stored a record (watch/feed.h). It has four numbers of 8 bytes
 * in little-endian order: the token and the tag of the key, and the time and the origin of the
 * version. In a list, reports follow each other. */
#ifndef DKV_MODEL_REPORT_H
#define DKV_MODEL_REPORT_H

#include "base/bytes.h"
#include "base/hash.h"
#include "model/record.h"

#define DKV_REPORT_BYTES 32u
#define DKV_FEED_BYTES_MAX 1048576u /* of the reports that wait for one follower */

typedef struct dkv_report {
    dkv_key_hash hash;
    dkv_version version;
} dkv_report;

/* The body of FOLLOW and of REPORTS. */
typedef struct dkv_feed_body {
    uint64_t after;    /* the id of the REPORTS before these; 0: the feed is new */
    dkv_slice reports; /* only in REPORTS */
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

#endif
