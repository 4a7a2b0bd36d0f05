/* Scans the records of one segment in order. The caller provides the bytes piece by piece: recovery
 * reads them immediately, merge and scrub with disk jobs. Where there is no valid record, the scan
 * searches for the next one at every multiple of 8 bytes and reports the gap in between.
 *
 *     while ((item = dkv_scan_next(&scan, &record)) != DKV_SCAN_END)
 *         NEED: read into dkv_scan_room, then call dkv_scan_filled */
#ifndef DKV_STORE_SCAN_H
#define DKV_STORE_SCAN_H

#include "base/bytes.h"
#include "store/log.h"

typedef enum dkv_scan_item {
    DKV_SCAN_RECORD, /* a record at scan->item_at; its slices borrow until the next call */
    DKV_SCAN_GAP,    /* no valid record from scan->item_at to scan->item_end, and only zeros from
                        scan->blank_at on */
    DKV_SCAN_NEED,   /* more bytes are needed */
    DKV_SCAN_END,
} dkv_scan_item;

typedef struct dkv_scan {
    dkv_log_at at;    /* the next place to check */
    uint32_t end;     /* of the segment */
    uint32_t longest; /* a longer record counts as a gap; at first, all that a catalog can list */
    uint32_t item_at; /* start and end of the last item */
    uint32_t item_end;
    bool in_gap;
    uint32_t gap_at;
    uint32_t blank_at;
    dkv_buf window; /* bytes of the segment, starting at window_at */
    uint32_t window_at;
} dkv_scan;

/* Starts a scan at `from`, a multiple of 8, usually after the segment header. */
void dkv_scan_init(dkv_scan *scan, dkv_log_at from, uint32_t end);
void dkv_scan_free(dkv_scan *scan);

/* Returns a dkv_scan_item, or PROTOCOL for a valid record that this program does not know. */
int dkv_scan_next(dkv_scan *scan, dkv_log_record *record);

/* After PROTOCOL: describes that record. */
dkv_unknown dkv_scan_unknown(const dkv_scan *scan);

/* Makes the next dkv_scan_next return the same record again. */
void dkv_scan_back(dkv_scan *scan);

/* After NEED: sets the buffer to read into, the offset in the segment to read from, and the length,
 * at most `max`. NO_MEMORY. */
int dkv_scan_room(dkv_scan *scan, uint32_t max, uint8_t **data, uint32_t *offset, uint32_t *len);

/* Notes that `len` bytes were read into the buffer of dkv_scan_room. If that is less than `asked`,
 * the segment ends there. */
void dkv_scan_filled(dkv_scan *scan, uint32_t asked, uint32_t len);

#endif
