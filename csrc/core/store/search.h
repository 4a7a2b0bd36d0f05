/* A search tells a listing which entries of the index may have keys with a prefix, so that it need
 * not read the records of the others.
 *
 * It finds the prefix in the key lists (key_list.h) of all segments with live records, hashes the
 * keys, and marks the tokens of those that still have a value in a bitmap. The listing goes through
 * the index as it would without a search, but jumps from mark to mark. A mark too many costs only a
 * read: the listing takes everything else from the index and the record. So key lists need no
 * versions or deletions, and are never merged or updated. The bitmap has a fixed size, is in the
 * order of a listing, and serves all its pages.
 *
 * Rules:
 * 1. Each key with the prefix that has a value, in the index or in a cut, is marked. Either it had
 *    one when the search came to its name, or dkv_searches_note has marked it since.
 * 2. The search takes the keys that are not in a catalog yet at once, and keeps merge from removing
 *    the segments whose lists it still has to read. So it misses no record that moves meanwhile.
 * 3. If the lists do not cover a segment with live records, or one cannot be read, the search gives
 *    up: all tokens count as marked. Backfill (backfill.h) then replaces the lists.
 * 4. It also gives up if it would save little: if many living keys match, or if the directories
 *    show so many matching names, living or dead, that hashing them costs more than reading all
 *    keys. It reads the blocks in a scattered order, so the first ones tell how many keys live.
 * 5. After a few milliseconds of work, searches rest for one. */
#ifndef DKV_STORE_SEARCH_H
#define DKV_STORE_SEARCH_H

#include "store/store.h"

#define DKV_SEARCHES_MAX 16u
#define DKV_SEARCH_BITS 22u       /* of a token, for its place in the bitmap of 512 KiB */
#define DKV_SEARCH_JOBS_MAX 16u   /* in flight, for all searches */
#define DKV_SEARCH_KEEP_MS 10000u /* so long a result serves other pages ... */
#define DKV_SEARCH_RETRY_MS 1000u /* ... or so long, if the search gave up */

typedef struct dkv_search dkv_search;

/* Begins a search, or joins a recent one for the same prefix. NULL if too many are in use, or
 * memory is short. If the search is still running, the event DKV_STORE_SEARCHED with this cookie
 * follows. The store owns the search; call dkv_search_release after that event. */
dkv_search *dkv_store_search(dkv_store *store, uint8_t database, dkv_slice prefix, uint64_t cookie);

/* These three accept NULL, which counts as a search that gave up. */
bool dkv_search_is_running(const dkv_search *search);
void dkv_search_release(dkv_search *search);

/* Moves *token forward to the first marked one, which may be itself. False if there is none. */
bool dkv_search_next(const dkv_search *search, uint64_t *token);

/* Whether the token is marked. Accepts NULL too. */
bool dkv_search_has(const dkv_search *search, uint64_t token);

/* ---- private to the store ---- */

/* All zero is valid. */
typedef struct dkv_searches {
    dkv_search *all[DKV_SEARCHES_MAX]; /* the oldest first */
    unsigned n;
    struct dkv_search_read *reads[DKV_SEARCH_JOBS_MAX]; /* in flight, in any order */
    unsigned n_reads;
    uint32_t work;     /* since the last rest */
    int64_t resume_ns; /* the end of the rest; 0: there is none */
} dkv_searches;

void dkv_searches_free(dkv_searches *searches);

/* The key of this record had no value, and has one now. */
void dkv_searches_note(dkv_searches *searches, const dkv_record *record, uint64_t token);

/* Frees old results, and ends a rest. */
void dkv_searches_tick(dkv_searches *searches, int64_t now_ns);

dkv_disk_job *dkv_searches_next_job(dkv_store *store);

/* False if it is no job of a search. */
bool dkv_searches_job_done(dkv_store *store, dkv_disk_job *job);

/* Takes the cookie of the next event DKV_STORE_SEARCHED. False if there is none. */
bool dkv_searches_next_result(dkv_searches *searches, uint64_t *cookie);

#endif
