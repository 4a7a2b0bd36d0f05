#include "wire/unknown.h"

/* The messages in a field. Returns their number. */
static size_t inner_messages(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field,
                             ProtobufCMessage *const **out) {
    const char *base = (const char *)message;
    const void *member = base + field->offset, *quantifier = base + field->quantifier_offset;
    if (field->type != PROTOBUF_C_TYPE_MESSAGE) return 0;
    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        *out = *(ProtobufCMessage * *const *)member;
        return *(const size_t *)quantifier;
    }
    bool is_choice = field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF;
    if (is_choice && *(const uint32_t *)quantifier != field->id) return 0;
    *out = member;
    return **out != NULL;
}

dkv_unknown_field dkv_wire_find_unknown(const ProtobufCMessage *message, uint32_t ignored) {
    const ProtobufCMessageDescriptor *type = message->descriptor;
    for (unsigned i = 0; i < message->n_unknown_fields; i++) {
        uint32_t number = message->unknown_fields[i].tag;
        if (number != ignored) return (dkv_unknown_field){type->short_name, number};
    }
    for (unsigned i = 0; i < type->n_fields; i++) {
        ProtobufCMessage *const *inner = NULL;
        size_t n = inner_messages(message, &type->fields[i], &inner);
        for (size_t k = 0; k < n; k++) {
            dkv_unknown_field found = dkv_wire_find_unknown(inner[k], 0);
            if (found.number) return found;
        }
    }
    return (dkv_unknown_field){0};
}

void dkv_wire_drop_unknown(ProtobufCMessage *message) {
    const ProtobufCMessageDescriptor *type = message->descriptor;
    message->n_unknown_fields = 0;
    for (unsigned i = 0; i < type->n_fields; i++) {
        ProtobufCMessage *const *inner = NULL;
        size_t n = inner_messages(message, &type->fields[i], &inner);
        for (size_t k = 0; k < n; k++) dkv_wire_drop_unknown(inner[k]);
    }
}
