#include "node/read_times.h"

#include <stdlib.h>
#include <string.h>

#include "node/internal.h"
#include "replica/ages.h"

#define MAGIC "dkvread1"
#define MAGIC_BYTES 8u
#define STEP_MS 2u        /* between two batches of rows, so that clients hardly notice them */
#define PATIENCE_MS 3000u /* with a peer that makes no progress */
#define SOURCES_MAX 8u    /* peers that are asked at the same time */
#define SETTINGS_TRIES 3u /* a change waits for so many reads of the settings */

static const dkv_disk_file reads_file = {.kind = DKV_FILE_READS};

/* A peer that is being asked. */
typedef struct source {
    uint16_t peer;
    uint64_t cursor;  /* see dkv_ages_export */
    uint64_t id;      /* of the request in flight; 0: none */
    int64_t until_ns; /* then it is skipped */
} source;

/* Exists if the node has had caches or the file. */
typedef struct dkv_read_times {
    task task;       /* first. It has only a timer */
    dkv_moment last; /* of the latest tick, for saving */
    uint64_t epoch;  /* of the map under which the peers were chosen */
    bool lacks_all;  /* rule 2 applies */
    dkv_buf loaded;  /* the rows of the file that the tables don't have yet */
    dkv_buf unasked; /* member numbers, two bytes each */
    unsigned n_sources;
    source sources[SOURCES_MAX];
} read_times;

static bool is_enabled(const dkv_node *node) {
    return dkv_has(node->feature.kept.level, DKV_FEATURE_MOVED_USES);
}

static bool is_learning(const read_times *self) {
    return self->loaded.len || self->unasked.len || self->n_sources;
}

/* ---- learning ---- */

static void import_loaded(dkv_replica *replica, const dkv_moment *at, dkv_buf *loaded) {
    size_t len = loaded->len < DKV_READ_TIMES_MAX ? loaded->len : DKV_READ_TIMES_MAX;
    loaded->len -= len;
    dkv_ages_import(replica, at, (dkv_slice){loaded->data + loaded->len, len});
    if (!loaded->len) dkv_buf_free(loaded);
}

/* Sends one request at most. */
static void ask_next(dkv_replica *replica, const dkv_moment *at, read_times *self) {
    dkv_peers *peers = replica->options.peers;
    int64_t until_ns = at->now_ns + dkv_ns_of_ms(PATIENCE_MS);
    while (self->unasked.len && self->n_sources < SOURCES_MAX) {
        self->unasked.len -= sizeof(uint16_t);
        uint16_t peer = dkv_le16(self->unasked.data + self->unasked.len);
        self->sources[self->n_sources++] = (source){.peer = peer, .until_ns = until_ns};
    }
    source *next = NULL; /* the one that has waited longest */
    for (source *s = self->sources; s < self->sources + self->n_sources;) {
        dkv_reach reach = dkv_peers_want(peers, at, s->peer);
        if (reach == DKV_REACH_DOWN || at->now_ns >= s->until_ns) {
            *s = self->sources[--self->n_sources];
            continue;
        }
        if (reach == DKV_REACH_UP && !s->id && (!next || s->until_ns < next->until_ns)) next = s;
        s++;
    }
    if (!next) return;
    next->id = ++replica->last_id;
    dkv_message message = {
        .kind = DKV_MSG_READ_TIMES, .id = next->id, .read_times.cursor = next->cursor};
    dkv_peers_send(peers, at, next->peer, &message);
}

static void step(dkv_replica *replica, const dkv_moment *at, task *t) {
    read_times *self = (read_times *)t;
    if (replica->is_stopping || self->epoch != replica->options.placement->map->epoch) return;
    if (self->loaded.len) {
        import_loaded(replica, at, &self->loaded);
    } else {
        ask_next(replica, at, self);
    }
    if (is_learning(self)) {
        dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(STEP_MS));
    } else {
        self->lacks_all = false;
    }
}

static void take_reply(dkv_node *node, const dkv_moment *at, uint16_t peer,
                       const dkv_message *reply) {
    read_times *self = node->read_times;
    for (unsigned i = 0; self && i < self->n_sources; i++) {
        source *s = &self->sources[i];
        if (s->peer != peer || s->id != reply->id) continue;
        s->id = 0;
        if (reply->read_times.epoch < self->epoch) return; /* it doesn't know our new keys yet */
        dkv_ages_import(node->replica, at, reply->read_times.rows);
        bool has_more = reply->read_times.cursor > s->cursor;
        s->cursor = reply->read_times.cursor;
        s->until_ns = has_more ? at->now_ns + dkv_ns_of_ms(PATIENCE_MS) : at->now_ns;
    }
}

void dkv_read_times_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                            const dkv_message *message) {
    if (message->kind == DKV_MSG_READ_TIMES_REPLY) {
        take_reply(node, at, peer, message);
        return;
    }
    dkv_buf rows = {0};
    uint64_t next = dkv_ages_export(node->replica, at, peer, message->read_times.cursor, &rows);
    dkv_message reply = {.kind = DKV_MSG_READ_TIMES_REPLY,
                         .id = message->id,
                         .read_times = {next, dkv_map_of(node)->epoch, dkv_buf_slice(&rows)}};
    at->effects->send(at->effects->user, link, &reply);
    dkv_buf_free(&rows);
}

/* ---- when to learn ---- */

static void read_times_del(dkv_replica *replica, task *t) {
    (void)replica;
    dkv_buf_free(&((read_times *)t)->loaded);
    dkv_buf_free(&((read_times *)t)->unasked);
    free(t);
}

static const dkv_task_kind read_times_kind = {.due = step, .del = read_times_del};

