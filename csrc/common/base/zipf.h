/* Random keys of unequal popularity, chosen as YCSB does (Cooper et al.: "Benchmarking cloud
 * serving systems with YCSB", 2010; the method is from Gray et al.: "Quickly generating
 * billion-record synthetic databases", 1994).
 *
 * This is YCSB's "scrambled zipfian" distribution. It draws one of ten billion ranks, where the
 * probability of rank r (from 0) is proportional to 1 / (r + 1)^0.99. A hash then maps the rank to
 * a key, so the popular keys are not neighbours. The most popular key gets 3.8 % of all requests,
 * however many keys there are. */
#ifndef DKV_BASE_ZIPF_H
#define DKV_BASE_ZIPF_H

#include "base/rand.h"

#define DKV_ZIPF_RANKS UINT64_C(10000000000)
#define DKV_ZIPF_EXPONENT 0.99
#define DKV_ZIPF_SUM 26.46902820178302 /* sum of 1 / (r + 1)^0.99 over all ranks */

/* A rank, 0 .. DKV_ZIPF_RANKS − 1. The first two ranks have their exact probabilities; the others
 * are approximate, because Gray's method replaces the sum by an integral. */
uint64_t dkv_zipf_rank(dkv_rand *rand);

/* A key, 0 .. keys − 1; 0 when `keys` is 0. */
uint64_t dkv_zipf_key(dkv_rand *rand, uint64_t keys);

#endif
