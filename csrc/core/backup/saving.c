/* Puts records and pages into batches, children before their parents (ledger.h, rule 2). */
#include "backup/caches.h"
#include "backup/internal.h"
#include "model/page_list.h"

/* A root or an inner page that waits for pages below it. */
typedef struct parent {
    struct parent *above; /* holds a reference. NULL: this is the record of a root */
    size_t refs;
    dkv_key_hash name; /* the hash of the key, or the token and the id */
    bool is_cached;    /* its key is in a cache */
    size_t len;
    uint8_t bytes[];
} parent;

/* ---- batches ---- */

int dkv_backup_flush(dkv_backup_round *round) {
    const dkv_backup_options *options = &round->options;
    dkv_backup_batch batch = {dkv_buf_slice(&round->entries), dkv_buf_slice(&round->page_ids),
                              dkv_buf_slice(&round->records), dkv_buf_slice(&round->pages),
                              dkv_buf_slice(&round->labels),  round->cache_bytes};
    if (!batch.entries.len && !batch.page_ids.len) return DKV_OK;
    round->entries.len = round->page_ids.len = round->records.len = round->pages.len = 0;
    round->labels.len = round->cache_bytes = 0;
    int err = options->emit(options->user, &batch);
    if (err || options->only_compares) return err;
    return dkv_backup_ledger_add(options->ledger, &batch);
}

static int flush_if_full(dkv_backup_round *round) {
    size_t len = round->entries.len + round->page_ids.len + round->records.len + round->pages.len;
    return len < DKV_BACKUP_BATCH_BYTES ? DKV_OK : dkv_backup_flush(round);
}

static bool is_cached(const dkv_backup_round *round, const dkv_record *record) {
    return record->database < DKV_DATABASES &&
           (round->options.ledger->caches >> record->database & 1);
}

static int add_entry(dkv_backup_round *round, dkv_key_hash hash, dkv_version version,
                     uint64_t label) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, label);
    int err = dkv_backup_add_entry(&round->entries, hash, version);
    return err ? err : dkv_buf_append(&round->labels, (dkv_slice){bytes, DKV_BACKUP_LABEL_BYTES});
}

int dkv_backup_save_deletion(dkv_backup_round *round, dkv_key_hash hash) {
    if (DKV_PLANTED(BACKUP_NO_DELETION)) return DKV_OK;
    dkv_backup_ledger *ledger = round->options.ledger;
    if (dkv_backup_is_in(ledger, hash, ledger->caches)) {
        if (ledger->omitted) return dkv_backup_omit(ledger, hash, NULL);
        round->cache_bytes += DKV_BACKUP_ENTRY_BYTES;
    }
    int err = add_entry(round, hash, (dkv_version){0}, 0);
    return err ? err : flush_if_full(round);
}

static int save_record(dkv_backup_round *round, dkv_key_hash hash, dkv_slice bytes) {
    dkv_record record;
    dkv_slice rest = bytes;
    if (!dkv_backup_next_record(&rest, &record)) return DKV_ERR_PROTOCOL;
    if (is_cached(round, &record)) round->cache_bytes += DKV_BACKUP_ENTRY_BYTES + bytes.len;
    int err = add_entry(round, hash, record.version, dkv_backup_label_of(&record));
    if (!err) err = dkv_buf_append(&round->records, bytes);
    return err ? err : flush_if_full(round);
}

static int save_page(dkv_backup_round *round, dkv_key_hash name, dkv_slice bytes) {
    uint8_t token[8];
    dkv_put_le64(token, name.token);
    int err = dkv_backup_add_item(&round->page_ids, (dkv_backup_item){name});
    if (!err) err = dkv_buf_append(&round->pages, (dkv_slice){token, sizeof token});
    if (!err) err = dkv_page_list_add(&round->pages, (dkv_tree_page){name.tag, bytes});
    return err ? err : flush_if_full(round);
}

/* ---- trees ---- */

static int save_parent(dkv_backup_round *round, const parent *p) {
    return (p->above ? save_page : save_record)(round, p->name, (dkv_slice){p->bytes, p->len});
}

/* Gives a reference back. The last one saves the parent, unless `err` is set. */
static int release(dkv_backup_round *round, parent *p, int err) {
    while (p && !--p->refs) {
        parent *above = p->above;
        if (!err) err = save_parent(round, p);
        free(p);
        p = above;
    }
    return err;
}

void dkv_backup_abandon(parent *p) {
    release(NULL, p, DKV_ERR_CANCELLED);
}

