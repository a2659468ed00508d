//! The measurements that make up one server's run of one part.

use std::path::Path;
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;

use crate::client::connection::COMPACT;
use crate::client::gateway;
use crate::client::workload::{self, Load, Workload};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::{fill, max_put_latency, measure, measure_gateway, put_in_batches, put_round_robin, watchers};
use crate::modes::backup;
use crate::options::Options;
use crate::report::numbers::{counted, grouped};
use crate::report::results::{Better, Results, ValueTable};

/// The number of keys in the small store.
const KEYS: u64 = 10_000;
const CLIENT_COUNTS: [usize; 3] = [1, 64, 1_000];
const GATEWAY_CLIENT_COUNTS: [usize; 3] = [1, 64, 256];
/// The number of watchers, and of the streams that they share.
const PROXY_WATCHERS: (usize, usize) = (10_000, 16);
const RANGE_CLIENTS: usize = 8;
const KUBERNETES_CLIENTS: usize = 256;
/// The number of puts before memory is measured. It is fixed, so that a faster server does not store more revisions.
const MEMORY_PUTS: u64 = 20_000;
const MEMORY_CLIENTS: usize = 1_000;
/// The time without requests before idle memory is measured.
const IDLE_TIME: Duration = Duration::from_millis(500);

/// One server's run of one part.
pub struct Run<'a> {
    pub cluster: Cluster,
    pub options: &'a Options,
    /// The server's index in [`Options::servers`].
    pub server: usize,
    pub results: &'a mut Results,
}