/* The replica owns the result. NULL if there is no memory. */
static read_times *read_times_new(dkv_replica *replica, bool lacks_all) {
    read_times *self = malloc(sizeof *self);
    if (!self) return NULL;
    *self = (read_times){.task.kind = &read_times_kind, .lacks_all = lacks_all};
    if (!dkv_replica_task_set_timer(replica, &self->task, INT64_MAX)) return self;
    free(self);
    return NULL;
}

/* Rules 2 and 3, as far as there is memory. */
static void choose_peers(const dkv_placement *placement, read_times *self) {
    const dkv_cluster_map *map = placement->map;
    bool copies = map->move == DKV_MOVE_FILLS || map->move == DKV_MOVE_LEAVES;
    if (DKV_PLANTED(ASK_NO_READ_TIMES)) return;
    if (DKV_PLANTED(ASK_READ_TIMES_LATE) && map->move == DKV_MOVE_FILLS) return;
    bool *is_chosen = calloc(map->n_numbers, sizeof *is_chosen);
    for (uint32_t i = 0; is_chosen && i < placement->shares.n; i++) {
        const dkv_share *share = &placement->shares.all[i];
        if (!self->lacks_all && !(copies && share->joins)) continue;
        for (unsigned k = 0; k < share->n_former; k++) {
            uint16_t peer = share->list[k];
            if (is_chosen[peer] || peer == placement->self || map->members[peer].lost) continue;
            uint8_t number[sizeof peer];
            dkv_put_le16(number, peer);
            is_chosen[peer] = !dkv_buf_append(&self->unasked, (dkv_slice){number, sizeof number});
        }
    }
    free(is_chosen);
}

void dkv_read_times_tick(dkv_node *node, const dkv_moment *at) {
    dkv_replica *replica = node->replica;
    if (!node->read_times && replica->caches)
        node->read_times = read_times_new(replica, replica->settings.is_first);
    read_times *self = node->read_times;
    if (!self || !replica->settings.is_known) return;
    self->last = (dkv_moment){.now_ns = at->now_ns, .wall_ms = at->wall_ms};
    if (self->epoch != dkv_map_of(node)->epoch) {
        self->epoch = dkv_map_of(node)->epoch;
        self->unasked.len = self->n_sources = 0;
        if (replica->caches && is_enabled(node)) choose_peers(node->placement, self);
        dkv_replica_task_wake(replica, &self->task, at->now_ns);
    }
    for (uint8_t i = 0; replica->caches >> i; i++) {
        if (replica->ages[i]) replica->ages[i]->awaits_reads = is_learning(self);
    }
}

bool dkv_read_times_are_awaited(const dkv_node *node) {
    const dkv_settings_copy *copy = &node->replica->settings;
    const read_times *self = node->read_times;
    if (!is_enabled(node) || DKV_PLANTED(LEAVE_WITH_READ_TIMES)) return false;
    if (copy->is_known) return self && is_learning(self);
    /* A new node finds out whether there are caches when it gets its first record. */
    bool will_know = copy->is_wanted || copy->has_stored || copy->n_begun > copy->n_ended;
    return will_know && node->replica->ready && copy->n_ended < SETTINGS_TRIES;
}

/* ---- the file ---- */

void dkv_read_times_load(dkv_node *node, dkv_disk_run run, void *disk) {
    uint8_t magic[MAGIC_BYTES] = {0};
    dkv_disk_job job = {
        .op = DKV_DISK_READ, .file = reads_file, .len_bytes = MAGIC_BYTES, .data = magic};
    if (run(disk, &job) || memcmp(magic, MAGIC, MAGIC_BYTES) != 0) return;
    node->read_times = read_times_new(node->replica, true);
    if (!node->read_times) return;
    dkv_buf *rows = &node->read_times->loaded;
    while (job.done_bytes == job.len_bytes && !dkv_buf_reserve(rows, DKV_READ_TIMES_MAX)) {
        job = (dkv_disk_job){.op = DKV_DISK_READ,
                             .file = reads_file,
                             .offset = MAGIC_BYTES + rows->len,
                             .len_bytes = DKV_READ_TIMES_MAX,
                             .data = rows->data + rows->len};
        if (run(disk, &job)) return;
        rows->len += job.done_bytes - job.done_bytes % DKV_AGES_EXPORTED_BYTES;
    }
}

void dkv_read_times_save(const dkv_node *node, dkv_disk_run run, void *disk) {
    const read_times *self = node->read_times;
    if (!self || self->loaded.len || !is_enabled(node) || DKV_PLANTED(SAVE_NO_READ_TIMES)) return;
    run(disk, &(dkv_disk_job){.op = DKV_DISK_REMOVE, .file = reads_file});
    if (!node->replica->caches || dkv_store_durability(node->store) == DKV_DURABILITY_MEMORY ||
        run(disk, &(dkv_disk_job){.op = DKV_DISK_CREATE, .file = reads_file}))
        return;
    dkv_buf bytes = {0};
    int err = dkv_buf_append(&bytes, dkv_slice_of(MAGIC));
    for (uint64_t cursor = 0, offset = 0; !err; offset += bytes.len, bytes.len = 0) {
        cursor = dkv_ages_export(node->replica, &self->last, node->placement->self, cursor, &bytes);
        if (dkv_store_disk_for_caches(node->store, offset + bytes.len) == DKV_CACHES_FAIL) break;
        dkv_disk_job job = {.op = DKV_DISK_WRITE,
                            .file = reads_file,
                            .offset = offset,
                            .len_bytes = (uint32_t)bytes.len,
                            .data = bytes.data};
        if (bytes.len) err = run(disk, &job);
        if (!cursor) break;
    }
    dkv_buf_free(&bytes);
}
