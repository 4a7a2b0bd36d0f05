/* The replies to Admin.Shares, with which clients compare replicas. They need only the node, so
 * simulated nodes give them too. Both functions append a SharesReply to `out`. NO_MEMORY. */
#ifndef DKV_HOST_SHARES_H
#define DKV_HOST_SHARES_H

#include "node/node.h"

/* The shares that begin at `first` or later, as many as fit into one reply. */
int dkv_shares_put(dkv_node *node, uint64_t first, dkv_buf *out);

/* `n` spans, each of which has two bounds. */
int dkv_shares_put_spans(dkv_node *node, const uint64_t *bounds, size_t n, dkv_buf *out);

#endif
