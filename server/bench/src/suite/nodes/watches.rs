//! The API servers' watches. They record when each event arrives, and must receive exactly the revisions written.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::KeyValue;
use tokio::task::JoinSet;

use super::model::{API_SERVERS, IDLE_WATCHES, WATCHED};
use crate::client::connection::Watch;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::watchers::create_request;

/// The time after the last write within which all events must arrive.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Revisions, each with the time at which its write was due or its event arrived.
pub type Timeline = Vec<(i64, Instant)>;

pub struct Watches {
    receivers: JoinSet<Result<Infallible, Error>>,
    /// The resource and the arrivals of each watch.
    arrivals: Vec<(usize, Arc<Mutex<Timeline>>)>,
    _idle: Vec<Watch>,
}

impl Watches {
    /// Opens the watches for all changes after `revision`. Each busy watch has its own connection.
    pub async fn open(cluster: &Cluster, revision: i64) -> Result<Watches, Error> {
        let request = |prefix: &str| {
            let key = prefix.to_owned().into();
            let range_end = format!("{}0", prefix.trim_end_matches('/')).into();
            let request = pb::WatchCreateRequest { key, range_end, start_revision: revision + 1, ..Default::default() };
            create_request(pb::WatchCreateRequest { prev_kv: true, progress_notify: true, ..request })
        };
        let mut receivers = JoinSet::new();
        let mut arrivals = Vec::new();
        let mut idle = Vec::new();
        for member in (0..API_SERVERS).map(|server| server % cluster.size()) {
            for (index, resource) in WATCHED.iter().enumerate() {
                let watch = cluster.connect(member).await?.watch(&request(resource.prefix), 1).await?;
                let timeline = Arc::<Mutex<Timeline>>::default();
                receivers.spawn(receive(watch, resource.value_bytes, timeline.clone()));
                arrivals.push((index, timeline));
            }
            let connection = cluster.connect(member).await?;
            for index in 0..IDLE_WATCHES {
                idle.push(connection.watch(&request(&format!("/registry/other-{index}/")), 1).await?);
            }
        }
        Ok(Watches { receivers, arrivals, _idle: idle })
    }

    /// Waits for the events of all `writes`, and returns the latencies of those that were due at `begin` or later.
    pub async fn finish(mut self, mut writes: [Timeline; 3], begin: Instant) -> Result<Vec<u32>, Error> {
        writes.iter_mut().for_each(|writes| writes.sort_unstable());
        let start = Instant::now();
        let mut latencies = Vec::new();
        for (resource, arrivals) in &self.arrivals {
            let writes = &writes[*resource];
            let arrivals = || arrivals.lock().expect("not poisoned");
            while arrivals().len() < writes.len() && start.elapsed() < TIMEOUT {
                if let Some(ended) = self.receivers.try_join_next() {
                    ended??;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let delivered = delivery_micros(writes, &arrivals(), begin);
            latencies
                .extend(delivered.map_err(|problem| format!("a watch of {} {problem}", WATCHED[*resource].prefix))?);
        }
        Ok(latencies)
    }
}

async fn receive(mut watch: Watch, value_bytes: usize, arrivals: Arc<Mutex<Timeline>>) -> Result<Infallible, Error> {
    loop {
        let events = watch.next().await?.events;
        let now = Instant::now();
        let mut arrivals = arrivals.lock().expect("not poisoned");
        for event in events {
            let kv = event.kv.unwrap_or_default();
            // A deletion has the version 0 and no value. A creation has the version 1 and no previous value.
            let expected = [0, 1].map(|version| if kv.version == version { 0 } else { value_bytes });
            if [kv.value.len(), event.prev_kv.map_or(0, |previous: KeyValue| previous.value.len())] != expected {
                return Err(format!("the event of revision {} has a wrong value or previous value", kv.mod_revision))?;
            }
            arrivals.push((kv.mod_revision, now));
        }
    }
}

fn delivery_micros(writes: &Timeline, arrivals: &Timeline, begin: Instant) -> Result<Vec<u32>, String> {
    if let Some((write, arrival)) = writes.iter().zip(arrivals).find(|(write, arrival)| write.0 != arrival.0) {
        return Err(format!("received revision {} instead of {}", arrival.0, write.0));
    }
    if writes.len() != arrivals.len() {
        return Err(format!("received {} events instead of {}", arrivals.len(), writes.len()));
    }
    let measured = writes.iter().zip(arrivals).filter(|(write, _)| begin <= write.1);
    Ok(measured.map(|(write, arrival)| arrival.1.duration_since(write.1).as_micros() as u32).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_repeated_and_reordered_events_are_errors() {
        let start = Instant::now();
        let at = |revisions: &[i64], delay| {
            Vec::from_iter(revisions.iter().map(|&it| (it, start + Duration::from_micros(it as u64 + delay))))
        };
        let check = |arrivals| delivery_micros(&at(&[1, 3, 4], 0), &at(arrivals, 7), start + Duration::from_micros(2));
        assert_eq!(check(&[1, 3, 4]), Ok(vec![7, 7]));
        for wrong in [&[1, 3][..], &[1, 4], &[1, 4, 3], &[1, 3, 3, 4], &[1, 3, 4, 4]] {
            assert!(check(wrong).is_err(), "{wrong:?}");
        }
    }
}
