//! A load generator for a running cluster. Its clients issue puts and gets, and report what they observed.
//!
//! The report shows how a fault, such as a stalled disk or an unread log output, affects clients: failed requests by
//! reason, the highest latencies, and the number of leaders. With `--worst` or `--leaders` the run becomes a check. It
//! exits with code 1 if a request failed, a request took longer than `--worst`, or more than `--leaders` leaders were
//! seen. Run it with `scripts/cluster load`.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "measures real processes in real time")]

#[cfg(madsim)]
fn main() {}

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    real::main()
}

#[cfg(not(madsim))]
mod real {
    use std::collections::{BTreeMap, BTreeSet};
    use std::process::ExitCode;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::time::{Duration, Instant};

    use evenkeel_proto::etcdserverpb::kv_client::KvClient;
    use evenkeel_proto::etcdserverpb::maintenance_client::MaintenanceClient;
    use evenkeel_proto::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
    use tokio::task::JoinSet;
    use tonic::transport::{Channel, Endpoint};

    const USAGE: &str = "\
usage: clients --endpoints URL,URL (--calls N | --seconds N)
               [--clients 64] [--connections 16] [--keys 10000] [--value-bytes 256] [--reads 0..100] [--rate CALLS/S]
               [--worst MILLISECONDS] [--leaders N]";
    /// The interval between polls for the current leader.
    const LOOK_INTERVAL: Duration = Duration::from_millis(100);
    /// The request timeout, which is a typical client setting.
    const TIMEOUT: Duration = Duration::from_secs(10);

    type Failure = Box<dyn std::error::Error + Send + Sync>;

    struct Options {
        endpoints: Vec<String>,
        calls: Option<u64>,
        duration: Option<Duration>,
        clients: usize,
        connections: usize,
        keys: u64,
        value_bytes: usize,
        reads_percent: u64,
        rate: Option<f64>,
        worst: Option<Duration>,
        leaders: Option<usize>,
    }

    impl Options {
        fn parse() -> Result<Options, Failure> {
            let mut options = Options {
                endpoints: Vec::new(),
                calls: None,
                duration: None,
                clients: 64,
                connections: 16,
                keys: 10_000,
                value_bytes: 256,
                reads_percent: 0,
                rate: None,
                worst: None,
                leaders: None,
            };
            let mut arguments = std::env::args().skip(1);
            while let Some(name) = arguments.next() {
                let value = arguments.next().ok_or_else(|| format!("{name} takes a value"))?;
                match name.as_str() {
                    "--endpoints" => options.endpoints = value.split(',').map(url).collect(),
                    "--calls" => options.calls = Some(value.parse()?),
                    "--seconds" => options.duration = Some(Duration::from_secs_f64(value.parse()?)),
                    "--clients" => options.clients = value.parse()?,
                    "--connections" => options.connections = value.parse()?,
                    "--keys" => options.keys = value.parse()?,
                    "--value-bytes" => options.value_bytes = value.parse()?,
                    "--reads" => options.reads_percent = value.parse()?,
                    "--rate" => options.rate = Some(value.parse()?),
                    "--worst" => options.worst = Some(Duration::from_millis(value.parse()?)),
                    "--leaders" => options.leaders = Some(value.parse()?),
                    _ => return Err(format!("unknown option {name}").into()),
                }
            }
            if options.endpoints.is_empty() || options.keys == 0 || options.clients == 0 || options.connections == 0 {
                return Err(
                    "--endpoints is required, and --keys, --clients and --connections must be at least 1".into()
                );
            }
            if options.calls.is_none() && options.duration.is_none() {
                return Err("set the length of the run with --calls or --seconds".into());
            }
            Ok(options)
        }
    }

    fn url(endpoint: &str) -> String {
        if endpoint.contains("://") { endpoint.to_owned() } else { format!("http://{endpoint}") }
    }

    /// The latencies and failures of one client's requests.
    #[derive(Default)]
    struct ClientStats {
        micros: Vec<u32>,
        failed: BTreeMap<String, u64>,
    }

    /// The state shared by all clients.
    struct Task {
        options: Options,
        begun: Instant,
        taken: AtomicU64,
    }

    impl Task {
        /// Returns when the next request is due, or `None` if the run is finished.
        fn next(&self) -> Option<Instant> {
            let number = self.taken.fetch_add(1, Ordering::Relaxed);
            let over = self.options.duration.is_some_and(|duration| self.begun + duration <= Instant::now());
            if over || self.options.calls.is_some_and(|calls| calls <= number) {
                return None;
            }
            Some(
                self.options.rate.map_or(self.begun, |rate| self.begun + Duration::from_secs_f64(number as f64 / rate)),
            )
        }
    }

