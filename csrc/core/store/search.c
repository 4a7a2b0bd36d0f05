#include "store/search.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"
#include "base/rand.h"
#include "base/units.h"
#include "store/store_impl.h"

#define WORDS (1u << (DKV_SEARCH_BITS - 6))
#define SHIFT (64 - DKV_SEARCH_BITS)
/* Work is counted in hashes of short keys. */
#define WORK_MAX 16384u
#define WORK_OF_LOOKUP 1u
#define WORK_OF_READ 16u
#define WORK_BYTES 128u
/* Rule 4: a search accepts at least and at most so many living matches, ... */
#define MATCHES_LEAST 1024u
#define MATCHES_MOST (1u << (DKV_SEARCH_BITS - 2))
#define MATCHES_SAMPLE 4096u /* ... estimates their number when it has found so many, ... */
#define NAMES_PER_READ 64u   /* ... and hashes so many names to save the listing a read */
#define NAMES_LEAST WORK_MAX
#define NAMES_MOST (2 * MATCHES_MOST)

/* A piece that has to be read. It counts in reads_in_flight of its segment. */
typedef struct wanted {
    dkv_segment *segment;
    dkv_key_piece piece;
    uint32_t from, to; /* the part of the segment that its list covers */
    bool is_block;
} wanted;

struct dkv_search {
    dkv_store *store;
    uint64_t *marks; /* NULL: it gave up */
    wanted *queue;   /* directories, and then the blocks to which they have led */
    size_t n_queued, n_begun, cap;
    unsigned in_flight;
    uint64_t matches_max, names_max; /* rule 4 */
    uint64_t recent;                 /* living matches in lists that are in no catalog yet */
    uint64_t names, seen; /* with the prefix in catalogs: by the directories, and read so far */
    uint64_t living;      /* of those that were read */
    dkv_buf cookies;      /* of the listings that wait, 8 bytes each */
    unsigned users;
    int64_t until_ns; /* when the result is too old; 0: not decided yet */
    bool is_old;
    size_t prefix_len;
    uint8_t prefix[]; /* of names, so it begins with the database */
};

typedef struct dkv_search_read {
    dkv_disk_job job;
    dkv_search *search;
    wanted what;
    uint8_t bytes[];
} search_read;

/* ---- the result ---- */

bool dkv_search_is_running(const dkv_search *search) {
    return search && (search->in_flight || search->n_begun < search->n_queued);
}

void dkv_search_release(dkv_search *search) {
    if (search) search->users--;
}

bool dkv_search_has(const dkv_search *search, uint64_t token) {
    uint64_t bit = token >> SHIFT;
    return !search || !search->marks || search->marks[bit / 64] >> bit % 64 & 1;
}

bool dkv_search_next(const dkv_search *search, uint64_t *token) {
    if (dkv_search_has(search, *token)) return true;
    uint64_t bit = *token >> SHIFT, at = bit / 64;
    uint64_t word = search->marks[at] & UINT64_MAX << bit % 64;
    while (!word && ++at < WORDS) word = search->marks[at];
    if (word) *token = (at * 64 + (uint64_t)__builtin_ctzll(word)) << SHIFT;
    return word != 0;
}

static void mark(dkv_search *search, uint64_t token) {
    uint64_t bit = token >> SHIFT;
    search->marks[bit / 64] |= UINT64_C(1) << bit % 64;
}

static bool has_prefix(const dkv_search *search, uint8_t database, dkv_slice key) {
    size_t len = search->prefix_len - 1;
    if (search->prefix[0] != database || key.len < len) return false;
    return len == 0 || memcmp(key.data, search->prefix + 1, len) == 0;
}

void dkv_searches_note(dkv_searches *searches, const dkv_record *record, uint64_t token) {
    for (unsigned i = 0; i < searches->n && !DKV_PLANTED(MISS_NEW_KEY); i++) {
        dkv_search *search = searches->all[i];
        if (search->marks && has_prefix(search, record->database, record->key)) mark(search, token);
    }
}

/* ---- searching the lists ---- */

static int want(dkv_search *search, wanted what) {
    wanted *queue = dkv_grow(search->queue, search->n_queued, &search->cap, sizeof *queue);
    if (!queue) return DKV_ERR_NO_MEMORY;
    search->queue = queue;
    queue[search->n_queued++] = what;
    what.segment->reads_in_flight++;
    return DKV_OK;
}

