//! Routes a client RPC to its service. Any `:authority` is accepted, because Go clients send unusual ones.

use std::sync::Arc;

use evenkeel_http2::Headers;
use evenkeel_proto::changes::changes_server::ChangesServer;
use evenkeel_proto::changes::identity_server::IdentityServer;
use evenkeel_proto::etcdserverpb::auth_server::AuthServer;
use evenkeel_proto::etcdserverpb::cluster_server::ClusterServer;
use evenkeel_proto::etcdserverpb::kv_server::KvServer;
use evenkeel_proto::etcdserverpb::lease_server::LeaseServer;
use evenkeel_proto::etcdserverpb::maintenance_server::MaintenanceServer;
use evenkeel_proto::health::health_server::HealthServer;
use evenkeel_proto::top::top_server::TopServer;
use tonic::Status;

use crate::service::Services;
use crate::service::middleware::fast_path;
use crate::transport::call::{Route, Weigh};
use crate::transport::connection::{ClientInfo, Router};
use crate::transport::generated;

/// No method path is longer than this. Longer paths are truncated in error messages.
const PATH_BYTES_MAX: usize = 256;

/// Creates the configuration of a listener that serves the client API.
#[cfg(any(madsim, test))]
pub(crate) fn client_listener(services: Services) -> crate::transport::connection::ListenerConfig {
    let context = services.context().clone();
    crate::transport::connection::ListenerConfig::for_clients(&context, client_router(services))
}

pub(super) fn client_router(services: Services) -> Box<dyn Router> {
    Box::new(ClientRoutes(Arc::new(services)))
}

struct ClientRoutes(Arc<Services>);

impl Router for ClientRoutes {
    fn weigher(&self, path: &[u8]) -> Weigh {
        fast_path::weigher(path)
    }

    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route {
        if let Some(route) = fast_path::route(&self.0, path, client_info.call_info.clone()) {
            return route;
        }
        let path = String::from_utf8_lossy(&path[..path.len().min(PATH_BYTES_MAX)]);
        let Some((service, _)) = path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) else {
            return Route::Refused(Status::unimplemented(format!("malformed method name: {path:?}")));
        };
        #[cfg(not(madsim))]
        if let Some(route) = super::reflection::route(&path, client_info) {
            return route;
        }
        // The connection has already enforced the message size limit.
        macro_rules! to {
            ($server:ident, $service:ident) => {
                generated::unary(
                    $server::new(self.0.$service.clone()).max_decoding_message_size(usize::MAX),
                    headers,
                    client_info,
                )
            };
        }
        match service {
            "etcdserverpb.KV" => to!(KvServer, kv),
            "etcdserverpb.Lease" => to!(LeaseServer, lease),
            "etcdserverpb.Maintenance" => to!(MaintenanceServer, maintenance),
            "etcdserverpb.Cluster" => to!(ClusterServer, cluster),
            "etcdserverpb.Auth" => to!(AuthServer, auth),
            "grpc.health.v1.Health" => to!(HealthServer, health),
            "evenkeel.changes.Changes" => to!(ChangesServer, changes),
            "evenkeel.changes.Identity" => to!(IdentityServer, changes),
            "evenkeel.top.Top" => to!(TopServer, top),
            "etcdserverpb.Watch" | "v3lockpb.Lock" | "v3electionpb.Election" => {
                Route::Refused(generated::unknown_method(&path))
            }
            _ => Route::Refused(Status::unimplemented(format!("unknown service {service}"))),
        }
    }
}
