/* The GEO commands that read a sorted set, see value/earth.h. GEOADD is in sorted_set.c. */
#include <stdio.h>
#include <stdlib.h>

#include "value/collection.h"
#include "value/earth.h"
#include "value/numbers.h"

#define WORK_DISTANCE 150u

static bool read_unit(dkv_call *call, size_t at, double *unit_m) {
    static const struct {
        const char *name;
        double m;
    } units[] = {{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        *unit_m = units[i].m;
        if (dkv_call_has(call, at, units[i].name)) return true;
    }
    return dkv_fail(call, "ERR unsupported unit provided. please use M, KM, FT, MI");
}

/* Whether the opened sorted set has the member in this argument. */
static bool find_point(dkv_call *call, size_t at, dkv_point *point) {
    dkv_named named = {.name = call->arg[at]};
    dkv_call_find_all(call, &named, 1);
    *point = dkv_point_of(named.score);
    return named.is_present;
}

static void say_distance(dkv_call *call, double distance) {
    char text[32];
    snprintf(text, sizeof text, "%.4f", distance);
    call->work += DKV_WORK_SORT;
    dkv_say_bytes(call, dkv_slice_of(text));
}

static void say_point(dkv_call *call, double score) {
    dkv_point point = dkv_point_of(score);
    dkv_say_many(call, DKV_ANSWER_POINT, 2);
    dkv_say_double(call, point.longitude);
    dkv_say_double(call, point.latitude);
}

/* ---- single members ---- */

void dkv_run_geopos(dkv_call *call) {
    const dkv_named *names = dkv_collection_look_up_each(call);
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 2);
    for (size_t i = 0; names && i < call->n - 2; i++) {
        if (names[i].is_present) {
            say_point(call, names[i].score);
        } else {
            dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
        }
    }
}

void dkv_run_geohash(dkv_call *call) {
    const dkv_named *names = dkv_collection_look_up_each(call);
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 2);
    for (size_t i = 0; names && i < call->n - 2; i++) {
        uint8_t text[DKV_GEOHASH_LEN];
        if (names[i].is_present) {
            dkv_point_geohash(dkv_point_of(names[i].score), text);
            dkv_say_bytes(call, (dkv_slice){text, sizeof text});
        } else {
            dkv_say_nil(call);
        }
    }
}

void dkv_run_geodist(dkv_call *call) {
    double unit_m = 1;
    if (call->n > 5) dkv_fail_syntax(call);
    if (call->n == 5) read_unit(call, 4, &unit_m);
    if (!dkv_call_open(call)) return;
    dkv_point from, to;
    bool has_first = find_point(call, 2, &from), has_second = find_point(call, 3, &to);
    if (has_first && has_second) {
        say_distance(call, dkv_point_distance_m(from, to) / unit_m);
    } else {
        dkv_say_nil(call);
    }
}

/* ---- the arguments of a search ---- */

typedef struct search {
    dkv_area area;
    bool has_member, has_point, has_circle; /* the options of GEOSEARCH that it has seen */
    bool with_distances, with_scores, with_points;
    int direction;   /* of distances: 1 ascending, -1 descending, 0 unsorted */
    int64_t count;   /* 0: all */
    bool takes_any;  /* it stops after `count` matches */
    size_t store_at; /* the place of the target among the arguments, or 0 */
    bool stores_distances;
} search;

static void read_member(dkv_call *call, size_t at, search *s) {
    if (dkv_call_count(call) && !find_point(call, at, &s->area.middle))
        dkv_fail(call, "ERR could not decode requested zset member");
}

static void read_length(dkv_call *call, size_t at, const char *name, double *length) {
    if (!dkv_number_is_double(call->arg[at], length)) dkv_fail(call, "ERR need numeric %s", name);
}

static void read_circle(dkv_call *call, size_t at, dkv_area *area) {
    read_length(call, at, "radius", &area->radius);
    if (area->radius < 0) dkv_fail(call, "ERR radius cannot be negative");
    read_unit(call, at + 1, &area->unit_m);
}

static void read_box(dkv_call *call, size_t at, dkv_area *area) {
    read_length(call, at, "width", &area->width);
    read_length(call, at + 1, "height", &area->height);
    if (area->width < 0 || area->height < 0)
        dkv_fail(call, "ERR height or width cannot be negative");
    read_unit(call, at + 2, &area->unit_m);
}

/* Whether the argument is this word, and `n` others follow. */
static bool has_option(const dkv_call *call, size_t at, const char *word, size_t n) {
    return at + n < call->n && dkv_call_has(call, at, word);
}

