/* Reads any bytes as the configuration file of dkv-node. The result is a valid configuration, or
 * one line for each error. */
#include <sys/mman.h>
#include <unistd.h>

#include "../../node/config.h"
#include "base/err.h"
#include "fuzz.h"

static int file_with(const uint8_t *data, size_t size) {
    int file = memfd_create("dkv.yaml", 0);
    FUZZ_CHECK(file >= 0);
    FUZZ_CHECK(size == 0 || write(file, data, size) == (ssize_t)size);
    return file;
}

static void check_config(const dkv_config *config) {
    FUZZ_CHECK(dkv_cluster_map_check(config->map, NULL, 0) == DKV_OK);
    FUZZ_CHECK(dkv_cluster_map_find(config->map, config->node) >= 0);
    FUZZ_CHECK(config->data && config->data[0]);
    for (unsigned i = 0; i < config->map->n_members; i++) {
        FUZZ_CHECK(dkv_member_check(&config->map->members[i], NULL, 0) == DKV_OK);
        FUZZ_CHECK(config->map->members[i].address[0]);
    }
}

static void check_errors(const char *path, const dkv_fields_errors *errors) {
    FUZZ_CHECK(errors->n >= 1 && errors->n <= DKV_FIELDS_ERRORS_MAX);
    for (size_t i = 0; i < errors->n; i++) {
        size_t len = strnlen(errors->text[i], DKV_FIELDS_TEXT_MAX);
        FUZZ_CHECK(len < DKV_FIELDS_TEXT_MAX);
        FUZZ_CHECK(strncmp(errors->text[i], path, strlen(path)) == 0 && len > strlen(path));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char path[32];
    dkv_fields_errors errors;
    dkv_config config;
    int file = file_with(data, size);
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    int err = dkv_config_load(path, NULL, &config, &errors);
    FUZZ_CHECK(err == DKV_OK || err == DKV_ERR_INVALID);
    if (err) {
        check_errors(path, &errors);
    } else {
        check_config(&config);
        dkv_config_free(&config);
    }
    close(file);
    return 0;
}

static void seeds(void) {
    static const char *texts[] = {
        "cluster: demo\ncluster_id: 6f1c2e07d3b9a845\nreplication: 3\nnode: n1\n"
        "data: n1\nlisten: 127.0.0.1:7001\nnodes:\n"
        "  n1: {address: \"127.0.0.1:7001\", host: m1, zone: z1, weight: 1}\n"
        "  n2: {address: \"127.0.0.1:7002\"}\n  n3: {address: \"127.0.0.1:7003\"}\n"
        "timing: {attempt_ms: 40}\n",
        ("{cluster: c, cluster_id: '00000000000000ff', replication: 1, node: n1, data: /d, "
         "nodes: {n1: {address: \"h:1\"}}}"),
        "{cluster: c, cluster_id: '00000000000000ff', replication: 1, node: n1, data: /d, "
        "nodes: {n1: {address: \"h:1\"}}, tls: {certificate: a, key: b, authority: c}, "
        "users: {a: {read: [\"\"], write: [b, c], admin: true}, b: {password: \"scrypt:2:1:1:"
        "00112233445566778899aabbccddeeff:00112233445566778899aabbccddeeff"
        "00112233445566778899aabbccddeeff\"}}}",
        "cluster: c\nreplication: 9\n",
        "cluster_id: 0000000000000000\n",
        "cluster: [a]\n",
        "x-a: &a {zone: z}\nnodes: {n1: {<<: [*a], address: '[::1]:1'}, n2: 10.0.0.2:1}\n",
        "data: ~/${A:-b}/$$\ntls: off\nlimits: {segment: 0.5g}\njoin: etcd://a:1,b:2/c\n",
        "nodes: &x\n  a: *x\n",
        "? {a: b}\n: c\n",
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) fuzz_seed(dkv_slice_of(texts[i]));
}

FUZZ_TARGET
