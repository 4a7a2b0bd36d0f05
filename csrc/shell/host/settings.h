/* The settings of the client port that clients notice. Each node reads its own, and one that joins
 * inherits none. So nodes tell them in their status and in each handshake, and log differences.
 * The host adds them to the handshake, so the state machine and the simulator know nothing of them.
 *
 * A handshake has a line for each setting: the name, "=", the value, and LF. The value of a setting
 * that has its default is empty. A node compares only the names that both know: nodes without a
 * client port, and those of 0.3.0, tell none. */
#ifndef DKV_HOST_SETTINGS_H
#define DKV_HOST_SETTINGS_H

#include "host/host.h"

#define DKV_SETTINGS_MAX 8u
#define DKV_SETTING_VALUE_MAX 256u /* bytes */

typedef struct dkv_setting {
    const char *name;                      /* its key below `listen` */
    char value[DKV_SETTING_VALUE_MAX + 1]; /* "": the default */
} dkv_setting;

/* All zero: the node has no client port. */
typedef struct dkv_settings {
    dkv_setting all[DKV_SETTINGS_MAX];
    size_t n;
    char text[DKV_SETTINGS_MAX * 32 + DKV_SETTING_VALUE_MAX]; /* for handshakes */
    uint64_t heard[DKV_MEMBERS_MAX]; /* checksums of the members' latest texts, by their numbers */
} dkv_settings;

void dkv_settings_init(dkv_settings *settings, const dkv_host_options *options);

/* Logs the differences to a member, unless it has told the same before. */
void dkv_settings_compare(dkv_host *host, const dkv_hello *hello);

#endif
