#include "store/sync_choice.h"

bool dkv_sync_choice_begin(dkv_sync_choice *choice, int64_t now_ns, size_t writes) {
    choice->requests = 0;
    return writes == 1 && now_ns >= choice->helper_until_ns;
}

void dkv_sync_choice_end(dkv_sync_choice *choice, int64_t now_ns, uint32_t took_us) {
    int64_t until_ns = now_ns + (int64_t)took_us * 100 * 1000;
    bool disturbs = choice->requests > 0 || took_us > DKV_SYNC_STALL_US;
    if (disturbs && until_ns > choice->helper_until_ns) choice->helper_until_ns = until_ns;
}