/* Reads the option at this place. Returns how many arguments it has, or 0 if it is unknown. */
typedef size_t read_option(dkv_call *call, size_t at, search *s);

static size_t read_common_option(dkv_call *call, size_t at, search *s) {
    if (has_option(call, at, "count", 1)) {
        if (dkv_arg_integer(call, at + 1, &s->count) && s->count < 1)
            dkv_fail(call, "ERR COUNT must be > 0");
        return 2;
    }
    if (dkv_call_has(call, at, "asc") || dkv_call_has(call, at, "desc")) {
        s->direction = dkv_call_has(call, at, "asc") ? 1 : -1;
        return 1;
    }
    bool *flag = dkv_call_has(call, at, "withdist")    ? &s->with_distances
                 : dkv_call_has(call, at, "withhash")  ? &s->with_scores
                 : dkv_call_has(call, at, "withcoord") ? &s->with_points
                 : dkv_call_has(call, at, "any")       ? &s->takes_any
                                                       : NULL;
    if (flag) *flag = true;
    return flag ? 1 : 0;
}

static size_t read_radius_option(dkv_call *call, size_t at, search *s) {
    bool of_distances = has_option(call, at, "storedist", 1);
    if (!call->command->writes || !(of_distances || has_option(call, at, "store", 1))) return 0;
    s->stores_distances = of_distances;
    s->store_at = at + 1;
    return 2;
}

static size_t read_search_option(dkv_call *call, size_t at, search *s) {
    if (s->store_at && has_option(call, at, "storedist", 0)) {
        s->stores_distances = true;
        return 1;
    }
    if (!s->has_point && has_option(call, at, "frommember", 1)) {
        s->has_member = true;
        read_member(call, at + 1, s);
        return 2;
    }
    if (!s->has_member && has_option(call, at, "fromlonlat", 2)) {
        s->has_point = true;
        dkv_arg_point(call, at + 1, &s->area.middle);
        return 3;
    }
    if (!s->area.is_box && has_option(call, at, "byradius", 2)) {
        s->has_circle = true;
        read_circle(call, at + 1, &s->area);
        return 3;
    }
    if (s->has_circle || !has_option(call, at, "bybox", 3)) return 0;
    s->area.is_box = true;
    read_box(call, at + 1, &s->area);
    return 4;
}

static size_t count_details(const search *s) {
    return (size_t)s->with_distances + s->with_scores + s->with_points;
}

static void read_options(dkv_call *call, size_t at, read_option *read_own, search *s) {
    while (at < call->n && !call->has_failed) {
        size_t n = read_common_option(call, at, s);
        if (!n) n = read_own(call, at, s);
        if (!n) dkv_fail_syntax(call);
        at += n;
    }
    if (s->store_at && count_details(s)) {
        dkv_fail(call, "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
                 dkv_call_is(call, DKV_STORES) ? "GEOSEARCHSTORE" : "STORE option in GEORADIUS");
    }
}

/* ---- searching ---- */

typedef struct match {
    dkv_slice name;
    double score, distance_m;
    double rank; /* ascends in the answer */
    size_t turn; /* how many were found before */
} match;

/* The places of the members that may be in the area. Asks for all their pages at once, unless the
 * search may end early. Returns the number of spans. */
static size_t find_spans(dkv_call *call, const search *s, dkv_span spans[DKV_AREA_RANGES_MAX]) {
    dkv_scores ranges[DKV_AREA_RANGES_MAX];
    size_t n = dkv_call_count(call) ? dkv_area_ranges(&s->area, ranges) : 0;
    for (size_t i = 0; i < n; i++) {
        size_t from = dkv_call_count_below(call, (dkv_limit){.score = ranges[i].from});
        size_t to = dkv_call_count_below(call, (dkv_limit){.score = ranges[i].below});
        spans[i] = (dkv_span){from, to > from ? to - from : 0};
    }
    if (call->has_failed) return 0;
    for (size_t i = 0; i < n && !s->takes_any; i++) dkv_call_want(call, spans[i].at, spans[i].n);
    return n;
}

