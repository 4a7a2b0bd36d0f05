#include "listen.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/err.h"
#include "config.h"
#include "rpc/address.h"

/* ---- addresses ---- */

/* The resolver reads 10.0.1 as 10.0.0.1, and 010 as 8. Only 127.1 is written so on purpose. */
static bool is_ipv4(const char *host) {
    struct in_addr resolved;
    if (!inet_aton(host, &resolved)) return false;
    uint32_t decimal = 0;
    unsigned parts = 0;
    for (const char *at = host; at; at = strchr(at, '.'), parts++) {
        at += *at == '.';
        decimal = decimal << 8 | (uint32_t)strtoul(at, NULL, 10);
    }
    return parts == 4 ? decimal == ntohl(resolved.s_addr) : strncmp(host, "127.", 4) == 0;
}

const char *dkv_config_address_fault(const char *address) {
    static const char letters[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-";
    char host[DKV_ADDRESS_MAX + 1];
    if (strstr(address, "://")) return "write \"host:port\", without a scheme such as http://";
    dkv_member member = {.id = "any", .address = (char *)address};
    if (dkv_member_check(&member, NULL, 0) || !dkv_address_host(address, host, sizeof host)) {
        return "expected \"host:port\" with a port from 1 to 65535";
    }
    if (strchr(host, ':')) {
        host[strcspn(host, "%")] = 0; /* the name of an interface may follow */
        return dkv_address_is_ip(host) ? NULL : "the host is not an IPv6 address";
    }
    if (!host[strspn(host, "0123456789.")]) {
        return is_ipv4(host)
                   ? NULL
                   : "an IP address has four numbers from 0 to 255, without leading zeros";
    }
    if (strchr(host, '$')) return "variables are expanded only in paths";
    bool is_name = !host[strspn(host, letters)] && *host != '.' && !strstr(host, "..");
    return is_name ? NULL : "the host is neither a name nor an IP address";
}

const char *dkv_config_list_fault(const char *list) {
    bool is_etcd = strncmp(list, DKV_REGISTRY_SCHEME, strlen(DKV_REGISTRY_SCHEME)) == 0;
    const char *at = is_etcd ? list + strlen(DKV_REGISTRY_SCHEME) : list;
    const char *end = at + strcspn(at, is_etcd ? "/" : "");
    const char *fault = NULL;
    for (at += strspn(at, ", "); at < end && !fault; at += strspn(at, ", ")) {
        char address[DKV_ADDRESS_MAX + 2];
        size_t len = strcspn(at, is_etcd ? ", /" : ", ");
        snprintf(address, sizeof address, "%.*s", (int)len, at);
        fault = dkv_config_address_fault(address);
        at += len;
    }
    return fault;
}

bool dkv_config_may_listen(const char *text) {
    return dkv_address_is_ip(text) || !dkv_config_address_fault(text);
}

/* ---- the keys below `listen` ---- */

static int read_address(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                        void *to) {
    char *text = NULL;
    int err = dkv_fields_string(file, key, value, &text);
    if (err) return err;
    memcpy(to, &text, sizeof text);
    return dkv_config_may_listen(text)
               ? DKV_OK
               : dkv_fields_error(file, value,
                                  "%s: \"%.80s\" is not allowed: " DKV_CONFIG_LISTEN_RULE, key,
                                  text);
}

/* `others` are the further values that the key takes, for the error. */
static int read_level_or(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                         dkv_level *to, const char *others) {
    static const char *const names[] = {
        [DKV_LEVEL_ONE] = "one", [DKV_LEVEL_QUORUM] = "quorum", [DKV_LEVEL_ALL] = "all"};
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
        if (strcasecmp(text, names[level]) != 0) continue;
        *to = level;
        return DKV_OK;
    }
    return dkv_fields_error(file, value, "%s: \"%.80s\" is not one of: one, quorum, all%s", key,
                            text, others);
}

static int read_level(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return read_level_or(file, key, value, to, "");
}

static int read_write(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    dkv_config *config = to;
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    config->plain_sets_all = strcasecmp(text, "set_all") == 0;
    if (config->plain_sets_all) return DKV_OK;
    return read_level_or(file, key, value, &config->plain_level, ", set_all");
}