static void let_go(dkv_store *store, dkv_segment *segment) {
    segment->reads_in_flight--;
    if (segment->live_bytes == 0) store->merge.checked_at = UINT64_MAX; /* merge may have waited */
}

static void give_up(dkv_search *search) {
    while (search->n_begun < search->n_queued) {
        let_go(search->store, search->queue[search->n_begun++].segment);
    }
    free(search->marks);
    search->marks = NULL;
}

/* The user of a dkv_key_query. */
typedef struct visit {
    dkv_key_query query;
    dkv_search *search;
    const wanted *what;   /* the piece of a catalog; or NULL and ... */
    const uint8_t *run;   /* ... the bytes of the waiting run that has the list */
    uint32_t run_matches; /* in all waiting runs so far */
} visit;

/* An overwritten key is in many lists. It counts only in the one that covers its newest record. */
static bool covers(const wanted *what, const dkv_index_entry *entry) {
    dkv_location at = dkv_location_unpack(entry->location);
    return at.slot == what->segment->slot && at.offset >= what->from && at.offset < what->to;
}

static void on_name(void *user, dkv_slice name) {
    const visit *v = user;
    dkv_search *search = v->search;
    dkv_store *store = search->store;
    dkv_key_hash hash = dkv_hash_key(name.data[0], (dkv_slice){name.data + 1, name.len - 1});
    dkv_index_entry entry;
    bool lives = dkv_index_get(&store->index, hash, &entry) && !dkv_index_is_tombstone(&entry);
    if (v->what) {
        search->seen++;
        search->living += lives && covers(v->what, &entry);
    } else {
        search->recent += lives && !dkv_search_has(search, hash.token);
    }
    if (lives || dkv_cuts_have_value(&store->cuts, hash)) mark(search, hash.token);
    store->searches.work += 1 + WORK_OF_LOOKUP + (uint32_t)name.len / WORK_BYTES;
}

static int on_block(void *user, dkv_key_piece block, uint32_t matches) {
    visit *v = user;
    if (v->what) {
        v->search->names += matches;
        return want(v->search, (wanted){v->what->segment, block, v->what->from, v->what->to, true});
    }
    v->run_matches += matches;
    if (v->run_matches > WORK_MAX) return DKV_ERR_BUSY; /* it cannot rest here */
    return dkv_key_block_search(v->run + block.offset, block, &v->query);
}

static void visit_init(visit *v, dkv_search *search, const wanted *what) {
    dkv_key_query query = {{search->prefix, search->prefix_len}, on_block, on_name, v};
    *v = (visit){.query = query, .search = search, .what = what};
}

/* Rule 4. */
static bool saves_little(const dkv_search *search) {
    uint64_t living = search->living;
    if (living >= MATCHES_SAMPLE && search->names > search->seen)
        living = living * search->names / search->seen;
    return search->recent + living > search->matches_max || search->names > search->names_max;
}

static int search_memory(dkv_search *search) {
    const dkv_catalogs *catalogs = &search->store->catalogs;
    int err = DKV_OK;
    visit v;
    visit_init(&v, search, NULL);
    for (const dkv_catalog_run *run = catalogs->first; run && !err; run = run->next) {
        if (!run->list.len_bytes || DKV_PLANTED(MISS_WAITING_LIST)) continue;
        v.run = run->bytes.data;
        dkv_key_piece directory = run->list.directory;
        err = dkv_key_directory_search(v.run + directory.offset, directory, &v.query);
    }
    if (!err && !DKV_PLANTED(MISS_RECENT_KEYS)) dkv_names_search(&catalogs->names, &v.query);
    return err;
}

static bool may_serve_cut(const dkv_store *store, const dkv_segment *segment) {
    return dkv_cuts_pin(&store->cuts, segment) && !segment->removed_at &&
           !DKV_PLANTED(SEARCH_LIVE_ONLY);
}

