//! The gRPC health service. It knows only the server as a whole (the empty service name), and always reports `SERVING`
//! for it.

use std::sync::Arc;

use evenkeel_proto::health as pb;
use evenkeel_proto::health::health_check_response::ServingStatus;
use evenkeel_proto::health::health_server::Health;
use tonic::{Request, Response, Status};

use super::middleware::rpc;
use super::middleware::rpc::{Ending, Gate, Method, ResponseStream, Source};

const SERVICE: &str = "grpc.health.v1.Health";

/// `grpc.health.v1.Health`.
#[derive(Clone)]
pub struct HealthService {
    gate: Arc<Gate>,
}

impl HealthService {
    pub(super) fn new(gate: &Arc<Gate>) -> HealthService {
        HealthService { gate: gate.clone() }
    }
}

fn answer(status: ServingStatus) -> pb::HealthCheckResponse {
    pb::HealthCheckResponse { status: status as i32 }
}

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> Result<Response<pb::HealthCheckResponse>, Status> {
        let method = Method::unary(SERVICE, "Check");
        rpc::unary(&self.gate, method, request, |request| async move {
            match request.service.as_str() {
                "" => Ok(answer(ServingStatus::Serving)),
                _ => Err(Status::not_found("unknown service")),
            }
        })
        .await
    }

    async fn list(&self, request: Request<pb::HealthListRequest>) -> Result<Response<pb::HealthListResponse>, Status> {
        let method = Method::unary(SERVICE, "List");
        rpc::unary(&self.gate, method, request, |_| async {
            Ok(pb::HealthListResponse { statuses: [(String::new(), answer(ServingStatus::Serving))].into() })
        })
        .await
    }

    type WatchStream = ResponseStream<pb::HealthCheckResponse>;

    async fn watch(&self, request: Request<pb::HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let method = Method::server_stream(SERVICE, "Watch");
        rpc::streaming(&self.gate, method, request, |request, _, ending| async move {
            let known = request.service.is_empty();
            let status = if known { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
            Ok(HealthWatch { news: Some(status), ending })
        })
        .await
    }
}

/// Sends the status once, because it does not change while the stream is open.
struct HealthWatch {
    news: Option<ServingStatus>,
    ending: Ending,
}

impl Source for HealthWatch {
    type Answer = pb::HealthCheckResponse;

    fn size(response: &pb::HealthCheckResponse) -> usize {
        prost::Message::encoded_len(response)
    }

    async fn next(&mut self) -> Result<Option<pb::HealthCheckResponse>, Status> {
        match self.news.take() {
            Some(status) => Ok(Some(answer(status))),
            None => Err(self.ending.reached().await.into()),
        }
    }
}
