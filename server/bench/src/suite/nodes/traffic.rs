//! Sends the model's traffic in an open loop: an action starts when it is due, whether or not earlier ones have ended.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

use super::fsyncs::Fsyncs;
use super::model::{self, Action, COMPACTION_INTERVAL, EVENTS, LEASES, NODES, PODS, Size, WATCHED};
use super::watches::{Timeline, Watches};
use crate::client::connection::{COMPACT, Connection};
use crate::client::kubernetes::{value, write_if_unchanged};
use crate::client::workload::{PAGE_KEYS, scatter};
use crate::cluster::environment::device_bytes;
use crate::cluster::{Cluster, TICK_MICROS, process_ticks};
use crate::error::Error;
use crate::measure::{CpuCounters, put_in_batches, put_in_batches_with, quantile_millis, warm_up};
use crate::options::Options;

/// A trial ends early if an action cannot start within this time after it was due.
const BACKLOG_MAX: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const SETTLE_TIME_MAX: Duration = Duration::from_secs(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The TTL of the oldest events, which is about the time that it takes to write the history.
const FIRST_EXPIRY_SECONDS: i64 = 120;
/// The number of concurrent actions while the history is written. Even the smallest cluster has another object for each.
const FAST_ACTIONS: usize = 900;
const P99_MAX_MILLIS: f64 = 100.0;

/// What an API server knows about a stored object. A pod gets a new key whenever it is replaced.
#[derive(Clone, Copy, Default)]
struct Object {
    revision: i64,
    replacements: u32,
}

impl Object {
    fn key(self, resource: usize, number: u64) -> Bytes {
        match (WATCHED[resource].key(number), self.replacements) {
            (key, 0) => key,
            (key, replacements) => [&key, format!("-{replacements}").as_bytes()].concat().into(),
        }
    }
}

/// What the API servers know about the store.
#[derive(Default)]
struct Store {
    objects: [Vec<Object>; 3],
    events: u64,
}

impl Store {
    /// Writes the objects of a cluster of this size in scattered order, and the events that are older than its history. Their
    /// leases expire at the rate at which new ones are granted.
    async fn fill(cluster: &Cluster, size: Size) -> Result<Store, Error> {
        let mut store = Store::default();
        for (index, objects) in store.objects.iter_mut().enumerate() {
            let count = size.objects(index);
            objects.resize(count as usize, Object::default());
            let number = |position| scatter(position, count);
            let objects = Mutex::new(objects);
            let put = |position| WATCHED[index].put(number(position), position);
            let written = |position, revision| {
                objects.lock().expect("not poisoned")[number(position) as usize].revision = revision
            };
            put_in_batches_with(cluster, count, put, written).await?;
        }
        let seconds = model::EVENT_TTL_SECONDS as f64 - 2.0 * COMPACTION_INTERVAL.as_secs_f64();
        let connection = cluster.connect(0).await?;
        while (store.events as f64) < seconds * size.events_per_second() {
            let first = store.events + 1;
            let lease =
                grant(&connection, FIRST_EXPIRY_SECONDS + (first as f64 / size.events_per_second()) as i64).await?;
            put_in_batches(cluster, model::EVENTS_PER_LEASE, |number| event(first + number, lease)).await?;
            store.events += model::EVENTS_PER_LEASE;
        }
        Ok(store)
    }
}

async fn grant(connection: &Connection, ttl: i64) -> Result<i64, Error> {
    let granted = connection.call("/etcdserverpb.Lease/LeaseGrant", pb::LeaseGrantRequest { ttl, id: 0 });
    granted.await.map(|granted: pb::LeaseGrantResponse| granted.id)
}

/// An event is named after its object, so consecutive ones are far apart in key order.
fn event(number: u64, lease: i64) -> pb::PutRequest {
    pb::PutRequest { lease, ..EVENTS.put(scatter(number, 1_000_000_000), number) }
}

/// The result of running the traffic of one cluster size.
pub struct Trial {
    /// Whether the trial ended early, because the store did not keep up with the rate.
    pub is_overloaded: bool,
    pub calls_per_second: f64,
    pub call_p99_millis: f64,
    pub watch_p99_millis: f64,
    pub slowest_fsync_millis: f64,
    pub server_cores: f64,
    pub generator_cores: f64,
    pub mebibytes: f64,
    pub megabytes_per_second: f64,
    pub other_load_percent: f64,
}

impl Trial {
    /// A trial in which the store was so slow that a call failed.
    pub const FAILED: Trial = Trial {
        is_overloaded: true,
        calls_per_second: f64::NAN,
        call_p99_millis: f64::NAN,
        watch_p99_millis: f64::NAN,
        slowest_fsync_millis: f64::NAN,
        server_cores: f64::NAN,
        generator_cores: f64::NAN,
        mebibytes: f64::NAN,
        megabytes_per_second: f64::NAN,
        other_load_percent: 0.0,
    };

    pub fn is_held(&self) -> bool {
        !self.is_overloaded && self.call_p99_millis.max(self.watch_p99_millis) < P99_MAX_MILLIS
    }
}

#[derive(Default)]
struct State {
    store: Store,
    /// The time at which each call was due, and its latency in microseconds.
    calls: Vec<(Instant, u32)>,
    writes: [Timeline; 3],
}

struct Traffic {
    size: Size,
    /// One connection for each API server and resource.
    connections: Vec<Connection>,
    state: Mutex<State>,
    /// The etcd lease for new events, and the number of events that may still use it.
    event_lease: tokio::sync::Mutex<(i64, u64)>,
}

/// Fills the store of a new cluster and gives it two compaction intervals of history. Then runs the traffic for a warm-up and
/// `duration`, with a compaction at the start of each half.
pub async fn run(cluster: &Cluster, size: Size, duration: Duration, options: &Options) -> Result<Trial, Error> {
    eprintln!("  writing the objects and the events");
    let state = Mutex::new(State { store: Store::fill(cluster, size).await?, ..State::default() });
    let connections = cluster.connect_all(model::API_SERVERS * (WATCHED.len() + 1)).await?;
    let traffic = Arc::new(Traffic { size, connections, state, event_lease: Default::default() });
    let mut revisions = [0; 2];
    for (interval, revision) in (0..).zip(&mut revisions) {
        eprintln!("  writing the history, part {} of 2", interval + 1);
        traffic.fast_forward(interval * COMPACTION_INTERVAL..(interval + 1) * COMPACTION_INTERVAL).await?;
        *revision = cluster.revision().await?;
    }
    let watches = Watches::open(cluster, revisions[1]).await?;
    cluster.wait_until_idle(SETTLE_TIME_MAX).await?;
    cluster.reset_peak_memory()?;

    let bytes_before = device_bytes(&options.data);
    let fsyncs_before = Fsyncs::read(options).await?;
    let before = CpuCounters::read(cluster)?;
    let own_before = process_ticks("self")?;
    let start = Instant::now();
    let agent =
        options.backup_agent.as_ref().map(|program| cluster.start_backup_agent(program, options)).transpose()?;
    let begin = start + warm_up(duration);
    let dispatcher = tokio::spawn(traffic.clone().dispatch(start, begin + duration));
    let compactions = async {
        for (half, revision) in (0..).zip(revisions).filter(|_| !options.without_compaction) {
            sleep_until((begin + half * duration / 2).into()).await;
            traffic.connections[0].call::<()>(COMPACT, pb::CompactionRequest { revision, physical: false }).await?;
        }
        Ok(())
    };
    let is_overloaded = tokio::select! {
        biased;
        Err(error) = compactions => return Err(error),
        ended = timeout(duration + RESPONSE_TIMEOUT, dispatcher) => ended.map_err(|_| "timed out waiting for responses")???,
    };
    let after = CpuCounters::read(cluster)?;
    let own_ticks = process_ticks("self")? - own_before;
    let elapsed_micros = start.elapsed().as_micros() as f64;
    let megabytes_per_second = (device_bytes(&options.data) - bytes_before) / elapsed_micros;
    if let Some(agent) = agent {
        let cores = agent.cpu_micros()? / elapsed_micros;
        let mebibytes = agent.max_mebibytes("VmHWM")?;
        eprintln!("  the backup agent used {cores:.3} cores and at most {mebibytes:.0} MiB");
    }

    let fsyncs = Fsyncs::read(options).await?;
    let [p50, p99, slowest] = [0.5, 0.99, 1.0].map(|quantile| fsyncs.quantile_millis(&fsyncs_before, quantile));
    eprintln!("  fsyncs took at most {p50} ms at the median, {p99} ms at p99, and {slowest} ms in all");

    let State { calls, writes, .. } = std::mem::take(&mut *traffic.state());
    // An overloaded trial can end during its warm-up.
    let begin = if is_overloaded { start } else { begin };
    let latencies = calls.iter().filter(|call| begin <= call.0).map(|call| call.1).collect();
    let sample = after.since(&before, calls.len(), latencies)?;
    Ok(Trial {
        is_overloaded,
        calls_per_second: sample.operations_per_second,
        call_p99_millis: sample.p99_millis,
        watch_p99_millis: quantile_millis(&mut watches.finish(writes, begin).await?, 0.99)?,
        slowest_fsync_millis: slowest,
        server_cores: sample.cpu_micros * sample.operations_per_second / 1e6,
        generator_cores: own_ticks as f64 * TICK_MICROS / elapsed_micros,
        mebibytes: cluster.max_mebibytes("VmHWM")?,
        megabytes_per_second,
        other_load_percent: sample.other_load_percent,
    })
}

impl Traffic {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    /// Performs the writes of a period as fast as possible, without measuring them.
    async fn fast_forward(&self, period: Range<Duration>) -> Result<(), Error> {
        let mut actions = self.size.schedule_in(period).filter(|(_, action, _)| *action != Action::ListPage).peekable();
        while actions.peek().is_some() {
            let perform = async |(_, action, sequence)| {
                Caller { traffic: self, sequence, due: Instant::now() }.perform(action).await
            };
            futures_util::future::try_join_all(actions.by_ref().take(FAST_ACTIONS).map(perform)).await?;
            let state = &mut *self.state();
            (state.calls, state.writes) = Default::default();
        }
        Ok(())
    }

    /// Starts the actions that are due before `end`, and waits for them. Returns whether the store was overloaded.
    async fn dispatch(self: Arc<Self>, start: Instant, end: Instant) -> Result<bool, Error> {
        let mut actions = JoinSet::new();
        let mut is_overloaded = false;
        let past = 2 * COMPACTION_INTERVAL;
        let mut report_at = PROGRESS_INTERVAL;
        for (offset, action, sequence) in self.size.schedule_in(past..past + (end - start)) {
            let due = start + (offset - past);
            if start + report_at <= due {
                eprintln!("  {} of {} s", report_at.as_secs(), (end - start).as_secs());
                report_at += PROGRESS_INTERVAL;
            }
            if Instant::now() < due {
                sleep_until(due.into()).await;
            }
            while let Some(ended) = actions.try_join_next() {
                ended??;
            }
            if model::IN_FLIGHT_MAX <= actions.len() {
                actions.join_next().await.transpose()?.transpose()?;
            }
            is_overloaded = BACKLOG_MAX < due.elapsed();
            if is_overloaded {
                break;
            }
            let traffic = self.clone();
            actions.spawn(async move { Caller { traffic: &traffic, sequence, due }.perform(action).await });
        }
        actions.join_all().await.into_iter().collect::<Result<(), _>>()?;
        Ok(is_overloaded)
    }
}

/// Sends the calls of one action. Each call after the first is due when the previous one has ended.
struct Caller<'a> {
    traffic: &'a Traffic,
    sequence: u64,
    due: Instant,
}

