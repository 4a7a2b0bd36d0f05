#include "value/audience.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"

#define QUESTION_FULL (256u << 10) /* bytes; further channels wait for the next run */
#define GUESS 1 /* with 0, a script might stop before it has named its other channels */

typedef struct channel {
    int64_t subscribers;
} channel;

static int add_unknown(dkv_audience *audience, uint64_t sum, const dkv_publication *publication) {
    static const uint8_t topic = DKV_AUDIENCE_TOPIC;
    dkv_buf *question = &audience->question;
    size_t len = question->len;
    channel *added = malloc(sizeof *added);
    if (!added || (!len && dkv_buf_append(question, (dkv_slice){&topic, 1})) ||
        dkv_publications_add(question, publication) ||
        dkv_buf_reserve(&audience->unknown, sizeof(channel *)) ||
        dkv_map_set(&audience->channels, sum, added)) {
        question->len = len;
        free(added);
        return DKV_ERR_NO_MEMORY;
    }
    added->subscribers = GUESS;
    return dkv_buf_append(&audience->unknown, (dkv_slice){(uint8_t *)&added, sizeof(channel *)});
}

int64_t dkv_audience_count(dkv_audience *audience, dkv_publication publication) {
    uint64_t sum = dkv_checksum(publication.channel, 0) + UINT64_C(2) * publication.database +
                   publication.is_sharded;
    const channel *known = dkv_map_get(&audience->channels, sum);
    if (known) return known->subscribers;
    if (audience->is_asking || audience->question.len >= QUESTION_FULL) return GUESS;
    publication.payload = (dkv_slice){0};
    int err = add_unknown(audience, sum, &publication);
    return err ? err : GUESS;
}

static void drop_question(dkv_audience *audience) {
    dkv_buf_free(&audience->question);
    dkv_buf_free(&audience->unknown);
    audience->is_asking = false;
}

void dkv_audience_learn(dkv_audience *audience, dkv_slice answers) {
    channel **asked = (channel **)(void *)audience->unknown.data;
    size_t n = audience->unknown.len / sizeof(channel *);
    for (size_t i = 0; i < n; i++) asked[i]->subscribers = 0;
    for (size_t i = 0; i < answers.len / DKV_AUDIENCE_ANSWER_BYTES; i++) {
        const uint8_t *answer = answers.data + i * DKV_AUDIENCE_ANSWER_BYTES;
        uint32_t place = dkv_le32(answer);
        if (place < n) asked[place]->subscribers += dkv_le32(answer + 4);
    }
    drop_question(audience);
}

void dkv_audience_free(dkv_audience *audience) {
    for (size_t i = 0; i < audience->channels.cap; i++) free(audience->channels.slots[i].value);
    dkv_map_free(&audience->channels);
    drop_question(audience);
}