typedef struct descent {
    dkv_backup_round *round;
    job child; /* with the fields that all children share */
} descent;

static int want_child(void *user, const dkv_child *child) {
    descent *d = user;
    d->child.item.hash.tag = child->id;
    d->child.height = child->height;
    if (dkv_backup_ledger_has_page(d->round->options.ledger, d->child.item.hash)) return DKV_OK;
    int err = dkv_backup_push(&d->round->waiting[DKV_SNAPSHOT_PAGES], d->child);
    d->child.parent->refs += !err;
    return err;
}

static int visit_root(const dkv_record *record, descent *d) {
    dkv_root root;
    if (dkv_type_plain(record->type) != DKV_TYPE_SORTED_SET) {
        return dkv_roots_visit(record->type, record->value, want_child, d);
    }
    if (!dkv_root_read(record->value, &root)) return DKV_ERR_INVALID;
    dkv_slice top = root.parts[0].top;
    return top.len ? dkv_children_visit(top.data[0], top, want_child, d) : DKV_OK;
}

/* Saves the bytes of a root's record, or of an inner page, after the pages that they name. */
static int descend(dkv_backup_round *round, job *j, dkv_slice bytes, const dkv_record *root) {
    parent *p = malloc(sizeof *p + bytes.len);
    if (!p) return DKV_ERR_NO_MEMORY;
    *p = (parent){.above = j->parent, .refs = 1, .name = j->item.hash, .len = bytes.len};
    p->is_cached = root ? is_cached(round, root) : p->above->is_cached;
    memcpy(p->bytes, bytes.data, bytes.len);
    j->parent = NULL;
    if (DKV_PLANTED(BACKUP_PARENT_FIRST)) save_parent(round, p);
    descent d = {round, {.item = j->item, .voters = j->voters, .parent = p}};
    int err = root ? visit_root(root, &d) : dkv_children_visit(j->height, bytes, want_child, &d);
    return release(round, p, err == DKV_ERR_INVALID ? DKV_ERR_PROTOCOL : err);
}

/* After damage, or an import that has left it with a flat value, a holder may lack a page. */
static int ask_another(dkv_backup_round *round, job *j, uint16_t lacking) {
    voters *v = &j->voters;
    unsigned i = 0;
    while (v->nodes[i] != lacking) i++;
    v->nodes[i] = v->nodes[--v->n];
    int err = dkv_backup_push(&round->waiting[DKV_SNAPSHOT_PAGES], *j);
    if (!err) j->parent = NULL;
    return err;
}

int dkv_backup_got_page(dkv_backup_round *round, job *j, results *got) {
    dkv_slice bytes = got->of[0];
    if (bytes.len > DKV_PAGE_MAX) return DKV_ERR_PROTOCOL;
    if (!bytes.len) return ask_another(round, j, got->from.nodes[0]);
    if (j->parent->is_cached) round->cache_bytes += bytes.len;
    if (j->height) return descend(round, j, bytes, NULL);
    int err = release(round, j->parent, save_page(round, j->item.hash, bytes));
    j->parent = NULL;
    return err;
}

/* ---- records ---- */

int dkv_backup_got_record(dkv_backup_round *round, job *j, results *got) {
    dkv_slice bytes = got->of[0], rest = bytes;
    dkv_key_hash hash = j->item.hash;
    dkv_record record = {0};
    if (bytes.len && (!dkv_backup_next_record(&rest, &record) || rest.len)) return DKV_ERR_PROTOCOL;
    bool is_lock = dkv_type_is_unfinished(record.type);
    if (is_lock && DKV_PLANTED(BACKUP_SKIP_LOCK)) return DKV_OK;
    if (round->action == DKV_SNAPSHOT_RESOLVE) {
        dkv_version saved = dkv_backup_ledger_version(round->options.ledger, hash);
        if (is_lock) return DKV_ERR_PROTOCOL;
        if (!dkv_version_cmp(saved, record.version)) return DKV_OK;
        if (!bytes.len) return dkv_backup_save_deletion(round, hash);
    } else if (!bytes.len || is_lock) {
        return dkv_backup_push(&round->waiting[DKV_SNAPSHOT_RESOLVE], *j);
    }
    if (round->options.ledger->omitted && is_cached(round, &record)) {
        return dkv_backup_omit(round->options.ledger, hash, &record);
    }
    if (dkv_type_is_root(record.type) && !round->options.only_compares) {
        return descend(round, j, bytes, &record);
    }
    return save_record(round, hash, bytes);
}
