//! A single-member cluster for service tests. It runs the whole server in a temporary directory, and tests call the
//! services directly.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::Disk;
use evenkeel_storage::real::RealDisk;
use futures_core::future::BoxFuture;
use futures_core::stream::BoxStream;
use futures_util::stream;
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::Server;
use crate::config::Config;
use crate::consensus::Consensus;
use crate::disk::stored::Checkpoints;
use crate::env::real::clock::RealClock;
use crate::env::real::secrets::RealSecrets;
use crate::env::{Clock, Env, NoopObserver};
use crate::member::Context;
use crate::ports::peers::RealNetwork;
use crate::serve;
use crate::service::Services;
use crate::service::middleware::rpc::Source;
use crate::state::shared::Shared;
use crate::watch::hub::Hub;

/// The timeout for test operations, which is far longer than any of them should take.
const TIMEOUT: Duration = Duration::from_secs(20);

static RIGS: AtomicU32 = AtomicU32::new(0);

pub struct Rig {
    pub services: Services,
    pub context: Arc<Context>,
    pub shared: Arc<Shared>,
    pub consensus: Arc<Consensus>,
    pub stored: Arc<Checkpoints>,
    pub hub: Arc<Hub>,
    _server: Server,
    pub dir: PathBuf,
}

impl Rig {
    pub async fn start() -> Rig {
        Rig::start_with(|_| {}).await
    }

    pub async fn start_with(change: impl FnOnce(&mut Config)) -> Rig {
        Rig::start_on(|disk| disk, change).await
    }

    /// Starts a member on a disk that wraps the real one.
    pub async fn start_on(wrap: impl FnOnce(Arc<dyn Disk>) -> Arc<dyn Disk>, change: impl FnOnce(&mut Config)) -> Rig {
        Rig::start_in(Arc::new(RealClock::new()), wrap, change).await
    }

    /// Like `start_on`, with the given clock.
    pub async fn start_in(
        clock: Arc<dyn Clock>,
        wrap: impl FnOnce(Arc<dyn Disk>) -> Arc<dyn Disk>,
        change: impl FnOnce(&mut Config),
    ) -> Rig {
        let number = RIGS.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("evenkeel-services-{}-{number}", std::process::id()));
        let any_port = || vec!["http://127.0.0.1:0".to_owned()];
        let mut config = Config {
            data_dir: dir.display().to_string(),
            listen_client_urls: any_port(),
            listen_peer_urls: any_port(),
            heartbeat_interval: Duration::from_millis(10),
            election_timeout: Duration::from_millis(100),
            wal_segment_bytes: 8 << 20,
            ..Config::default()
        };
        change(&mut config);
        let env = Env {
            disk: wrap(Arc::new(RealDisk::open(&dir, true).expect("a directory of our own"))),
            network: Arc::new(RealNetwork::bind(&config).expect("any port")),
            clock,
            seed: u64::from(number),
            secrets: Arc::new(RealSecrets::open(&config.auth).unwrap()),
            observer: Arc::new(NoopObserver),
        };
        let server = serve(config, env).await.expect("a fresh member starts");
        tokio::time::timeout(TIMEOUT, server.ready()).await.expect("a lone member serves soon");
        let inspector = server.inspector();
        Rig {
            services: server.services.clone(),
            context: inspector.context.clone(),
            shared: inspector.shared.clone(),
            consensus: inspector.consensus.clone(),
            stored: inspector.stored.clone(),
            hub: inspector.hub.clone(),
            _server: server,
            dir,
        }
    }

    pub fn stop(self) {
        self.context.lifecycle.stop(Ok(()));
    }
}

impl Drop for Rig {
    #[allow(clippy::disallowed_methods, clippy::disallowed_types)] // The directory is the test's own.
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// A clock that advances only when the test calls `pass`.
#[derive(Default)]
pub struct StillClock(watch::Sender<Duration>);

impl StillClock {
    pub fn pass(&self, time: Duration) {
        self.0.send_modify(|now| *now += time);
    }
}

impl Clock for StillClock {
    fn monotonic(&self) -> Duration {
        *self.0.borrow()
    }

    fn wall(&self) -> Duration {
        self.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let mut now = self.0.subscribe();
        let due = self.monotonic().saturating_add(duration);
        Box::pin(async move { _ = now.wait_for(|now| due <= *now).await })
    }
}

/// A client's half of a stream.
pub struct Asking<Q>(mpsc::UnboundedSender<Result<Q, Status>>);

impl<Q: Send + 'static> Asking<Q> {
    pub fn new() -> (Asking<Q>, BoxStream<'static, Result<Q, Status>>) {
        let (asking, asked) = mpsc::unbounded_channel();
        let asked = stream::unfold(asked, |mut asked| async { asked.recv().await.map(|request| (request, asked)) });
        (Asking(asking), Box::pin(asked))
    }

    pub fn ask(&self, request: Q) {
        assert!(self.0.send(Ok(request)).is_ok(), "the stream listens");
    }

    pub fn fail(&self) {
        assert!(self.0.send(Err(Status::unknown("reset"))).is_ok(), "the stream listens");
    }
}

/// Waits for the next response of a stream.
pub(in crate::service) async fn next<S: Source>(source: &mut S) -> Result<Option<S::Answer>, Status> {
    // As in the task of a connection.
    tokio::time::timeout(TIMEOUT, tokio::task::unconstrained(source.next())).await.expect("the stream responds in time")
}

/// Whether the stream produces nothing within 50 ms.
pub(in crate::service) async fn is_quiet<S: Source>(source: &mut S) -> bool {
    tokio::time::timeout(Duration::from_millis(50), source.next()).await.is_err()
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest { key: bytes(key), value: bytes(value), ..Default::default() }
}

pub fn range(key: &str, range_end: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: bytes(key), range_end: bytes(range_end), ..Default::default() }
}

/// Returns a caller without a connection.
pub fn call_info() -> crate::transport::CallInfo {
    crate::transport::CallInfo::new(&Default::default())
}
