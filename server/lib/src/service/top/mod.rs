//! The Top service, which reports the health of a member, what fills its store and who causes its load.
//!
//! `stored` scans the key index, `traffic` counts operations, and `metrics` exports both for a few prefixes. All of them
//! sum into the bounded tables of [`table`]. Nothing here is replicated, so a member reports only its own clients.

pub mod calls;
mod metrics;
mod status;
mod stored;
pub mod table;
pub(super) mod traffic;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::top::top_server::Top;
use evenkeel_proto::top::{self, Row, SampleRequest, SampleResponse};
use evenkeel_raft::mutant;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::middleware::access::AuthConsistency;
use super::middleware::rpc::{self, Gate, Method};
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;
use crate::state::shared::Shared;
use crate::watch::hub::Hub;
use stored::Scanned;
use table::{Grouping, NAME_BYTES_MAX, ROWS_MAX, Table};
use traffic::{SAMPLES_MAX, Sample, Traffic};

/// The path of the service's only method.
pub const SAMPLE_PATH: &str = "/evenkeel.top.Top/Sample";
/// The largest `depth` of a request.
pub const DEPTH_MAX: u32 = 16;
/// The longest interval of a request.
pub const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// `evenkeel.top.Top`.
#[derive(Clone)]
pub struct TopService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    hub: Arc<Hub>,
    gate: Arc<Gate>,
    peer_rpcs: Arc<PeerRpcs>,
    traffic: Arc<Traffic>,
    /// The most recent scans, at most one for each sample that may be in progress. The lock allows one scan at a time.
    scans: Arc<Mutex<Vec<(Grouping, top::Table, Scanned)>>>,
}

impl TopService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>) -> TopService {
        TopService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            hub: parts.hub.clone(),
            gate: gate.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            traffic: gate.tracker.traffic.clone(),
            scans: Arc::default(),
        }
    }

    async fn observe(&self, request: SampleRequest, caller: Caller) -> Result<SampleResponse, Status> {
        let interval = Duration::from_millis(request.interval_ms.into());
        if !(1..=DEPTH_MAX).contains(&request.depth) || INTERVAL_MAX < interval || NAME_BYTES_MAX < request.prefix.len()
        {
            return Err(Status::invalid_argument(format!(
                "evenkeel: the depth must be 1 to {DEPTH_MAX}, the interval at most {INTERVAL_MAX:?}, and the prefix at \
                 most {NAME_BYTES_MAX} bytes"
            )));
        }
        let grouping = Grouping { prefix: request.prefix.to_vec().into(), depth: request.depth as usize };
        let too_many = || Status::resource_exhausted("evenkeel: too many concurrent `top` requests; stop one of them");
        let sampling = self.traffic.start(grouping.clone()).ok_or_else(too_many)?;
        let began = self.context.now();
        let start = self.start();
        let (round_trips, ()) = tokio::select! {
            biased;
            () = self.context.lifecycle.draining() => return Err(RequestError::Stopped.into()),
            observed = futures_util::future::join(self.round_trips(interval), self.context.timer(interval)) => observed,
        };
        let status = Some(self.status(&start, round_trips));
        let mut sample = sampling.finish();
        let interval = self.context.since(began);
        self.add_watchers(&mut sample);
        let (stored, scanned) = self.stored(&grouping).await;
        // The caller may have lost the root role during the interval, or authentication may have been enabled.
        let permitted = self.shared.look_for(&caller, &request, |_| ());
        mutant!(self.context.config.mutants, TopOutlivesRole, when permitted.is_err() => let permitted = Ok(()));
        permitted?;
        let [prefixes, clients, keys] =
            [sample.prefixes, sample.clients, sample.keys].map(|it| Some(it.finish(ROWS_MAX)));
        Ok(SampleResponse {
            header: Some(self.consensus.header(self.shared.published().revision())),
            interval_ms: interval.as_millis() as u64,
            stored: Some(stored),
            stored_age_ms: self.context.since(scanned.at).as_millis() as u64,
            prefixes,
            clients,
            keys,
            is_estimate: sample.is_estimate,
            calls: sample.calls.finish(),
            status,
        })
    }

    fn add_watchers(&self, sample: &mut Sample) {
        for watcher in self.hub.census() {
            let row = Row { watchers: watcher.weight, watch_lag: watcher.lag, ..Row::default() };
            sample.is_estimate |= 1 < watcher.weight;
            sample.add(&watcher.key, &watcher.client.to_string(), &row);
        }
    }

    async fn stored(&self, grouping: &Grouping) -> (top::Table, Scanned) {
        let mut scans = self.scans.lock().await;
        scans.retain(|(.., scanned)| self.context.now() < scanned.valid_until);
        if let Some((_, table, scanned)) = scans.iter().find(|(scanned_with, ..)| scanned_with == grouping) {
            return (table.clone(), *scanned);
        }
        let (table, scanned): (Table, _) = stored::scan(&self.context, &self.shared, &[&grouping.prefix], |_, key| {
            grouping.group(key).expect("only keys with the prefix are scanned")
        });
        let table = table.finish(ROWS_MAX);
        scans.insert(0, (grouping.clone(), table.clone(), scanned));
        scans.truncate(SAMPLES_MAX);
        (table, scanned)
    }
}

#[tonic::async_trait]
impl Top for TopService {
    async fn sample(&self, request: Request<SampleRequest>) -> Result<Response<SampleResponse>, Status> {
        let method =
            Method::unary("evenkeel.top.Top", "Sample").judged(AuthConsistency::Locally).on_learners().may_wait();
        rpc::unary_for(&self.gate, method, request, |request, caller| self.observe(request, caller)).await
    }
}
