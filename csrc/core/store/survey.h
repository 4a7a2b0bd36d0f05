/* Searches a log for things that a later version has written (unknown.h), and changes nothing.
 * Recovery would find most of them too, but only after it has begun to write.
 *
 * The survey reads the headers of all segments, the records that no catalog lists, and the last
 * DKV_SURVEY_RECENT_BYTES of the log: a later version has written there last. To read all records
 * would take as long as opening a store without catalogs. An unknown record further back stops the
 * store when a read, merge or scrub meets it, see dkv_store_unknown.
 *
 * The survey skips damage, which recovery repairs. It believes a catalog without testing
 * its checksums. If a damaged catalog hides an unknown record, recovery refuses the record. */
#ifndef DKV_STORE_SURVEY_H
#define DKV_STORE_SURVEY_H

#include "store/recover.h"

#define DKV_SURVEY_RECENT_BYTES (64u << 20)

/* What the valid headers of the segments say. */
typedef struct dkv_survey {
    uint32_t n_valid;
    uint32_t n_first;            /* of these, in the format DKV_LOG_VERSION_FIRST */
    dkv_store_identity identity; /* in the newest one, if there is any */
} dkv_survey;

/* PROTOCOL: see *unknown. PRECONDITION: the segments belong to several stores. */
int dkv_survey_headers(const dkv_directory *dir, dkv_survey *out, dkv_unknown *unknown);

/* PROTOCOL: see *unknown. IO: too much is unreadable for recovery. NO_MEMORY. */
int dkv_survey_records(const dkv_directory *dir, uint64_t store_id, dkv_unknown *unknown);

#endif
