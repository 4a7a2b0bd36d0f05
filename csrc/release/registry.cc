// Replaces gRPC's grpc_plugin_registry.cc: registers what dkv uses of the core, and nothing more.
// xDS, c-ares, HTTP proxies, retries, compression and all load balancers but pick_first are left
// out, and so are the filters that a minimal stack does not have.

#include "src/core/config/core_configuration.h"
#include "src/core/ext/filters/http/client/http_client_filter.h"
#include "src/core/ext/filters/http/server/http_server_filter.h"
#include "src/core/filter/auth/auth_filters.h"
#include "src/core/handshaker/endpoint_info/endpoint_info_handshaker.h"
#include "src/core/handshaker/tcp_connect/tcp_connect_handshaker.h"
#include "src/core/lib/event_engine/default_event_engine.h"
#include "src/core/lib/surface/lame_client.h"
#include "src/core/server/server.h"
#include "src/core/transport/message_size_service_config.h"

namespace grpc_core {

using Builder = CoreConfiguration::Builder;

void BuildClientChannelConfiguration(Builder*);
void RegisterChttp2Transport(Builder*);
void RegisterClientAuthorityFilter(Builder*);
void RegisterConnectedChannel(Builder*);
void RegisterDnsResolver(Builder*);
void RegisterPickFirstLbPolicy(Builder*);
void RegisterResourceQuota(Builder*);
void RegisterSockaddrResolver(Builder*);
void SecurityRegisterHandshakerFactories(Builder*);

// In the order of gRPC's own registry, which matters.
void BuildCoreConfiguration(Builder* builder) {
  ChannelInit::Builder* filters = builder->channel_init();
  grpc_event_engine::experimental::RegisterEventEngineChannelArgPreconditioning(builder);
  builder->channel_args_preconditioning()->RegisterStage(
      [](ChannelArgs args) { return args.Set(GRPC_ARG_ENABLE_RETRIES, false); });
  RegisterEndpointInfoHandshaker(builder);
  RegisterTCPConnectHandshaker(builder);
  RegisterChttp2Transport(builder);
  RegisterPickFirstLbPolicy(builder);
  BuildClientChannelConfiguration(builder);
  SecurityRegisterHandshakerFactories(builder);
  RegisterClientAuthorityFilter(builder);
  RegisterConnectedChannel(builder);
  filters->RegisterFilter<HttpClientFilter>(GRPC_CLIENT_SUBCHANNEL);
  filters->RegisterFilter<HttpServerFilter>(GRPC_SERVER_CHANNEL);
  MessageSizeParser::Register(builder);
  RegisterResourceQuota(builder);
  RegisterDnsResolver(builder);
  RegisterSockaddrResolver(builder);
  filters->RegisterFilter<ClientAuthFilter>(GRPC_CLIENT_SUBCHANNEL)
      .IfHasChannelArg(GRPC_ARG_SECURITY_CONNECTOR);
  filters->RegisterFilter<ServerAuthFilter>(GRPC_SERVER_CHANNEL)
      .IfHasChannelArg(GRPC_SERVER_CREDENTIALS_ARG);
  filters->RegisterV2Filter<LameClientFilter>(GRPC_CLIENT_LAME_CHANNEL).Terminal();
  filters->RegisterFilter(GRPC_SERVER_CHANNEL, &Server::kServerTopFilter).SkipV3().BeforeAll();
}

}  // namespace grpc_core
