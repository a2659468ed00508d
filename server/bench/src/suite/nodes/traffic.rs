//! Sends the model's traffic in an open loop: an action starts when it is due, whether or not earlier ones have ended.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

use super::model::{self, Action, EVENTS, LEASES, NODES, PODS, Size, WATCHED};
use super::watches::{Timeline, Watches};
use crate::client::connection::{COMPACT, Connection};
use crate::client::kubernetes::{value, write_if_unchanged};
use crate::client::workload::{PAGE_KEYS, scatter};
use crate::cluster::{Cluster, TICK_MICROS, process_ticks};
use crate::error::Error;
use crate::measure::{CpuCounters, put_in_batches_with, quantile_millis, warm_up};

/// A trial ends early if an action cannot start within this time after it was due.
const BACKLOG_MAX: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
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

/// The contents of the store, which are kept from one run of the traffic to the next.
#[derive(Default)]
pub struct Store {
    objects: [Vec<Object>; 3],
    events: u64,
}

impl Store {
    /// Writes the objects of a cluster of this size, in scattered order.
    pub async fn fill(cluster: &Cluster, size: Size) -> Result<Store, Error> {
        let mut store = Store::default();
        for (index, objects) in store.objects.iter_mut().enumerate() {
            let count = size.objects(index);
            objects.resize(count as usize, Object::default());
            let (number, objects) = (|position| scatter(position, count), Mutex::new(objects));
            let put = |position| WATCHED[index].put(number(position), position);
            let written = |position, revision| {
                objects.lock().expect("not poisoned")[number(position) as usize].revision = revision
            };
            put_in_batches_with(cluster, count, put, written).await?;
        }
        Ok(store)
    }
}

/// The result of running the traffic of one cluster size.
pub struct Trial {
    /// Whether the trial ended early, because the store did not keep up with the rate.
    pub is_overloaded: bool,
    pub calls_per_second: f64,
    pub call_p99_millis: f64,
    pub watch_p99_millis: f64,
    pub server_cores: f64,
    pub generator_cores: f64,
    pub mebibytes: f64,
    pub other_load_percent: f64,
}

impl Trial {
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
    /// The revision before the trial. It also varies the objects that a trial starts with.
    revision: i64,
    /// One connection for each API server and resource.
    connections: Vec<Connection>,
    state: Mutex<State>,
    /// The etcd lease for new events, and the number of events that may still use it.
    event_lease: tokio::sync::Mutex<(i64, u64)>,
}

/// Runs the traffic for a warm-up and `duration`, and compacts the history before the trial if `compacts` is set.
pub async fn run(
    cluster: &Cluster,
    store: &mut Store,
    size: Size,
    duration: Duration,
    compacts: bool,
) -> Result<Trial, Error> {
    let revision = cluster.status(0).await?.header.unwrap_or_default().revision;
    let watches = Watches::open(cluster, revision).await?;
    let connections = cluster.connect_all(model::API_SERVERS * (WATCHED.len() + 1)).await?;
    let state = Mutex::new(State { store: std::mem::take(store), ..State::default() });
    let traffic = Arc::new(Traffic { size, revision, connections, state, event_lease: Default::default() });

    let (before, own_before, start) = (CpuCounters::read(cluster)?, process_ticks("self")?, Instant::now());
    let begin = start + warm_up(duration);
    let dispatcher = tokio::spawn(traffic.clone().dispatch(start, begin + duration));
    let compaction = async {
        if !compacts {
            return Ok(());
        }
        sleep_until((begin + duration / 10).into()).await;
        traffic.connections[0].call::<()>(COMPACT, pb::CompactionRequest { revision, physical: false }).await
    };
    let both =
        timeout(duration + RESPONSE_TIMEOUT, futures_util::future::try_join(async { dispatcher.await? }, compaction));
    let (is_overloaded, ()) = both.await.map_err(|_| "timed out waiting for responses")??;
    let (after, own_ticks) = (CpuCounters::read(cluster)?, process_ticks("self")? - own_before);
    let elapsed_micros = start.elapsed().as_micros() as f64;

    let State { store: changed, calls, writes } = std::mem::take(&mut *traffic.state());
    *store = changed;
    // An overloaded trial can end during its warm-up.
    let begin = if is_overloaded { start } else { begin };
    let latencies = calls.iter().filter(|call| begin <= call.0).map(|call| call.1).collect();
    let sample = after.since(&before, calls.len(), latencies)?;
    Ok(Trial {
        is_overloaded,
        calls_per_second: sample.operations_per_second,
        call_p99_millis: sample.p99_millis,
        watch_p99_millis: quantile_millis(&mut watches.finish(writes, begin).await?, 0.99)?,
        server_cores: sample.cpu_micros * sample.operations_per_second / 1e6,
        generator_cores: own_ticks as f64 * TICK_MICROS / elapsed_micros,
        mebibytes: cluster.max_mebibytes("VmRSS")?,
        other_load_percent: sample.other_load_percent,
    })
}

impl Traffic {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    /// Starts the actions that are due before `end`, and waits for them. Returns whether the store was overloaded.
    async fn dispatch(self: Arc<Self>, start: Instant, end: Instant) -> Result<bool, Error> {
        let (mut actions, mut is_overloaded) = (JoinSet::new(), false);
        for (offset, action, sequence) in self.size.schedule().take_while(|(offset, ..)| start + *offset < end) {
            let due = start + offset;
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
            let (traffic, sequence) = (self.clone(), sequence + self.revision as u64);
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
                let request = pb::LeaseGrantRequest { ttl: model::EVENT_TTL_SECONDS, id: 0 };
                let granted: pb::LeaseGrantResponse =
                    self.connection(resource).call("/etcdserverpb.Lease/LeaseGrant", request).await?;
                *lease = (granted.id, model::EVENTS_PER_LEASE);
            }
            lease.1 -= 1;
            lease.0
        };
        let number = {
            let store = &mut self.traffic.state().store;
            store.events += 1;
            store.events
        };
        let put = pb::PutRequest { lease, ..EVENTS.put(number, number) };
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
        let (now, mut state) = (Instant::now(), self.traffic.state());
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