static int want_directories(dkv_search *search) {
    dkv_store *store = search->store;
    int err = DKV_OK;
    for (uint32_t i = 0; i < store->segments.slots && !err; i++) {
        dkv_segment *segment = store->segments.by_slot[i];
        if (!segment || (segment->live_bytes == 0 && !may_serve_cut(store, segment))) continue;
        bool is_covered = dkv_catalogs_listed_to(&store->catalogs, segment) >= segment->end;
        if (!is_covered && !DKV_PLANTED(IGNORE_UNLISTED)) {
            dkv_backfill_wake(&store->backfill);
            return DKV_ERR_NOT_FOUND;
        }
        for (size_t k = 0; k < segment->lists.n && !err; k++) {
            const dkv_key_directory *one = &segment->lists.directories[k];
            err = want(search, (wanted){segment, one->piece, one->from, one->to, false});
        }
    }
    return err;
}

/* Without a search, a listing reads each value of its database, and passes all other entries, which
 * is at least 16 times cheaper. */
static uint64_t reads_without_search(const dkv_store *store, uint8_t database) {
    return store->index.values[database] + store->index.total.count / 16;
}

static uint64_t matches_max(const dkv_store *store, uint8_t database) {
    uint64_t most = reads_without_search(store, database) / 4;
    return most < MATCHES_LEAST ? MATCHES_LEAST : most > MATCHES_MOST ? MATCHES_MOST : most;
}

static uint64_t names_max(const dkv_store *store, uint8_t database) {
    uint64_t most = reads_without_search(store, database) * NAMES_PER_READ;
    return most < NAMES_LEAST ? NAMES_LEAST : most > NAMES_MOST ? NAMES_MOST : most;
}

static void begin(dkv_search *search) {
    search->matches_max = matches_max(search->store, search->prefix[0]);
    search->names_max = names_max(search->store, search->prefix[0]);
    search->marks = calloc(WORDS, sizeof *search->marks);
    if (!search->marks || want_directories(search) || search_memory(search) || saves_little(search))
        give_up(search);
}

/* ---- all searches ---- */

static void remove_search(dkv_searches *searches, unsigned at) {
    dkv_search *search = searches->all[at];
    free(search->marks);
    free(search->queue);
    dkv_buf_free(&search->cookies);
    free(search);
    searches->n--;
    for (; at < searches->n; at++) searches->all[at] = searches->all[at + 1];
}

void dkv_searches_free(dkv_searches *searches) {
    while (searches->n) remove_search(searches, 0);
    while (searches->n_reads) free(searches->reads[--searches->n_reads]);
}

static bool is_unused(const dkv_search *search) {
    return !search->users && !dkv_search_is_running(search);
}

static dkv_search *find(const dkv_searches *searches, uint8_t database, dkv_slice prefix) {
    for (unsigned i = 0; i < searches->n; i++) {
        dkv_search *search = searches->all[i];
        bool is_same = search->prefix_len == 1 + prefix.len && has_prefix(search, database, prefix);
        if (is_same && !search->is_old) return search;
    }
    return NULL;
}

static dkv_search *add(dkv_store *store, uint8_t database, dkv_slice prefix) {
    dkv_searches *searches = &store->searches;
    for (unsigned i = 0; i < searches->n && searches->n == DKV_SEARCHES_MAX; i++) {
        if (is_unused(searches->all[i])) remove_search(searches, i);
    }
    if (searches->n == DKV_SEARCHES_MAX) return NULL;
    dkv_search *search = calloc(1, sizeof *search + 1 + prefix.len);
    if (!search) return NULL;
    search->store = store;
    search->prefix_len = 1 + prefix.len;
    search->prefix[0] = database;
    if (prefix.len) memcpy(search->prefix + 1, prefix.data, prefix.len);
    searches->all[searches->n++] = search;
    begin(search);
    return search;
}

dkv_search *dkv_store_search(dkv_store *store, uint8_t database, dkv_slice prefix,
                             uint64_t cookie) {
    uint8_t bytes[8];
    bool wants_many = !prefix.len && store->index.values[database] > matches_max(store, database);
    if (!store->catalogs.has_lists || wants_many) return NULL;
    dkv_search *search = find(&store->searches, database, prefix);
    if (!search) search = add(store, database, prefix);
    if (!search) return NULL;
    dkv_put_le64(bytes, cookie);
    if (dkv_search_is_running(search) && dkv_buf_append(&search->cookies, (dkv_slice){bytes, 8}))
        return NULL;
    search->users++;
    return search;
}

