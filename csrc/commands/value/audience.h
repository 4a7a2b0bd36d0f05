/* The numbers of subscribers that PUBLISH returns in the scripts of one transaction.
 *
 * Only its own node knows a subscriber, and a script cannot wait. So a run guesses the counts that
 * it lacks, and collects their channels in a question. The coordinator asks all members
 * (transaction/census.c), and runs the script again. Most scripts discard the result of PUBLISH,
 * and never come here.
 *
 * A question is the byte DKV_AUDIENCE_TOPIC, and a list of publications without payloads. For each
 * one with subscribers, an answer has its place in the list and their number, in 4 bytes each. */
#ifndef DKV_VALUE_AUDIENCE_H
#define DKV_VALUE_AUDIENCE_H

#include "base/map.h"
#include "model/publication.h"

#define DKV_AUDIENCE_TOPIC 16u /* among those of redis/commands/pubsub.c */
#define DKV_AUDIENCE_ANSWER_BYTES 8u

/* All zero: it knows nothing. */
typedef struct dkv_audience {
    dkv_map channels; /* by checksum */
    dkv_buf question; /* not empty: a run has guessed, so its results are not final */
    dkv_buf unknown;  /* pointers to the channels of the question */
    bool is_asking;   /* the question has left, and takes no further channels */
} dkv_audience;

/* Returns the number of subscribers, a guess, or NO_MEMORY. */
int64_t dkv_audience_count(dkv_audience *audience, dkv_publication publication);

/* Takes the answers of all members, which may be any bytes, and drops the question. */
void dkv_audience_learn(dkv_audience *audience, dkv_slice answers);

/* Afterwards it knows nothing. */
void dkv_audience_free(dkv_audience *audience);

#endif
