#include "sources.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/err.h"
#include "base/hash.h"

/* Unlike the modification time, st_ctim also changes when a file is made readable. */
static uint64_t stamp_of(const char *path, uint64_t others) {
    struct stat found;
    if (stat(path, &found)) found = (struct stat){0};
    uint64_t facts[] = {found.st_dev, found.st_ino, (uint64_t)found.st_size,
                        (uint64_t)found.st_ctim.tv_sec, (uint64_t)found.st_ctim.tv_nsec};
    return dkv_checksum((dkv_slice){(const uint8_t *)facts, sizeof facts}, others);
}

int dkv_sources_add(dkv_sources *sources, const char *path) {
    char **paths = realloc(sources->paths, (sources->n + 1) * sizeof *paths);
    if (!paths) return DKV_ERR_NO_MEMORY;
    sources->paths = paths;
    paths[sources->n] = strdup(path);
    if (!paths[sources->n]) return DKV_ERR_NO_MEMORY;
    sources->n++;
    sources->stamp = stamp_of(path, sources->stamp);
    return DKV_OK;
}

uint64_t dkv_sources_stamp(const dkv_sources *sources) {
    uint64_t stamp = 0;
    for (size_t i = 0; i < sources->n; i++) stamp = stamp_of(sources->paths[i], stamp);
    return stamp;
}

void dkv_sources_free(dkv_sources *sources) {
    for (size_t i = 0; i < sources->n; i++) free(sources->paths[i]);
    free(sources->paths);
    *sources = (dkv_sources){0};
}
