/* The keys of a campaign's ordinary clients. */
#include <stdio.h>
#include <string.h>

#include "campaign/campaign_state.h"

/* "key0", "key1" and so on. Every eighth key has the maximum length. */
dkv_slice dkv_campaign_make_key(unsigned number, char text[DKV_KEY_MAX + 1]) {
    int len = snprintf(text, DKV_KEY_MAX + 1, "key%u", number);
    if (number % 8 != 7) return dkv_slice_of(text);
    memset(text + len, '.', DKV_KEY_MAX - (size_t)len);
    return (dkv_slice){(const uint8_t *)text, DKV_KEY_MAX};
}

void dkv_campaign_name_key(const campaign *c, unsigned number, char text[DKV_KEY_MAX + 1],
                           dkv_request *request) {
    bool is_twin = c->database && number < c->n_keys && number % 2 == 0;
    request->database = is_twin ? c->database : 0; /* with the bytes of the next key */
    request->key = dkv_campaign_make_key(number + is_twin, text);
}
