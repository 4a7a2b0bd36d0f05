#include "newcomer.h"

#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <sys/statvfs.h>

#include "admin.pb-c.h"
#include "host/memory.h"

#define TRIES_MAX 3u

/* The data directory may not exist yet. */
static void measure_disk(const char *directory, Dkv__V1__Newcomer *to) {
    struct statvfs disk;
    char copy[PATH_MAX];
    snprintf(copy, sizeof copy, "%s", directory);
    if (statvfs(directory, &disk) && statvfs(dirname(copy), &disk)) return;
    to->disk_used_bytes = (uint64_t)(disk.f_blocks - disk.f_bfree) * disk.f_frsize;
    to->disk_free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
}

static int put_request(const dkv_host_options *options, dkv_buf *out) {
    Dkv__V1__Newcomer self = DKV__V1__NEWCOMER__INIT;
    self.id = (char *)options->id;
    self.segment_bytes = options->limits.segment_bytes;
    self.shares_index = !options->limits.index_bytes;
    self.index_bytes = self.shares_index ? dkv_memory_for_indexes() : options->limits.index_bytes;
    if (options->durability != DKV_DURABILITY_MEMORY) measure_disk(options->data_dir, &self);
    Dkv__V1__StatusRequest request = DKV__V1__STATUS_REQUEST__INIT;
    request.newcomer = &self;
    int err = dkv_buf_reserve(out, dkv__v1__status_request__get_packed_size(&request));
    if (!err) out->len = dkv__v1__status_request__pack(&request, out->data);
    return err;
}

void dkv_newcomer_report(dkv_client *client, const dkv_cluster_map *map,
                         const dkv_host_options *options, uint32_t *member) {
    dkv_buf request = {0};
    if (put_request(options, &request)) return;
    for (unsigned tries = 0; tries < TRIES_MAX; ++*member) {
        dkv_member_call call = {.node = map->members[*member % map->n_numbers].id,
                                .request = dkv_buf_slice(&request)};
        if (!call.node) continue; /* no member has this number */
        dkv_client_call(client, "/dkv.v1.Admin/Status", 0, &call, 1);
        dkv_buf_free(&call.reply);
        if (!call.err) break;
        tries++;
    }
    dkv_buf_free(&request);
}