impl<'a> Run<'a> {
    pub fn program(&self) -> &'a Path {
        self.options.servers()[self.server].program
    }

    pub async fn small_store(&mut self) -> Result<(), Error> {
        self.memory_gets_and_puts(&[Workload::List, Workload::Range]).await?;
        self.workload(Workload::Kubernetes, &[KUBERNETES_CLIENTS], KEYS).await?;
        self.workload(Workload::Streams, &[], KEYS).await?;
        self.workload(Workload::Watchers, &[], KEYS).await
    }

    /// Measures the reads before the puts, so that all servers read from stores with the same history.
    pub async fn memory_gets_and_puts(&mut self, ranges: &[Workload]) -> Result<(), Error> {
        let members = counted(self.cluster.size(), "member");
        tokio::time::sleep(IDLE_TIME).await;
        self.memory(ValueTable::Memory, &format!("Idle and empty, {members} (MiB)"), "VmRSS")?;
        put_round_robin(&self.cluster, MEMORY_PUTS, KEYS, MEMORY_CLIENTS).await?;
        let load = format!("{} puts from {}", grouped(MEMORY_PUTS), counted(MEMORY_CLIENTS, "client"));
        self.memory(ValueTable::Memory, &format!("Peak during {load}, {members} (MiB)"), "VmHWM")?;
        self.workload(Workload::Get, &CLIENT_COUNTS, KEYS).await?;
        for &range in ranges {
            self.workload(range, &[RANGE_CLIENTS], KEYS).await?;
        }
        self.workload(Workload::Put, &CLIENT_COUNTS, KEYS).await
    }

    pub async fn large_store(&mut self) -> Result<(), Error> {
        let options = self.options;
        let keys = self.options.large_keys;
        let label = |text| format!("{} keys: {text}", grouped(keys));
        put_in_batches(&self.cluster, keys, workload::put).await?;
        self.memory(ValueTable::LargeStore, &label("memory after writing the keys (MiB)"), "VmRSS")?;
        self.workload(Workload::Range, &[RANGE_CLIENTS], keys).await?;
        let restart = self.cluster.restart().await?;
        self.large_value(&label("time from restart to first read (s)"), restart.as_secs_f64());
        self.memory(ValueTable::LargeStore, &label("memory after the restart (MiB)"), "VmRSS")?;

        // etcdctl saves the snapshot file. It is installed with etcd, and has no credentials for a secured cluster.
        if options.etcd().is_some() && !options.tls && options.auth.is_none() {
            let directory = options.cluster_directory();
            let file = directory.join("backup.db");
            let save = backup::save(&self.cluster, &file, options).await?;
            self.large_value(&label("time to save a snapshot file (s)"), save.as_secs_f64());
            self.cluster.kill();
            let server = options.servers()[self.server];
            let (restore, _) = backup::restore(server, &file, &directory.join("restored"), options).await?;
            self.large_value(&label("time to restore that file (s)"), restore.as_secs_f64());
        }
        Ok(())
    }

    pub async fn compaction(&mut self) -> Result<(), Error> {
        let keys = self.options.large_keys;
        let label = |text: &str| format!("{} keys: {text}", grouped(keys));
        put_in_batches(&self.cluster, keys, workload::put).await?;
        let connection = self.cluster.connect(0).await?;
        let cpu_before = self.cluster.cpu_micros()?;
        let range_keys = keys.min(1_000_000);
        workload::range(&connection, 0, range_keys, 0).await?;
        let cpu_millis = (self.cluster.cpu_micros()? - cpu_before) / 1e3;
        self.large_value(&label(&format!("CPU time of a range of {} keys (ms)", grouped(range_keys))), cpu_millis);
        self.memory(ValueTable::LargeStore, &label("peak memory during that range (MiB)"), "VmHWM")?;
        self.workload(Workload::Put, &[1_000], keys).await?;

        let scattered_put = |number| workload::put(workload::scatter(number, keys));
        let revision = put_in_batches(&self.cluster, keys, scattered_put).await?;
        let sample =
            measure(&self.cluster, workload::Operation::Range, RANGE_CLIENTS, keys, self.options.duration()).await?;
        self.large_value(&label("CPU time of a range of 10,000 scattered values (µs)"), sample.cpu_micros);
        let latency = max_put_latency(&self.cluster, keys, async { Ok(()) }).await?;
        self.large_value(&label("highest put latency in one second (ms)"), latency.as_secs_f64() * 1e3);
        let compaction = connection.call(COMPACT, pb::CompactionRequest { revision, physical: true });
        let latency = max_put_latency(&self.cluster, keys, compaction).await?;
        self.large_value(&label("highest put latency during a compaction (ms)"), latency.as_secs_f64() * 1e3);
        Ok(())
    }

    pub async fn gateway(&mut self) -> Result<(), Error> {
        fill(&self.cluster, KEYS).await?;
        for operation in [gateway::Operation::Get, gateway::Operation::Put] {
            for clients in GATEWAY_CLIENT_COUNTS {
                let sample = measure_gateway(&self.cluster, operation, clients, KEYS, self.options.duration()).await?;
                let label = format!("{}, 1 member, {}", operation.label(), counted(clients, "client"));
                self.results.record_sample(self.server, &label, sample);
            }
        }
        Ok(())
    }

    /// Measures the CPU time of the proxy alone, and counts its watchers on the member near the end of the measurement.
    pub async fn proxy(&mut self) -> Result<(), Error> {
        let options = self.options;
        let proxy = self.cluster.start_proxy(self.program(), options).await?;
        let mut on_member = 0.0;
        let count = async {
            loop {
                tokio::time::sleep(IDLE_TIME).await;
                match gateway::metric(self.cluster.address(0), "etcd_debugging_mvcc_watcher_total").await {
                    Ok(count) => on_member = count,
                    Err(error) => return error,
                }
            }
        };
        let sample = tokio::select! {
            biased;
            error = count => return Err(error),
            sample = watchers::measure(&proxy, PROXY_WATCHERS, options.max_watch_lag, options.duration()) => sample?,
        };
        let label = format!("{} through the gRPC proxy", counted(PROXY_WATCHERS.0, "watcher"));
        self.results.record_sample(self.server, &label, sample);
        let peak = proxy.max_mebibytes("VmHWM")?;
        for (what, value) in [("peak memory of the proxy (MiB)", peak), ("watchers on the member", on_member)] {
            self.results.record_value(self.server, ValueTable::Memory, &format!("{label}: {what}"), value);
        }
        Ok(())
    }

    /// Measures a request workload once for each number of clients, or a watch workload once.
    pub async fn workload(&mut self, workload: Workload, client_counts: &[usize], keys: u64) -> Result<(), Error> {
        let members = counted(self.cluster.size(), "member");
        let duration = self.options.duration();
        match workload.load() {
            Load::Requests(operation) => {
                let store = if keys == KEYS { String::new() } else { format!(", store of {} keys", grouped(keys)) };
                for &clients in client_counts {
                    let sample = measure(&self.cluster, operation, clients, keys, duration).await?;
                    let label = format!("{}, {members}, {}{store}", operation.label(), counted(clients, "client"));
                    self.results.record_sample(self.server, &label, sample);
                }
            }
            Load::Events { watchers, streams } => {
                let max_lag = self.options.max_watch_lag;
                let sample = watchers::measure(&self.cluster, (watchers, streams), max_lag, duration).await?;
                let label = format!("{} on {}, {members}", counted(watchers, "watcher"), counted(streams, "stream"));
                self.results.record_sample(self.server, &label, sample);
            }
        }
        Ok(())
    }

    fn memory(&mut self, table: ValueTable, label: &str, field: &str) -> Result<(), Error> {
        self.results.record_value(self.server, table, label, self.cluster.max_mebibytes(field)?);
        Ok(())
    }

    pub fn compare(&mut self, label: &str, better: Better, value: f64) {
        self.results.record_comparison(self.server, label, better, value);
    }

    fn large_value(&mut self, label: &str, value: f64) {
        self.results.record_value(self.server, ValueTable::LargeStore, label, value);
    }
}
