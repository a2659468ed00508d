//! The standard table of `docs/figures.md`: CPU time per request, memory, restart time and compaction latency, each
//! with its target.
//!
//! In every round, each program runs each part on a new data directory. The program that goes first changes from round
//! to round.

use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;

use super::cluster::Cluster;
use super::connection::{COMPACT, TXN};
use super::measure::{fill, measure, put_in_turn, worst_put};
use super::results::{Figures, Goal, around_table};
use super::workload::{self, Operation};
use super::{Failure, Options, watchers};

/// The number of keys in the small store.
const KEYS: u64 = 10_000;
const CLIENTS: usize = 1_000;
/// The number of clients that send range requests.
const LISTERS: usize = 8;

#[derive(Clone, Copy)]
pub enum Part {
    Small,
    Three,
    Large,
}

pub const PARTS: [(&str, Part); 3] = [("small", Part::Small), ("three", Part::Three), ("large", Part::Large)];

pub async fn bench(options: &Options) -> Result<(), Failure> {
    // Check the page's markers now, instead of failing after the whole benchmark has run.
    options.write.as_deref().map(around_table).transpose()?;
    let (mut figures, data) = (Figures::new(&options.names), options.data.join("data"));
    for round in 0..options.rounds {
        for &(name, part) in &options.table {
            for turn in 0..options.programs.len() {
                figures.program = (round + turn) % options.programs.len();
                eprintln!("round {} of {}, {name}: {}", round + 1, options.rounds, options.names[figures.program]);
                let _ = std::fs::remove_dir_all(&data);
                let members = if matches!(part, Part::Three) { 3 } else { 1 };
                let cluster = Cluster::start(&options.programs[figures.program], &data, members, options).await?;
                let mut play = Play { cluster, options, figures: &mut figures };
                match part {
                    Part::Small => play.small().await?,
                    Part::Three => play.three().await?,
                    Part::Large => play.large().await?,
                }
            }
        }
    }
    std::fs::remove_dir_all(data)?;
    print!("{}", figures.table());
    if let Some(page) = &options.write {
        let [before, after] = around_table(page)?;
        std::fs::write(page, format!("{before}\n{}\n{after}", figures.table()))?;
    }
    Ok(())
}

/// One program's run of one part.
struct Play<'a> {
    cluster: Cluster,
    options: &'a Options,
    figures: &'a mut Figures,
}

