/* Runs one node in this process until a signal stops it. */
#ifndef DKV_NODE_SERVE_H
#define DKV_NODE_SERVE_H

#include <signal.h>

#include "config.h"
#include "log.h"

/* The sender of a stop signal often sends it twice: to the process and to its process group. A
 * signal within this many seconds of the first does not count as a second one. */
#define DKV_SERVE_SAME_SIGNAL_S 2

typedef struct dkv_serve_options {
    const dkv_config *config;
    const char *id;     /* which node of the configuration */
    const char *data;   /* its directory */
    const char *faults; /* see dkv_host_options */
    bool insecure;
    sigset_t signals; /* blocked ones, any of which stops the node, except SIGHUP */
    bool supervised;  /* a second signal has no effect */
    dkv_log *log;
} dkv_serve_options;

/* Blocks the signals that the program waits for, and returns them. Must be called before any other
 * thread starts, because threads inherit the blocked signals. */
sigset_t dkv_serve_block_signals(void);

/* Seconds of the monotonic clock. */
int64_t dkv_serve_now_s(void);

/* Checks what a start would check, without changing anything, and prints what is wrong. Returns the
 * exit status that a start would have for that reason. */
int dkv_serve_inspect(const dkv_serve_options *options, dkv_host_directory *found);

/* Runs the node. Returns the exit status of the program. */
int dkv_serve(const dkv_serve_options *options);

/* The exit status for an error. */
int dkv_serve_status_of(int err);

#endif
