/* A campaign (campaign/campaign.h) as a film for the web page: it runs once, and everything that
 * the page can show of it is recorded.
 *
 * The link "campaign=<seed>" leads to a film. "faults=<mask>" limits the kinds of faults, see
 * dkv_campaign_options. The film follows the key of the promise that was broken, or "key0". */
#ifndef DKV_PAGE_FILM_H
#define DKV_PAGE_FILM_H

#include <stdbool.h>
#include <stdint.h>

/* Whether WebAssembly can run this campaign. */
bool dkv_film_is_possible(uint64_t seed, uint32_t faults);

/* Returns lines of JSON, owned by the caller, or NULL without memory:
 *
 *   {"look": …, "ring": …, "messages": …}   one for each recorded moment, in order; "ring" (see
 *                                           dkv_scene_ring) only if it has changed
 *   {"trace": …, "violation": …}            its hash, and a sentence about the broken promise, or
 * "" */
char *dkv_film_new(uint64_t seed, uint32_t faults);

#endif