impl Play<'_> {
    async fn small(&mut self) -> Result<(), Failure> {
        put_in_turn(&self.cluster, 80_000, KEYS, CLIENTS).await?;
        self.memory("MiB after 80,000 puts", Goal::AtMost(60.0))?;
        self.cpu("µs a put", Goal::Times(5.0), Operation::Put, CLIENTS, KEYS).await?;
        self.cpu("µs a get", Goal::Times(6.0), Operation::Get, CLIENTS, KEYS).await?;
        self.cpu("µs a page of 500 out of 5,000", Goal::AtMost(400.0), Operation::Page, LISTERS, KEYS).await?;
        self.cpu("µs a range of 10,000", Goal::AtMost(5_000.0), Operation::Range, LISTERS, KEYS).await?;
        self.cpu("µs a call of Kubernetes' mix", Goal::AtMost(40.0), Operation::Kubernetes, 256, KEYS).await?;
        for (who, times, watching) in [
            ("1,000 streams of one watcher", 6.0, (1_000, 1_000)),
            ("10,000 watchers on 16 streams", 5.0, (10_000, 16)),
        ] {
            let sample = watchers::measure(&self.cluster, watching, self.options.ahead, self.duration()).await?;
            self.figures.note(&format!("µs an event, {who}"), Goal::Times(times), sample.cpu_micros);
            self.figures.note(&format!("events in a response, {who}"), Goal::None, sample.per_response);
        }
        Ok(())
    }

    async fn three(&mut self) -> Result<(), Failure> {
        fill(&self.cluster, KEYS).await?;
        self.cpu("Three members: µs a put", Goal::Times(5.0), Operation::Put, CLIENTS, KEYS).await?;
        self.cpu("Three members: µs a get", Goal::None, Operation::Get, CLIENTS, KEYS).await
    }

    async fn large(&mut self) -> Result<(), Failure> {
        let keys = self.options.large;
        // Goals for time and memory grow with the store.
        let millions = keys as f64 / 1e6;
        let (label, each) =
            (|what: &str| format!("{millions} M keys: {what}"), |goal: f64| Goal::AtMost(goal * millions));
        fill(&self.cluster, keys).await?;
        self.memory(&label("MiB when filled"), each(180.0))?;
        self.cpu(&label("µs a range of 10,000"), Goal::AtMost(5_000.0), Operation::Range, LISTERS, keys).await?;
        let (link, before) = (self.cluster.link(0).await?, self.cluster.cpu_micros()?);
        workload::list(&link, 0, keys.min(1_000_000), 0).await?;
        self.figures.note(&label("ms a list of a million"), Goal::None, (self.cluster.cpu_micros()? - before) / 1e3);
        self.memory(&label("MiB after lists"), each(250.0))?;
        self.figures.note(&label("MiB at the peak until then"), Goal::None, self.cluster.mebibytes("VmHWM")? as f64);
        let restart = self.cluster.restart().await?;
        self.figures.note(&label("s from restart to first read"), each(0.5), restart.as_secs_f64());
        self.cpu(&label("µs a put"), Goal::Times(5.0), Operation::Put, CLIENTS, keys).await?;

        let revision = self.overwrite(keys).await?;
        self.cpu(&label("µs a range of 10,000 scattered values"), Goal::None, Operation::Range, LISTERS, keys).await?;
        let link = self.cluster.link(0).await?;
        let usual = worst_put(&self.cluster, keys, async { Ok(()) }).await?;
        self.figures.note(&label("ms the worst put of a second"), Goal::None, usual.as_secs_f64() * 1e3);
        let compaction = link.call(COMPACT, pb::CompactionRequest { revision, physical: true });
        let stall = worst_put(&self.cluster, keys, compaction).await?;
        self.figures.note(&label("ms the worst put in a compaction"), Goal::AtMost(50.0), stall.as_secs_f64() * 1e3);
        Ok(())
    }

    /// Overwrites every key in an order that scatters adjacent keys. Returns the resulting revision.
    async fn overwrite(&self, keys: u64) -> Result<i64, Failure> {
        const PRIME: u64 = 2_654_435_761;
        const TOGETHER: u64 = 100;
        const WRITERS: u64 = 8;
        let link = &self.cluster.link(0).await?;
        let write = async |writer: u64| {
            let mut revision = 0;
            for first in (writer * TOGETHER..keys).step_by((WRITERS * TOGETHER) as usize) {
                let puts = (first..keys.min(first + TOGETHER)).map(|at| workload::put(at * PRIME % keys));
                let success = puts.map(|put| workload::op(pb::request_op::Request::RequestPut(put))).collect();
                let answer: pb::TxnResponse = link.call(TXN, pb::TxnRequest { success, ..Default::default() }).await?;
                revision = answer.header.unwrap_or_default().revision;
            }
            Ok::<_, Failure>(revision)
        };
        Ok(futures_util::future::try_join_all((0..WRITERS).map(write)).await?.into_iter().max().unwrap_or(0))
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.options.seconds)
    }

    async fn cpu(
        &mut self,
        label: &str,
        goal: Goal,
        call: Operation,
        clients: usize,
        keys: u64,
    ) -> Result<(), Failure> {
        let sample = measure(&self.cluster, call, clients, keys, self.duration()).await?;
        self.figures.note(label, goal, sample.cpu_micros);
        Ok(())
    }

    fn memory(&mut self, label: &str, goal: Goal) -> Result<(), Failure> {
        self.figures.note(label, goal, self.cluster.mebibytes("VmRSS")? as f64);
        Ok(())
    }
}
