//! The clients of the liveness check that know all members, and must find those that work.
//!
//! Each has a watch that is older than the faults. A round needs several successful calls in a row, so that a library that keeps
//! sending some of its calls to a faulty member does not pass by chance.

use std::sync::Arc;

use evenkeel_check::MemberId;
use evenkeel_check::history::{KeyRange, Put, Range, Request};
use evenkeel_client::raw::Channel;
use evenkeel_proto::etcdserverpb as pb;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{POLL_INTERVAL, Service};
use crate::cluster::Cluster;
use crate::cluster::connection::Connection;
use crate::nemesis::steps::Nemesis;

/// Each client lists the members in another order, which makes it likely that one of them starts on a faulty member.
const CLIENTS: u64 = 3;

pub(super) struct BalancedClient {
    connection: Connection,
    key: String,
    /// The revision of the newest event that the watch has delivered.
    delivered: watch::Receiver<i64>,
    watcher: JoinHandle<()>,
}

impl Drop for BalancedClient {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

impl BalancedClient {
    pub fn start_all(nemesis: &Arc<Nemesis>) -> Vec<BalancedClient> {
        (0..CLIENTS).map(|number| BalancedClient::start(nemesis, number)).collect()
    }

    fn start(nemesis: &Arc<Nemesis>, number: u64) -> BalancedClient {
        let mut urls = Vec::from_iter(nemesis.cluster.numbers().map(|number| nemesis.cluster.client_url(number)));
        let first = number as usize % urls.len();
        urls.rotate_left(first);
        let seed = nemesis.draws.draw(nemesis.draws.label("liveness/library"));
        let channel = Channel::balanced(&urls, nemesis.workload.processes.library().with_seed(seed));
        let key = format!("liveness/{number}");
        let (sender, delivered) = watch::channel(0);
        let connection = nemesis.connections[0].through(channel.clone(), false);
        let watcher = nemesis.cluster.spawn(keep_watching(nemesis.clone(), channel, key.clone(), sender));
        BalancedClient { connection, key, delivered, watcher }
    }

    /// Reads as often as there are members, writes the client's key, and waits for the event.
    pub async fn round(&self, nemesis: &Nemesis, service: &mut Service) -> Result<(), String> {
        let call = |request| nemesis.recorded_call(self.connection.clone(), MemberId::ANY, request);
        *service = Service::Read;
        for _ in nemesis.cluster.numbers() {
            call(Request::Range(Range::of(KeyRange::one(self.key.clone())))).await?;
        }
        *service = Service::Write;
        let value = format!("{} at {:?}", self.key, nemesis.run_log.now());
        let (header, _) =
            call(Request::Put(Put { key: self.key.clone().into(), value: value.into(), ..Put::default() })).await?;
        *service = Service::Event;
        let mut delivered = self.delivered.clone();
        delivered.wait_for(|revision| header.revision.0 <= *revision).await.map(drop).map_err(|error| error.to_string())
    }
}

/// Watches the key until the run ends. Only a compaction ends a watch of the library, and a new one then starts from the present.
async fn keep_watching(nemesis: Arc<Nemesis>, channel: Channel, key: String, delivered: watch::Sender<i64>) {
    let watching = async {
        loop {
            let create = pb::WatchCreateRequest { key: key.clone().into(), ..Default::default() };
            if let Ok((_watcher, mut responses)) = channel.watch(create).await {
                while let Ok(Some(response)) = responses.message().await
                    && !response.canceled
                {
                    let revisions = response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision));
                    revisions.for_each(|revision| _ = delivered.send_replace(revision));
                }
            }
            nemesis.run_log.time().sleep(POLL_INTERVAL).await;
        }
    };
    let mut finish = nemesis.workload.finish.clone();
    tokio::select! {
        biased;
        _ = finish.wait_for(|finish| *finish) => {}
        () = watching => {}
    }
}