/* Appends a match for each member in the area. */
static void find_matches(dkv_call *call, const search *s, dkv_buf *matches) {
    dkv_span spans[DKV_AREA_RANGES_MAX];
    size_t n_spans = find_spans(call, s, spans), n = 0;
    for (const dkv_span *span = spans; span < spans + n_spans; span++) {
        for (size_t at = span->at; at < span->at + span->n; at++) {
            dkv_item item = dkv_call_item(call, at);
            if (call->has_failed) return;
            match m = {item.name, item.score, .turn = n};
            call->work += WORK_DISTANCE;
            if (!dkv_area_has(&s->area, dkv_point_of(item.score), &m.distance_m)) continue;
            m.rank = s->direction * m.distance_m;
            if (!dkv_call_reserve(call, sizeof m)) return;
            if (dkv_buf_append(matches, (dkv_slice){(const uint8_t *)&m, sizeof m}))
                dkv_fail_memory(call);
            if (++n > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
            if (s->takes_any && n == (uint64_t)s->count) return;
        }
    }
}

static int by_rank(const void *left, const void *right) {
    const match *a = left, *b = right;
    if (a->rank != b->rank) return a->rank < b->rank ? -1 : 1;
    return (a->turn > b->turn) - (a->turn < b->turn);
}

static void say_matches(dkv_call *call, const search *s, const match *matches, size_t n) {
    dkv_say_many(call, DKV_ANSWER_ARRAY, n);
    for (size_t i = 0; i < n && !call->has_failed; i++) {
        const match *m = &matches[i];
        if (count_details(s)) dkv_say_many(call, DKV_ANSWER_ARRAY, 1 + count_details(s));
        dkv_say_bytes(call, m->name);
        if (s->with_distances) say_distance(call, m->distance_m / s->area.unit_m);
        if (s->with_scores) dkv_say_integer(call, (int64_t)m->score);
        if (s->with_points) say_point(call, m->score);
    }
}

static void store_matches(dkv_call *call, const search *s, const match *matches, size_t n) {
    dkv_item *items = dkv_call_room(call, n, sizeof *items);
    if (!items) return;
    for (size_t i = 0; i < n; i++) {
        const match *m = &matches[i];
        items[i].name = m->name;
        items[i].score = s->stores_distances ? m->distance_m / s->area.unit_m : m->score;
    }
    dkv_call_sort_items(call, items, n);
    call->work += n * DKV_WORK_SORT;
    dkv_call_turn(call, s->store_at);
    for (size_t i = 0; i < n; i++) dkv_items_edit_insert(call, 0, items[i]);
    dkv_say_size(call, n);
    dkv_items_edit_store(call, DKV_TYPE_SORTED_SET);
}

static void run_search(dkv_call *call, search *s) {
    if (s->takes_any && !s->count) dkv_fail(call, "ERR the ANY argument requires COUNT argument");
    if (call->has_failed) return;
    if (s->count && !s->takes_any && !s->direction) s->direction = 1;
    dkv_buf found = {0};
    find_matches(call, s, &found);
    match *matches = (match *)found.data;
    size_t n = call->has_failed ? 0 : found.len / sizeof *matches;
    if (s->direction && n) {
        dkv_call_sort(call, matches, n, sizeof *matches, by_rank);
        call->work += n * DKV_WORK_SORT;
    }
    if (s->count && (uint64_t)s->count < n) n = (size_t)s->count;
    (s->store_at ? store_matches : say_matches)(call, s, matches, n);
    dkv_buf_free(&found);
}

/* Also GEORADIUSBYMEMBER, which does not check its radius if the key is absent. */
void dkv_run_georadius(dkv_call *call) {
    search s = {0};
    size_t options_at = (size_t)-call->command->arity;
    bool by_member = dkv_call_is(call, DKV_BY_NAME);
    if (!dkv_call_open(call)) return;
    if (by_member) read_member(call, 2, &s);
    if (!by_member) dkv_arg_point(call, 2, &s.area.middle);
    if (!by_member || dkv_call_count(call)) read_circle(call, options_at - 2, &s.area);
    read_options(call, options_at, read_radius_option, &s);
    run_search(call, &s);
}

void dkv_run_geosearch(dkv_call *call) {
    search s = {.store_at = dkv_call_is(call, DKV_STORES)};
    if (!dkv_call_turn(call, 1 + s.store_at) || !dkv_call_open(call)) return;
    read_options(call, 2 + s.store_at, read_search_option, &s);
    const char *choice = !s.has_member && !s.has_point     ? "FROMMEMBER or FROMLONLAT"
                         : !s.has_circle && !s.area.is_box ? "BYRADIUS and BYBOX"
                                                           : NULL;
    if (choice) {
        dkv_fail(call, "ERR exactly one of %s can be specified for %.*s", choice,
                 DKV_QUOTED(call->arg[0]));
    }
    run_search(call, &s);
}
