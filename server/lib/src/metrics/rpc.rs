//! gRPC metrics by service, method and status code, with the names that go-grpc-prometheus uses.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Duration;

use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec};
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::Code;

use super::Maker;

const METHOD_LABELS: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];
/// gRPC's codes are 0 to 16.
const CODES: usize = 17;
/// The maximum number of client versions that get their own series, and their maximum length. Clients can send any
/// value, so the rest are counted as `unknown`.
const VERSIONS_MAX: usize = 32;
const VERSION_BYTES_MAX: usize = 32;
const UNKNOWN: &str = "unknown";

type Key = (&'static str, &'static str);

#[derive(Clone)]
pub(super) struct Methods {
    /// Whether to record the latency of each RPC.
    pub(super) extensive: bool,
    started: IntCounterVec,
    handled: IntCounterVec,
    pub(super) received: IntCounterVec,
    pub(super) sent: IntCounterVec,
    handling: HistogramVec,
    known: Arc<RwLock<BTreeMap<Key, Arc<Method>>>>,
    client_requests: IntCounterVec,
    /// The counters for streaming and unary RPCs, by client version.
    versions: Arc<RwLock<BTreeMap<String, [IntCounter; 2]>>>,
    shown: Arc<OnceLock<()>>,
}

struct Method {
    labels: [String; 3],
    started: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    handling: Option<Histogram>,
    handled: [OnceLock<IntCounter>; CODES],
    family: IntCounterVec,
}

impl Method {
    fn handled(&self, code: Code) -> &IntCounter {
        self.handled[code as usize].get_or_init(|| {
            let [kind, service, name] = &self.labels;
            self.family.with_label_values(&[kind, service, name, code_name(code)])
        })
    }
}

impl Methods {
    pub(super) fn new(make: &Maker<'_>) -> Methods {
        let [kind, service, method] = METHOD_LABELS;
        let handling =
            HistogramOpts::new("grpc_server_handling_seconds", "Seconds from the start of a gRPC call to its end.");
        Methods {
            extensive: false,
            started: make.counters(
                "grpc_server_started_total",
                "gRPC calls that have started, by method.",
                &METHOD_LABELS,
            ),
            handled: make.counters(
                "grpc_server_handled_total",
                "gRPC calls that have ended, by method and status code.",
                &[kind, service, method, "grpc_code"],
            ),
            received: make.counters(
                "grpc_server_msg_received_total",
                "gRPC request messages from clients, by method.",
                &METHOD_LABELS,
            ),
            sent: make.counters(
                "grpc_server_msg_sent_total",
                "gRPC response messages to clients, by method.",
                &METHOD_LABELS,
            ),
            handling: make.add(HistogramVec::new(handling, &METHOD_LABELS)),
            known: Arc::default(),
            client_requests: make.counters(
                "etcd_server_client_requests_total",
                "gRPC calls, by type and by the API version that the client reports.",
                &["type", "client_api_version"],
            ),
            versions: Arc::default(),
            shown: Arc::default(),
        }
    }

    pub(super) fn begin(&self, service: &'static str, name: &'static str, kind: &'static str) -> RpcGuard {
        let known = self.known.read().expect("not poisoned").get(&(service, name)).cloned();
        let method = known.unwrap_or_else(|| {
            let mut known = self.known.write().expect("not poisoned");
            known.entry((service, name)).or_insert_with(|| Arc::new(self.method([kind, service, name]))).clone()
        });
        method.started.inc();
        RpcGuard { method, code: None }
    }

    fn method(&self, labels: [&str; 3]) -> Method {
        Method {
            labels: labels.map(str::to_owned),
            started: self.started.with_label_values(&labels),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            handling: self.extensive.then(|| self.handling.with_label_values(&labels)),
            handled: [const { OnceLock::new() }; CODES],
            family: self.handled.clone(),
        }
    }

    pub(super) fn client_request(&self, is_unary: bool, version: Option<&str>) {
        let version = version.filter(|version| version.len() <= VERSION_BYTES_MAX).unwrap_or(UNKNOWN);
        if let Some(counters) = self.versions.read().expect("not poisoned").get(version) {
            return counters[usize::from(is_unary)].inc();
        }
        let mut versions = self.versions.write().expect("not poisoned");
        let version = if versions.len() < VERSIONS_MAX { version } else { UNKNOWN };
        versions.entry(version.to_owned()).or_insert_with(|| self.of_version(version))[usize::from(is_unary)].inc();
    }

    fn of_version(&self, version: &str) -> [IntCounter; 2] {
        ["stream", "unary"].map(|kind| self.client_requests.with_label_values(&[kind, version]))
    }

    /// Creates the series for every method and status code before the first RPC.
    pub(super) fn show_all(&self) {
        self.shown.get_or_init(|| {
            self.of_version(UNKNOWN);
            let files = FileDescriptorSet::decode(evenkeel_proto::DESCRIPTORS)
                .expect("the build generated valid descriptors")
                .file;
            for file in files.iter().filter(|file| evenkeel_proto::CLIENT_PACKAGES.contains(&file.package())) {
                for service in &file.service {
                    let name = format!("{}.{}", file.package(), service.name());
                    for method in &service.method {
                        let kind = match (method.client_streaming(), method.server_streaming()) {
                            (true, _) => "bidi_stream",
                            (false, true) => "server_stream",
                            (false, false) => "unary",
                        };
                        let method = self.method([kind, &name, method.name()]);
                        (0..CODES as i32).for_each(|code| _ = method.handled(code.into()));
                    }
                }
            }
        });
    }
}

/// An in-flight RPC. If it is dropped without [`RpcGuard::done`], it counts as canceled by the client.
pub struct RpcGuard {
    method: Arc<Method>,
    code: Option<Code>,
}

impl RpcGuard {
    /// The counter of messages received from the client.
    pub fn received(&self) -> &IntCounter {
        &self.method.received
    }

    /// Counts a message sent to the client.
    pub fn sent(&self) {
        self.method.sent.inc();
    }

    /// Records the duration of the RPC.
    pub fn took(&self, time: Duration) {
        self.method.handling.iter().for_each(|handling| handling.observe(time.as_secs_f64()));
    }

    /// Sets the status code of the RPC, unless it already has one.
    pub fn done(&mut self, code: Code) {
        self.code.get_or_insert(code);
    }
}

impl Drop for RpcGuard {
    fn drop(&mut self) {
        self.method.handled(self.code.unwrap_or(Code::Cancelled)).inc();
    }
}

/// Go's names of the codes.
pub(crate) fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}