void dkv_searches_tick(dkv_searches *searches, int64_t now_ns) {
    if (now_ns >= searches->resume_ns) searches->resume_ns = 0;
    for (unsigned i = searches->n; i-- > 0;) {
        dkv_search *search = searches->all[i];
        if (dkv_search_is_running(search)) continue;
        uint32_t keep_ms = search->marks ? DKV_SEARCH_KEEP_MS : DKV_SEARCH_RETRY_MS;
        if (!search->until_ns) search->until_ns = now_ns + dkv_ns_of_ms(keep_ms);
        search->is_old = now_ns >= search->until_ns;
        if (search->is_old && is_unused(search)) remove_search(searches, i);
    }
}

bool dkv_searches_next_result(dkv_searches *searches, uint64_t *cookie) {
    for (unsigned i = 0; i < searches->n; i++) {
        dkv_buf *cookies = &searches->all[i]->cookies;
        if (cookies->len == 0 || dkv_search_is_running(searches->all[i])) continue;
        cookies->len -= 8;
        *cookie = dkv_le64(cookies->data + cookies->len);
        return true;
    }
    return false;
}

/* ---- jobs ---- */

/* Rule 4: moves some block to the front of the queue, once only blocks are left. */
static void scatter(dkv_search *search) {
    wanted *rest = search->queue + search->n_begun, first = rest[0];
    if (!first.is_block) return;
    dkv_rand rand = {search->n_begun};
    uint64_t other = dkv_rand_below(&rand, search->n_queued - search->n_begun);
    rest[0] = rest[other];
    rest[other] = first;
}

static dkv_disk_job *hand_out(dkv_searches *searches, dkv_search *search) {
    scatter(search);
    wanted what = search->queue[search->n_begun];
    search_read *read = malloc(sizeof *read + what.piece.len_bytes);
    if (!read) return NULL; /* the next call tries again */
    read->search = search;
    read->what = what;
    read->job = (dkv_disk_job){.op = DKV_DISK_READ,
                               .file = dkv_catalog_file(what.segment),
                               .offset = what.piece.offset,
                               .len_bytes = what.piece.len_bytes,
                               .data = read->bytes};
    search->n_begun++;
    search->in_flight++;
    searches->reads[searches->n_reads++] = read;
    searches->work += WORK_OF_READ + what.piece.len_bytes / (8 * WORK_BYTES);
    return &read->job;
}

dkv_disk_job *dkv_searches_next_job(dkv_store *store) {
    dkv_searches *searches = &store->searches;
    if (searches->resume_ns || searches->n_reads == DKV_SEARCH_JOBS_MAX) return NULL;
    for (unsigned i = 0; i < searches->n; i++) {
        dkv_search *search = searches->all[i];
        if (search->n_begun == search->n_queued) continue;
        if (searches->work < WORK_MAX) return hand_out(searches, search);
        searches->work = 0;
        searches->resume_ns = store->append.now_ns + DKV_NS_PER_MS;
        return NULL;
    }
    if (!searches->n_reads) searches->work = 0;
    return NULL;
}

static int search_piece(const search_read *read) {
    const wanted *what = &read->what;
    visit v;
    if (read->job.err) return read->job.err;
    if (read->job.done_bytes < read->job.len_bytes) return DKV_ERR_DATA_LOSS;
    visit_init(&v, read->search, what);
    if (what->is_block) return dkv_key_block_search(read->bytes, what->piece, &v.query);
    return dkv_key_directory_search(read->bytes, what->piece, &v.query);
}

bool dkv_searches_job_done(dkv_store *store, dkv_disk_job *job) {
    dkv_searches *searches = &store->searches;
    unsigned at = 0;
    while (at < searches->n_reads && job != &searches->reads[at]->job) at++;
    if (at == searches->n_reads) return false;
    search_read *read = searches->reads[at];
    searches->reads[at] = searches->reads[--searches->n_reads];
    dkv_search *search = read->search;
    dkv_segment *segment = read->what.segment;
    int err = search->marks ? search_piece(read) : DKV_OK;
    bool is_damaged = err == DKV_ERR_DATA_LOSS || err == DKV_ERR_IO || err == DKV_ERR_NOT_FOUND;
    if (is_damaged && segment->lists.to) {
        dkv_key_lists_clear(&segment->lists);
        segment->lists.failures++;
        dkv_backfill_wake(&store->backfill);
    }
    if ((err && !DKV_PLANTED(IGNORE_DAMAGED_LIST)) || saves_little(search)) give_up(search);
    search->in_flight--;
    let_go(store, segment);
    free(read);
    return true;
}
