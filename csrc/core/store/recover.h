/* Recovery: loads the index of a store from its log. The steps are
 *
 * 1. load the records that the catalogs list (recover_catalogs.c),
 * 2. scan the parts of the segments that no catalog covers, and add them to the catalogs
 *    (recover_scan.c),
 * 3. find out what is damaged or missing (recover.c),
 * 4. make the end of the log durable (recover_tails.c). After a clean stop it is.
 *
 * The newest version of a key wins; of equal versions, the later one in the log.
 *
 * A segment was confirmed up to the highest "synced up to" of its own records, and up to the end
 * that the PRESENT record of a later segment lists for it. Everything that a catalog covers and
 * everything before a clean stop was confirmed too.
 *
 * A gap in the confirmed part is damage. It is counted, and everything after it is kept. After the
 * confirmed part, a gap is a torn tail. Records there may or may not have been confirmed, so they
 * are kept too, unless they name pages (pages.h). But they may exist only in the page cache, and a
 * sync of the old file does not reliably write them. So recovery appends them to a new segment,
 * syncs that, and then cuts off the old tails.
 *
 * If the disk has no space for these copies, recovery starts again and *keeps* the tails: it writes
 * their bytes over themselves, and syncs them. That is not possible if a record follows a gap in a
 * tail, because the next start would take the gap for damage: NO_SPACE.
 *
 * Places that fail with IO DKV_BAD_RANGE_TRIES times in a row become bad ranges (bad_ranges.h) and
 * count as damage anywhere in the segment. If there are too many, the store cannot be opened: IO.
 *
 * A crash during recovery does no harm: at worst, some records are in the log twice. */
#ifndef DKV_STORE_RECOVER_H
#define DKV_STORE_RECOVER_H

#include "model/disk.h"
#include "store/log.h"
#include "store/store.h"

/* The directory of a store that is being opened. */
typedef struct dkv_directory {
    dkv_disk_run run;
    void *disk;
    dkv_disk_file *files; /* in ascending order of number */
    uint32_t n_files;
    uint32_t n_segments;
    bool has_meta;
    bool keeps_tails;            /* there is no space to copy them */
    uint64_t clean_end;          /* see dkv_meta */
    dkv_store_progress progress; /* may be NULL */
    void *progress_user;
} dkv_directory;

/* Lists the files of `dir`, which has its `run` and `disk`. The caller frees dir->files, also after
 * an error. */
int dkv_directory_list(dkv_directory *dir);

/* Loads an empty store whose identity is known. Sets report->clean, and adds to report->torn_bytes
 * and report->damaged_records. PRECONDITION: a segment belongs to another store; PROTOCOL, IO,
 * NO_SPACE, NO_MEMORY. */
int dkv_recover_log(dkv_store *store, const dkv_directory *dir, dkv_store_report *report);

/* Reads the header of a segment without decoding it. DATA_LOSS: it is not readable. */
int dkv_recover_header_bytes(uint32_t number, dkv_disk_run run, void *disk,
                             uint8_t bytes[DKV_LOG_HEADER_BYTES]);

/* Reads the header of a segment. DATA_LOSS: it is not valid or not readable; PROTOCOL: it has
 * another version than DKV_LOG_VERSION. */
int dkv_recover_header(uint32_t number, dkv_disk_run run, void *disk, dkv_log_header *out);

#endif