impl<'a> Caller<'a> {
    async fn perform(&mut self, action: Action) -> Result<(), Error> {
        let resource = match action {
            Action::RenewLease => LEASES,
            Action::UpdateNode => NODES,
            Action::ListPage => return self.list_page().await,
            // The rare actions are boxed, so that the task of each frequent one stays small.
            Action::ReplacePod => return Box::pin(self.replace_pod()).await,
        };
        let (number, mut object) = self.choose(resource);
        self.put(resource, number, &mut object).await?;
        self.traffic.state().store.objects[resource][number as usize] = object;
        Ok(())
    }

    async fn replace_pod(&mut self) -> Result<(), Error> {
        let (number, mut old) = self.choose(PODS);
        let mut new = Object { revision: 0, replacements: old.replacements + 1 };
        for _ in 0..=model::POD_START_UPDATES {
            self.put(PODS, number, &mut new).await?;
        }
        for _ in 0..model::EVENTS_PER_POD {
            self.create_event().await?;
        }
        // An API server reads a pod before it marks the pod as terminating, and again before it deletes the pod.
        let key = old.key(PODS, number);
        self.get_pod(key.clone()).await?;
        self.put(PODS, number, &mut old).await?;
        self.get_pod(key.clone()).await?;
        let delete = Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() });
        self.write(PODS, key, old.revision, delete).await?;
        self.traffic.state().store.objects[PODS][number as usize] = new;
        Ok(())
    }

    async fn get_pod(&mut self, key: Bytes) -> Result<(), Error> {
        WATCHED[PODS].read(self.connection(PODS), pb::RangeRequest { key, ..Default::default() }, 1).await?;
        self.record(None);
        Ok(())
    }

    async fn list_page(&mut self) -> Result<(), Error> {
        let pods = self.traffic.size.objects(PODS);
        let request = WATCHED[PODS].page(self.sequence % (pods / PAGE_KEYS) * PAGE_KEYS, PAGE_KEYS);
        WATCHED[PODS].read(self.connection(PODS), request, PAGE_KEYS).await?;
        self.record(None);
        Ok(())
    }

    async fn create_event(&mut self) -> Result<(), Error> {
        let resource = WATCHED.len();
        let lease = {
            let mut lease = self.traffic.event_lease.lock().await;
            if lease.1 == 0 {
                *lease = (grant(self.connection(resource), model::EVENT_TTL_SECONDS).await?, model::EVENTS_PER_LEASE);
            }
            lease.1 -= 1;
            lease.0
        };
        let number = {
            let store = &mut self.traffic.state().store;
            store.events += 1;
            store.events
        };
        let put = event(number, lease);
        self.write(resource, put.key.clone(), 0, Request::RequestPut(put)).await.map(drop)
    }

    /// Returns the object of this action. Consecutive actions visit all objects of the resource in scattered order.
    fn choose(&self, resource: usize) -> (u64, Object) {
        let number = scatter(self.sequence, self.traffic.size.objects(resource));
        (number, self.traffic.state().store.objects[resource][number as usize])
    }

    async fn put(&mut self, resource: usize, number: u64, object: &mut Object) -> Result<(), Error> {
        let key = object.key(resource, number);
        let value = value(number + object.revision as u64, WATCHED[resource].value_bytes);
        let put = Request::RequestPut(pb::PutRequest { key: key.clone(), value, ..Default::default() });
        object.revision = self.write(resource, key, object.revision, put).await?;
        Ok(())
    }

    /// Returns the revision of the write. A conflict is an error, because no other action uses the object.
    async fn write(&mut self, resource: usize, key: Bytes, expected: i64, write: Request) -> Result<i64, Error> {
        let (is_applied, revision) = write_if_unchanged(self.connection(resource), key, expected, write).await?;
        if !is_applied {
            return Err(format!("an object has the mod revision {revision}, expected {expected}").into());
        }
        self.record((resource < WATCHED.len()).then_some((resource, revision)));
        Ok(revision)
    }

    /// Records the end of a call, with the resource and revision that the watches must report.
    fn record(&mut self, write: Option<(usize, i64)>) {
        let now = Instant::now();
        let mut state = self.traffic.state();
        state.calls.push((self.due, now.duration_since(self.due).as_micros() as u32));
        if let Some((resource, revision)) = write {
            state.writes[resource].push((revision, self.due));
        }
        self.due = now;
    }

    fn connection(&self, resource: usize) -> &'a Connection {
        &self.traffic.connections[resource * model::API_SERVERS + self.sequence as usize % model::API_SERVERS]
    }
}
