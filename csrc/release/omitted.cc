// Stands in for the parts of gRPC that the files of grpc.txt refer to, but that dkv does not need.

#include "src/core/client_channel/backup_poller.h"
#include "src/core/lib/event_engine/posix_engine/timer_manager.h"
#include "src/core/lib/iomgr/ev_posix.h"
#include "src/core/lib/iomgr/iomgr.h"
#include "src/core/lib/iomgr/pollset_set.h"
#include "src/core/lib/iomgr/timer_manager.h"
#include "src/core/util/crash.h"

// ---- gRPC's threads and pollers: engine.cc needs none of this ----

void grpc_iomgr_init() {
}
void grpc_iomgr_start() {
}
void grpc_iomgr_shutdown() {
}
void grpc_iomgr_shutdown_background_closure() {
}
void grpc_timer_manager_set_threading(bool) {
}
void grpc_fork_handlers_auto_register() {
}
void grpc_client_channel_global_init_backup_polling() {
}
void grpc_client_channel_start_backup_polling(grpc_pollset_set *) {
}
void grpc_client_channel_stop_backup_polling(grpc_pollset_set *) {
}
void grpc_pollset_set_destroy(grpc_pollset_set *) {
}
void grpc_pollset_set_add_pollset(grpc_pollset_set *, grpc_pollset *) {
}
void grpc_pollset_set_del_pollset(grpc_pollset_set *, grpc_pollset *) {
}
void grpc_pollset_set_add_pollset_set(grpc_pollset_set *, grpc_pollset_set *) {
}
void grpc_pollset_set_del_pollset_set(grpc_pollset_set *, grpc_pollset_set *) {
}

// gRPC checks that a set is not null.
grpc_pollset_set *grpc_pollset_set_create() {
    static char any;
    return reinterpret_cast<grpc_pollset_set *>(&any);
}

const char *grpc_get_poll_strategy_name() {
    return "dkv";
}

bool grpc_event_engine_run_in_background() {
    return false;
}

bool grpc_iomgr_is_any_background_poller_thread() {
    return false;
}

bool grpc_event_engine::experimental::TimerManager::IsTimerManagerThread() {
    return false;
}

// ---- features that only the program could switch on, not a peer ----

extern "C" [[gnu::used]] void dkv_grpc_omitted() {
    grpc_core::Crash("this part of gRPC is not in dkv's wheels");
}

// `symbol` is the name that the linker knows; c++filt translates it.
#define OMIT(symbol) asm(".globl " symbol "\n.hidden " symbol "\n.set " symbol ", dkv_grpc_omitted")
#define STRING "NSt3__112basic_stringIcNS1_11char_traitsIcEENS1_9allocatorIcEEEE"

// The channels and the transport of gRPC's next generation.
OMIT("_ZN9grpc_core11LameChannel6CreateE" STRING "NS_11ChannelArgsE");
OMIT("_ZN9grpc_core13ClientChannel6CreateE" STRING "NS_11ChannelArgsE");
OMIT("_ZN9grpc_core13DirectChannel6CreateE" STRING "NS_11ChannelArgsE");
OMIT(
    "_ZN9grpc_core15PromiseEndpointC1ENSt3__110unique_ptrIN17grpc_event_engine12experimental"
    "11EventEngine8EndpointENS1_14default_deleteIS6_EEEENS_11SliceBufferE");
OMIT(
    "_ZN9grpc_core5http220Http2ServerTransportC1ENS_15PromiseEndpointERKNS_11ChannelArgsE"
    "NSt3__110shared_ptrIN17grpc_event_engine12experimental11EventEngineEEEN4absl12lts_20260526"
    "12AnyInvocableIFvNSD_8StatusOrIjEEEEENSE_IFvvEEE");
OMIT("_ZN9grpc_core5http220Http2ServerTransport6OrphanEv");
OMIT("_ZN9grpc_core5http220Http2ServerTransport9PerformOpEP17grpc_transport_op");

// Retries, and the health checks and load reports of load balancers.
OMIT("_ZN9grpc_core11RetryFilter13kFilterVtableE");
OMIT(
    "_ZN9grpc_core22MakeHealthCheckWatcherENSt3__110shared_ptrINS_14WorkSerializerEEERK"
    "NS_11ChannelArgsENS0_10unique_ptrINS_19SubchannelInterface"
    "33ConnectivityStateWatcherInterfaceENS0_14default_deleteIS9_EEEE");
OMIT(
    "_ZN9grpc_core22ParseBackendMetricDataENSt3__117basic_string_viewIcNS0_11char_traitsIcEEEEP"
    "NS_31BackendMetricAllocatorInterfaceE");

// The answers to queries of channelz, as text.
OMIT("upb_DefPool_New");
OMIT("upb_DefPool_FindMessageByName");
OMIT("upb_DefPool_Free");
OMIT("upb_TextEncode");
OMIT("_upb_DefPool_LoadDefInit");
OMIT("src_proto_grpc_channelz_v2_promise_proto_upbdefinit");
