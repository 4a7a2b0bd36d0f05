/* dkv-node: one node of a cluster as a process, or several of them under a supervisor. */
#include <inttypes.h>
#include <stdio.h>
#include <sys/resource.h>

#include "base/err.h"
#include "environment.h"
#include "options.h"
#include "report.h"
#include "ring/teams.h"
#include "serve.h"
#include "supervise.h"

#define OPEN_FILES 65536u

static void print_errors(const dkv_fields_errors *errors) {
    for (size_t i = 0; i < errors->n; i++) fprintf(stderr, "dkv-node: %s\n", errors->text[i]);
    if (errors->n < DKV_FIELDS_ERRORS_MAX) return;
    fprintf(stderr, "dkv-node: there may be more errors: these are the first %u\n",
            DKV_FIELDS_ERRORS_MAX);
}

static void print_summary(const dkv_config *config, const dkv_options *options,
                          dkv_host_directory found) {
    const dkv_cluster_map *map = config->map;
    const char *note = found.needs_migration ? " (converted by the next start)" : "";
    if (found.is_missing) note = " (created by the first start)";
    if (config->join) {
        printf("node %s joins %s, data in %s%s\n", config->node, config->join, config->data, note);
        return;
    }
    if (options->config) printf("%s: ", options->config);
    printf("node %s of cluster %s, N = %u, %u nodes, data in %s%s\n", config->node, map->cluster,
           map->replication, map->n_members, config->data, note);
    if (map->cluster_id || !found.is_missing || !options->config) return;
    fprintf(stderr,
            "dkv-node: %s has no cluster_id, which tells this cluster apart from others with the "
            "same name; if the cluster is new, add this line to the files of all its nodes: "
            "cluster_id: \"%016" PRIx64 "\"\n",
            options->config, dkv_config_new_cluster_id());
}

static int check(const dkv_config *config, const dkv_options *options) {
    dkv_host_directory found = {0};
    dkv_serve_options look = {
        .config = config, .id = config->node, .data = config->data, .insecure = options->insecure};
    int status = options->members ? dkv_supervise_inspect(config, options, &found)
                                  : dkv_serve_inspect(&look, &found);
    if (status) return status;
    print_summary(config, options, found);
    dkv_report_values(config);
    return DKV_EXIT_OK;
}

static int print_nodes(const char *path) {
    dkv_config config;
    dkv_fields_errors errors;
    int err = dkv_config_load_nodes(path, &config, &errors);
    if (err) {
        print_errors(&errors);
        return dkv_serve_status_of(err);
    }
    DKV_EACH_MEMBER(i, config.map) {
        const dkv_member *node = &config.map->members[i];
        printf("%s %s%s%s\n", node->id, node->address, node->plain[0] ? " " : "", node->plain);
    }
    dkv_config_free(&config);
    return DKV_EXIT_OK;
}

/* The path comes last, because it may contain line breaks. */
static void print_config(const dkv_config *config) {
    printf("  node: %s\n", config->node);
    if (config->join) {
        printf("  join: %s\n", config->join);
    } else {
        printf("  cluster: %s\n  replication: %u\n", config->map->cluster,
               config->map->replication);
        if (dkv_map_has_teams(config->map) && !config->names_tokens) printf("  teams: true\n");
    }
    dkv_report_values(config);
    printf("  data: %s\n", config->data);
}

/* Each connection takes a descriptor, and the usual limit is low for programs that use select. */
static void raise_file_limit(void) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) || limit.rlim_cur >= OPEN_FILES) return;
    limit.rlim_cur = limit.rlim_max < OPEN_FILES ? limit.rlim_max : OPEN_FILES;
    setrlimit(RLIMIT_NOFILE, &limit);
}

static int run(const dkv_config *config, const dkv_options *options) {
    sigset_t signals = dkv_serve_block_signals();
    raise_file_limit();
    if (options->members) return dkv_supervise(config, options, signals);
    dkv_log log = {.node = config->node, .least = options->log_level, .json = options->json};
    return dkv_serve(&(dkv_serve_options){
        .config = config,
        .id = config->node,
        .data = config->data,
        .faults = dkv_environment_faults(),
        .insecure = options->insecure,
        .signals = signals,
        .log = &log,
    });
}

static int read_config(const dkv_options *options, dkv_config *out) {
    dkv_fields_errors errors = {0};
    int err = options->config ? dkv_config_load(options->config, options->node, out, &errors)
                              : dkv_environment_load(options, out, &errors);
    if (err) {
        print_errors(&errors);
        return err;
    }
    dkv_log log = {.node = out->node, .least = options->log_level, .json = options->json};
    dkv_report_warnings(&errors, options->check || options->print_config ? NULL : &log);
    return DKV_OK;
}

/* --members needs a file that lists the nodes of this host, even if they join. */
static bool check_joining(const dkv_config *config, const dkv_options *options) {
    if (!options->members || (options->config && config->map->n_members)) return true;
    fprintf(stderr,
            "dkv-node: --members needs a configuration file with the nodes of the cluster\n");
    return false;
}

int main(int argc, char **argv) {
    dkv_options options;
    int status;
    if (!dkv_options_read(argc, argv, &options, &status)) return status;
    if (options.print_nodes) return print_nodes(options.config);
    dkv_config config = {0};
    int err = read_config(&options, &config);
    if (err) return dkv_serve_status_of(err);
    config.new_addresses = options.new_addresses;
    status = DKV_EXIT_OK;
    if (!check_joining(&config, &options) ||
        (options.members && !dkv_supervise_check(&config, &options))) {
        status = DKV_EXIT_USAGE;
    } else if (options.print_config) {
        print_config(&config);
    } else if (options.check) {
        status = check(&config, &options);
    } else {
        status = run(&config, &options);
    }
    dkv_config_free(&config);
    return status;
}
