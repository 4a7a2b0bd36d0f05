#include "host/settings.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "host/internal.h"

/* ---- those of this node ---- */

static void add(dkv_settings *settings, const char *name, const char *value) {
    assert(settings->n < DKV_SETTINGS_MAX);
    dkv_setting *one = &settings->all[settings->n++];
    size_t len = strlen(settings->text);
    one->name = name;
    snprintf(one->value, sizeof one->value, "%s", value ? value : "");
    snprintf(settings->text + len, sizeof settings->text - len, "%s=%s\n", name,
             value ? value : "");
}

static int compare_words(const void *a, const void *b) {
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Adds a list of words, whose order means nothing. */
static void add_sorted(dkv_settings *settings, const char *name, const char *list) {
    char copy[DKV_SETTING_VALUE_MAX + 1], sorted[sizeof copy] = "", *words[sizeof copy], *rest;
    size_t n = 0, len = 0;
    snprintf(copy, sizeof copy, "%s", list ? list : "");
    for (char *word = strtok_r(copy, " ", &rest); word; word = strtok_r(NULL, " ", &rest)) {
        words[n++] = word;
    }
    qsort(words, n, sizeof *words, compare_words);
    for (size_t i = 0; i < n; i++) {
        len += (size_t)snprintf(sorted + len, sizeof sorted - len, "%s%s", i ? " " : "", words[i]);
    }
    add(settings, name, sorted);
}

void dkv_settings_init(dkv_settings *settings, const dkv_host_options *options) {
    static const char *const levels[] = {
        [DKV_LEVEL_ONE] = "one", [DKV_LEVEL_QUORUM] = "quorum", [DKV_LEVEL_ALL] = "all"};
    dkv_level read = options->plain_read_level;
    add(settings, "plain_write",
        options->plain_sets_all ? "set_all" : levels[options->plain_level]);
    add(settings, "plain_read", read == DKV_LEVEL_ONE ? "" : levels[read]);
    add(settings, "plain_query", options->plain_queries_one ? "one" : "");
    add(settings, "plain_multi", options->plain_batches ? "batch" : "");
    add(settings, "plain_mode", options->plain_standalone ? "standalone" : "");
    add_sorted(settings, "plain_masters", options->plain_masters);
    add(settings, "plain_version", options->plain_version);
    add(settings, "plain_tls", options->plain_unencrypted ? "false" : "");
}

/* ---- those of others ---- */

static bool find_value(dkv_slice text, const char *name, dkv_slice *value) {
    size_t name_len = strlen(name);
    for (const uint8_t *end; text.len && (end = memchr(text.data, '\n', text.len));) {
        size_t len = (size_t)(end - text.data);
        if (len > name_len && !memcmp(text.data, name, name_len) && text.data[name_len] == '=') {
            *value = (dkv_slice){text.data + name_len + 1, len - name_len - 1};
            return true;
        }
        text = (dkv_slice){end + 1, text.len - len - 1};
    }
    return false;
}

static void log_difference(const dkv_host *host, const char *peer, const dkv_setting *own,
                           dkv_slice other) {
    char text[4 * DKV_SETTING_VALUE_MAX];
    if (!other.len) other = dkv_slice_of("the default");
    if (other.len > DKV_SETTING_VALUE_MAX) other.len = DKV_SETTING_VALUE_MAX;
    snprintf(text, sizeof text,
             "listen.%s is %s here, but %.*s at node %s: Redis clients notice which node they "
             "use, so give all nodes the same value",
             own->name, own->value[0] ? own->value : "the default", (int)other.len,
             (const char *)other.data, peer);
    dkv_host_log(host, DKV_LOG_WARN, "settings_differ", text);
}

void dkv_settings_compare(dkv_host *host, const dkv_hello *hello) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    dkv_settings *settings = &host->settings;
    char id[DKV_NAME_MAX + 1];
    if (hello->cluster_id != map->cluster_id) return;
    if (!dkv_slice_eq(hello->cluster, dkv_slice_of(map->cluster))) return;
    snprintf(id, sizeof id, "%.*s", (int)hello->node_id.len, (const char *)hello->node_id.data);
    int member = dkv_cluster_map_find(map, id);
    if (member < 0) return;
    uint64_t sum = dkv_checksum(hello->settings, (uint64_t)member);
    uint64_t *heard = &settings->heard[(unsigned)member % DKV_MEMBERS_MAX];
    if (sum == *heard) return;
    *heard = sum;
    for (const dkv_setting *own = settings->all; own < settings->all + settings->n; own++) {
        dkv_slice other;
        if (find_value(hello->settings, own->name, &other) &&
            !dkv_slice_eq(other, dkv_slice_of(own->value))) {
            log_difference(host, id, own, other);
        }
    }
}
