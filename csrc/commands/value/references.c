#include "value/references.h"

#include "base/err.h"
#include "base/plant.h"
#include "value/functions.h"
#include "value/listings.h"
#include "value/value.h"

#define MARK "\xff\xfe same source"
#define INDEX_BYTES 4u

int dkv_reference_write(uint32_t index, dkv_buf *to) {
    uint8_t bytes[INDEX_BYTES];
    dkv_put_le32(bytes, index);
    int err = dkv_mark(to, MARK);
    return err ? err : dkv_buf_append(to, (dkv_slice){bytes, sizeof bytes});
}

static bool is_script(dkv_args args) {
    const dkv_command *row = dkv_command_find(args.at[0]);
    return row && row->is_script && args.n > 1;
}

static int list_codes(dkv_references *r) {
    for (dkv_slice left = r->commands; left.len;) {
        dkv_args args;
        dkv_slice name, code = {0};
        if (dkv_commands_next(&left, &r->args, &args)) return DKV_ERR_NO_MEMORY;
        if (is_script(args) && !dkv_function_call_read(args.at[1], &name, &code)) code = args.at[1];
        if (dkv_buf_append(&r->codes, (dkv_slice){(const uint8_t *)&code, sizeof code}))
            return DKV_ERR_NO_MEMORY;
    }
    return DKV_OK;
}

int64_t dkv_references_resolve(dkv_references *r, dkv_args *args) {
    dkv_slice rest;
    if (args->n < 2 || !dkv_is_marked(args->at[1], MARK, &rest)) return 0;
    if (rest.len < INDEX_BYTES || !is_script(*args)) return 0;
    if (!r->codes.len && list_codes(r)) return DKV_ERR_NO_MEMORY;
    size_t index = DKV_PLANTED(SHARE_FIRST_SOURCE) ? 0 : dkv_le32(rest.data);
    if (index >= r->codes.len / sizeof(dkv_slice)) return 0;
    dkv_slice source = ((const dkv_slice *)r->codes.data)[index];
    if (!source.len) return 0;

    dkv_slice first_line = {rest.data + INDEX_BYTES, rest.len - INDEX_BYTES};
    r->source.len = r->args.len = 0;
    if (first_line.len) {
        if (dkv_buf_append(&r->source, first_line) || dkv_buf_append(&r->source, source))
            return DKV_ERR_NO_MEMORY;
        source = dkv_buf_slice(&r->source);
    }
    if (dkv_buf_reserve(&r->args, args->n * sizeof *args->at)) return DKV_ERR_NO_MEMORY;
    dkv_slice *at = memcpy(r->args.data, args->at, args->n * sizeof *at);
    at[1] = source;
    args->at = at;
    return (int64_t)source.len;
}

void dkv_references_free(dkv_references *r) {
    dkv_buf_free(&r->codes);
    dkv_buf_free(&r->args);
    dkv_buf_free(&r->source);
}
