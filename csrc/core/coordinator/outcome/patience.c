#include "coordinator/outcome/patience.h"

#include "base/plant.h"

bool dkv_patience_extend(const dkv_moment *at, dkv_kept_request *kept) {
    if (!dkv_request_is_patient(&kept->asked) || DKV_PLANTED(UNKNOWN_AT_DEADLINE)) return false;
    if (kept->to.link || (kept->to.callee && !kept->to.callee->stands_for_client)) return false;
    int64_t until_ns = at->now_ns + dkv_ns_of_ms(DKV_PATIENCE_MS);
    if (until_ns > dkv_kept_long_deadline_ns(kept)) return false;
    if (!at->effects->is_awaited(at->effects->user, kept->to.id)) return false;
    if (until_ns > kept->deadline_ns) kept->deadline_ns = until_ns;
    return true;
}
