#include "campaign/workloads/admin.h"

#include <stdio.h>

#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "model/commands.h"

#define CLIENT 7100000u
#define RETRY_MS 200u

static int submit(dkv_admin *admin) {
    char letters[DKV_CLASSES_TEXT], field[16], budget[16], policy[16];
    snprintf(policy, sizeof policy, DKV_SETTING_POLICY "%u", admin->database);
    snprintf(field, sizeof field, DKV_SETTING_CACHE "%u", admin->database);
    snprintf(budget, sizeof budget, "%" PRIu32, admin->budget_bytes);
    dkv_slice words[] = {dkv_slice_of("HMSET"),
                         dkv_slice_of(DKV_SETTINGS_KEY),
                         dkv_slice_of(DKV_SETTING_EVENTS),
                         dkv_slice_of(dkv_classes_text(admin->classes, letters)),
                         dkv_slice_of(field),
                         dkv_slice_of(budget),
                         dkv_slice_of(policy),
                         dkv_slice_of("volatile-lru")};
    size_t n = sizeof words / sizeof *words - (admin->is_volatile && !admin->lacks_level ? 0 : 2);
    dkv_buf list = {0};
    uint64_t op;
    int err = dkv_commands_add(&list, (dkv_args){words, n});
    dkv_request request = {.op = DKV_OP_COMMAND,
                           .database = DKV_DATABASE_RESERVED,
                           .key = words[1],
                           .commands = dkv_buf_slice(&list)};
    if (!err) err = dkv_world_submit(admin->world, CLIENT, DKV_SIM_ANY, &request, &op);
    if (!err) admin->busy = op + 1;
    dkv_buf_free(&list);
    return err;
}

int dkv_admin_step(dkv_admin *admin, bool begins) {
    if ((!admin->classes && !admin->budget_bytes) || admin->is_confirmed) return DKV_OK;
    int64_t now_ns = dkv_world_now(admin->world);
    if (admin->busy) {
        const dkv_sim_op *op = dkv_world_op(admin->world, admin->busy - 1);
        if (op->answered_ns < 0) return DKV_OK;
        admin->is_confirmed = !op->result.err;
        admin->lacks_level |= op->result.reason == DKV_REASON_FEATURE_LEVEL;
        admin->busy = 0;
        admin->next_ns = now_ns + dkv_ns_of_ms(RETRY_MS);
    }
    return begins && now_ns >= admin->next_ns ? submit(admin) : DKV_OK;
}

bool dkv_admin_has_succeeded(const dkv_admin *admin, const dkv_check *check) {
    return admin->is_confirmed && dkv_check_kept_until(check, admin->world, DKV_DATABASE_RESERVED,
                                                       DKV_SETTINGS_KEY) == INT64_MAX;
}