    async fn client(task: Arc<Task>, mut kv: KvClient<Channel>, mut random: u64) -> ClientStats {
        let (options, mut lived) = (&task.options, ClientStats::default());
        let value = bytes::Bytes::from(vec![b'v'; options.value_bytes]);
        while let Some(due) = task.next() {
            tokio::time::sleep_until(due.into()).await;
            // A linear congruential generator (Knuth) is random enough to choose a key.
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let (key, dice) = (format!("{:08}", (random >> 33) % options.keys).into(), (random >> 20) % 100);
            let asked = Instant::now();
            let outcome = if dice < options.reads_percent {
                kv.range(RangeRequest { key, ..RangeRequest::default() }).await.map(|_| ())
            } else {
                kv.put(PutRequest { key, value: value.clone(), ..PutRequest::default() }).await.map(|_| ())
            };
            lived.micros.push(u32::try_from(asked.elapsed().as_micros()).unwrap_or(u32::MAX));
            if let Err(status) = outcome {
                *lived.failed.entry(format!("{:?}: {}", status.code(), status.message())).or_default() += 1;
            }
        }
        lived
    }

    /// Polls the endpoints until `over` is set, and returns the (term, leader) pairs that were seen.
    async fn look(endpoints: Vec<String>, over: Arc<AtomicBool>) -> BTreeSet<(u64, u64)> {
        let mut leaders = BTreeSet::new();
        while !over.load(Ordering::Relaxed) {
            for endpoint in &endpoints {
                let Ok(endpoint) = Endpoint::from_shared(endpoint.clone()) else { continue };
                let Ok(channel) = endpoint.timeout(LOOK_INTERVAL).connect().await else { continue };
                if let Ok(status) = MaintenanceClient::new(channel).status(StatusRequest {}).await {
                    let status = status.into_inner();
                    leaders.extend((status.leader != 0).then_some((status.raft_term, status.leader)));
                }
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        leaders
    }

    async fn run(options: Options) -> Result<bool, Failure> {
        let mut connections = Vec::new();
        for endpoint in options.endpoints.iter().cycle().take(options.connections.max(options.endpoints.len())) {
            let endpoint = Endpoint::from_shared(endpoint.clone())?.timeout(TIMEOUT);
            connections.push(KvClient::new(endpoint.connect().await?));
        }
        let over = Arc::new(AtomicBool::new(false));
        let looking = tokio::spawn(look(options.endpoints.clone(), Arc::clone(&over)));
        let task = Arc::new(Task { options, begun: Instant::now(), taken: AtomicU64::new(0) });
        let mut clients = JoinSet::new();
        for index in 0..task.options.clients {
            let kv = connections[index % connections.len()].clone();
            clients.spawn(client(Arc::clone(&task), kv, index as u64));
        }
        let mut all = ClientStats::default();
        while let Some(lived) = clients.join_next().await {
            let lived = lived?;
            all.micros.extend(lived.micros);
            lived.failed.into_iter().for_each(|(why, times)| *all.failed.entry(why).or_default() += times);
        }
        let seconds = task.begun.elapsed().as_secs_f64();
        over.store(true, Ordering::Relaxed);
        Ok(report(&task.options, all, seconds, &looking.await?))
    }

    /// Prints the results, and returns whether they are within the requested limits.
    fn report(options: &Options, mut lived: ClientStats, seconds: f64, leaders: &BTreeSet<(u64, u64)>) -> bool {
        lived.micros.sort_unstable();
        let count = lived.micros.len();
        let millis = |share: f64| {
            let at = (count.saturating_sub(1) as f64 * share) as usize;
            lived.micros.get(at).map_or(0.0, |micros| f64::from(*micros) / 1e3)
        };
        let failed: u64 = lived.failed.values().sum();
        println!(
            "{count} calls in {seconds:.1} s, {failed} failed; p50 {:.1} ms, p99 {:.1} ms, slowest {:.1} ms; leaders seen: {}",
            millis(0.5),
            millis(0.99),
            millis(1.0),
            leaders.len()
        );
        lived.failed.iter().for_each(|(why, times)| println!("  {times} times {why}"));
        let slow = options.worst.is_some_and(|worst| worst.as_secs_f64() * 1e3 < millis(1.0));
        let replaced = options.leaders.is_some_and(|most| most < leaders.len());
        let asked = options.worst.is_some() || options.leaders.is_some();
        0 < count && !(asked && (0 < failed || slow || replaced))
    }

    pub fn main() -> ExitCode {
        let options = match Options::parse() {
            Ok(options) => options,
            Err(error) => {
                eprintln!("{error}\n{USAGE}");
                return ExitCode::from(2);
            }
        };
        let runtime = tokio::runtime::Runtime::new().expect("a runtime can be built");
        match runtime.block_on(run(options)) {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("clients: {error}");
                ExitCode::FAILURE
            }
        }
    }
}
