#include "page/film.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "campaign/campaign.h"
#include "page/scene.h"

#define RING_PARTS 1440u
#define BUSY_NS INT64_C(14000000000) /* no campaign works for longer; then it only checks */
#define STEP_NS INT64_C(25000000)    /* between two recorded moments */
#define LATER_STEP_NS INT64_C(500000000)

typedef struct film {
    const char *key;
    dkv_scene *scene;
    uint64_t epoch; /* of the ring that was recorded last */
    int64_t next_ns;
    dkv_buf text;
    bool failed;
} film;

static void add(film *f, const char *text) {
    if (!text || dkv_buf_append(&f->text, dkv_slice_of(text))) f->failed = true;
}

static void record(void *user, dkv_world *world) {
    film *f = user;
    int64_t now = dkv_world_now(world);
    if (f->failed || now < f->next_ns) return;
    f->next_ns = now + (now < BUSY_NS ? STEP_NS : LATER_STEP_NS);
    if (!f->scene) {
        f->failed = dkv_scene_new(world, 0, &f->scene) || dkv_scene_select(f->scene, f->key);
        if (f->failed) return;
    }
    add(f, f->text.len ? "\n{\"look\":" : "{\"look\":");
    add(f, dkv_scene_look(f->scene));
    uint64_t epoch = dkv_world_map(world)->epoch;
    if (epoch != f->epoch) {
        add(f, ",\"ring\":");
        add(f, dkv_scene_ring(f->scene, RING_PARTS));
        f->epoch = epoch;
    }
    add(f, ",\"messages\":");
    add(f, dkv_scene_messages(f->scene));
    add(f, "}");
}

/* The key of the operation that broke a promise, as a string that the caller frees. */
static char *key_of(const dkv_world *world, const dkv_campaign_report *report) {
    uint64_t op = report->ok ? DKV_CHECK_NO_OP : report->violation.ops[0];
    if (op == DKV_CHECK_NO_OP) return strdup("key0");
    dkv_slice key = dkv_world_op(world, op)->request.key;
    return strndup((const char *)key.data, key.len);
}

static void add_end(film *f, const dkv_campaign_report *report) {
    char text[sizeof report->violation.text] = "", line[sizeof text + 64];
    if (!report->ok) memcpy(text, report->violation.text, sizeof text);
    for (char *c = text; *c; c++) {
        if (*c == '"' || *c == '\\' || *c == '\n') *c = '\'';
    }
    snprintf(line, sizeof line, "\n{\"trace\":\"%016" PRIx64 "\",\"violation\":\"%s\"}",
             report->trace_hash, text);
    add(f, line);
}

/* A link may name any bits, such as -1 for all kinds. */
static uint32_t known(uint32_t faults) {
    return faults & DKV_FAULTS_ALL;
}

bool dkv_film_is_possible(uint64_t seed, uint32_t faults) {
    return !dkv_campaign_has_heavy(seed, known(faults));
}

/* The campaign runs twice: only its end tells which key to follow. */
char *dkv_film_new(uint64_t seed, uint32_t faults) {
    dkv_campaign_options options = {.faults = known(faults)};
    dkv_campaign_report report;
    dkv_world *world;
    if (dkv_sim_campaign(seed, &options, &report, &world)) return NULL;
    char *key = key_of(world, &report);
    dkv_world_del(world);
    film f = {.key = key, .failed = !key};
    options.passed = record;
    options.user = &f;
    if (dkv_sim_campaign(seed, &options, &report, &world)) {
        f.failed = true; /* without its world, the scene cannot be freed */
    } else {
        dkv_scene_del(f.scene);
        dkv_world_del(world);
    }
    free(key);
    add_end(&f, &report);
    if (dkv_buf_append(&f.text, (dkv_slice){(const uint8_t *)"", 1})) f.failed = true;
    if (!f.failed) return (char *)f.text.data;
    dkv_buf_free(&f.text);
    return NULL;
}
