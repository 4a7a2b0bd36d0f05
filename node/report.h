/* Tells the operator how the node has understood its configuration. */
#ifndef DKV_NODE_REPORT_H
#define DKV_NODE_REPORT_H

#include "config.h"
#include "log.h"

/* Prints the values to standard output, without passwords, and without the limits and times that
 * have their defaults. */
void dkv_report_values(const dkv_config *config);

/* Logs the warnings about a file. If `log` is NULL, prints them to standard error. */
void dkv_report_warnings(const dkv_fields_errors *errors, const dkv_log *log);

#endif
