/* Makes certificates for clusters that have no authority of their own. A directory holds
 *
 *   authority.pem, authority.key   the authority; only needed to make more certificates
 *   NAME.pem, NAME.key             a node or a client
 *
 * All keys are for ECDSA with the curve P-256. Existing keys are used again. So replacing a
 * certificate changes one file, in one step, and programs can load it at any moment. */
#ifndef DKV_RPC_ISSUE_H
#define DKV_RPC_ISSUE_H

#include <stdbool.h>
#include <stddef.h>

typedef struct dkv_issue {
    const char *directory;
    const char *name;    /* the common name: a node's id or a user's name; also names the files */
    const char *hosts;   /* of a node: "10.0.0.1,db1.example.org", for clients that check them */
    bool is_node;        /* otherwise only clients can use it */
    unsigned valid_days; /* counted from now; the authority may end it earlier */
} dkv_issue;

/* Makes a certificate, and the authority if there is none. INVALID (for example, the authority has
 * expired) or IO, with a sentence in `why` (DKV_DETAIL_MAX bytes). */
int dkv_issue_certificate(const dkv_issue *wanted, char *why);

#define DKV_ISSUE_HOSTS_MAX 16384u /* bytes */

/* Writes the `hosts` with which the certificate of `name` was made; "" if it has none, does not
 * exist or cannot be read. */
void dkv_issue_hosts(const char *directory, const char *name, char to[DKV_ISSUE_HOSTS_MAX]);

#endif