/* A flag with a word for each state. */
static int read_either(dkv_fields_file *file, const char *key, const yaml_node_t *value, bool *to,
                       const char *usual, const char *other) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    *to = strcasecmp(text, other) == 0;
    if (*to || strcasecmp(text, usual) == 0) return DKV_OK;
    return dkv_fields_error(file, value, "%s: \"%.80s\" is not one of: %s, %s", key, text, usual,
                            other);
}

static int read_query(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return read_either(file, key, value, to, "quorum", "one");
}

static int read_multi(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return read_either(file, key, value, to, "atomic", "batch");
}

static int read_mode(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    return read_either(file, key, value, to, "cluster", "standalone");
}

static int add_master(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                      char *names) {
    const char *name = dkv_fields_text(file, key, value);
    if (!name) return DKV_ERR_INVALID;
    size_t len = strlen(names), room = DKV_REDIS_LISTED_MAX + 1 - len;
    if (!name[0] || strpbrk(name, " \t\r\n"))
        return dkv_fields_error(file, value, "%s: \"%.80s\" is not one word", key, name);
    if ((size_t)snprintf(names + len, room, "%s%s", len ? " " : "", name) < room) return DKV_OK;
    return dkv_fields_error(file, value, "%s: the names have more than %u bytes together", key,
                            DKV_REDIS_LISTED_MAX);
}

static int read_masters(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                        void *to) {
    if (value->type != YAML_SEQUENCE_NODE) return add_master(file, key, value, to);
    int err = DKV_OK;
    for (const yaml_node_item_t *item = value->data.sequence.items.start;
         !err && item < value->data.sequence.items.top; item++) {
        err = add_master(file, key, dkv_fields_node(file, *item), to);
    }
    return err;
}

/* Clients expect three numbers, so 7.2 becomes 7.2.0. */
static int read_version(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                        void *to) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    const char *at = text;
    for (unsigned n = 1; n <= 3; n++, at++) {
        size_t digits = strspn(at, "0123456789");
        if (!digits || strtoul(at, NULL, 10) > UINT8_MAX || (*at == '0' && digits > 1)) break;
        at += digits;
        if (!*at && n > 1) {
            snprintf(to, DKV_HOST_VERSION_MAX + 1, "%s%s", text, n == 2 ? ".0" : "");
            return DKV_OK;
        }
        if (*at != '.') break;
    }
    return dkv_fields_error(
        file, value,
        "%s: \"%.80s\" is not allowed: expected two or three numbers up to 255, as in 7.2 or 7.2.4",
        key, text);
}

static int read_plain_tls(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                          void *to) {
    bool encrypts = true;
    int err = dkv_fields_bool(file, key, value, &encrypts);
    *(bool *)to = !encrypts;
    return err;
}

static const dkv_field listen_fields[] = {
    {"grpc", DKV_OPTIONAL, read_address, offsetof(dkv_config, listen)},
    {"plain", DKV_OPTIONAL, read_address, offsetof(dkv_config, plain)},
    {"plain_write", DKV_OPTIONAL, read_write, 0},
    {"plain_read", DKV_OPTIONAL, read_level, offsetof(dkv_config, plain_read_level)},
    {"plain_query", DKV_OPTIONAL, read_query, offsetof(dkv_config, plain_queries_one)},
    {"plain_multi", DKV_OPTIONAL, read_multi, offsetof(dkv_config, plain_batches)},
    {"plain_mode", DKV_OPTIONAL, read_mode, offsetof(dkv_config, plain_standalone)},
    {"plain_masters", DKV_OPTIONAL, read_masters, offsetof(dkv_config, plain_masters)},
    {"plain_version", DKV_OPTIONAL, read_version, offsetof(dkv_config, plain_version)},
    {"plain_tls", DKV_OPTIONAL, read_plain_tls, offsetof(dkv_config, plain_unencrypted)},
};

int dkv_listen_read(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    dkv_config *config = to;
    if (value->type == YAML_MAPPING_NODE) {
        size_t n = sizeof listen_fields / sizeof *listen_fields;
        return dkv_fields_mapping(file, value, key, listen_fields, n, to);
    }
    int err = read_address(file, key, value, &config->listen);
    if (err || !dkv_address_is_ip(config->listen)) return err;
    return read_address(file, key, value, &config->plain);
}
