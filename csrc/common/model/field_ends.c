#include "model/field_ends.h"

#include "base/plant.h"

bool dkv_field_ends_read(uint32_t type, dkv_slice value, dkv_field_ends *out) {
    dkv_root root;
    if (type != DKV_TYPE_ROOT + DKV_TYPE_HASH || !dkv_root_read(value, &root)) return false;
    if (root.flags || root.head.len != DKV_FIELD_ENDS_BYTES) return false;
    const uint8_t *head = root.head.data;
    *out = (dkv_field_ends){.first_ms = dkv_end_ms(dkv_le64(head)),
                            .last_ms = dkv_end_ms(dkv_le64(head + 8)),
                            .own_ms = dkv_end_ms(dkv_le64(head + 16)),
                            .ends_record = head[24] != 0};
    return true;
}

void dkv_field_ends_write(uint8_t head[DKV_FIELD_ENDS_BYTES], dkv_field_ends ends) {
    dkv_put_le64(head, ends.first_ms);
    dkv_put_le64(head + 8, ends.last_ms);
    dkv_put_le64(head + 16, ends.own_ms);
    head[24] = ends.ends_record;
}

uint64_t dkv_own_end(uint32_t type, dkv_slice value, uint64_t end) {
    dkv_field_ends ends;
    if (!end || DKV_PLANTED(FIELD_END_AS_OWN)) return end;
    return dkv_field_ends_read(type, value, &ends) && ends.ends_record ? ends.own_ms : end;
}
