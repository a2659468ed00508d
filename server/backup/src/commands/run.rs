//! `run`: the agent as a service.

use std::sync::Arc;
use std::time::Duration;

use evenkeel::env::real::clock::RealClock;
use evenkeel_archive::agent::{Agent, Settings};
use evenkeel_archive::format::TimelineId;
use evenkeel_archive::{Archive, Error, Result};
use evenkeel_cli::cli::connection::{Connection, Login};
use evenkeel_cli::cli::signals::Signals;
use evenkeel_client::ConnectOptions;
use evenkeel_client::raw::{Call, Channel};
use futures_util::FutureExt;
use futures_util::future::select_ok;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use super::metrics;
use crate::encryption::Keys;
use crate::{storage, time};

/// How long the agent may take to store the last changes after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const SEGMENT_BYTES: u32 = 4 << 20;

#[derive(clap::Args)]
pub struct Run {
    /// The archive: a directory, or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "URL")]
    to: String,
    /// Encrypt the archive to this public key of age. Repeat the flag for several keys.
    #[arg(long, value_name = "KEY")]
    encrypt_to: Vec<String>,
    /// How long a point stays restorable [default: what the archive was last given, or 3d]
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    retention: Option<Duration>,
    /// Let this timeline expire, although the cluster was not recovered from it. Repeat the flag for several timelines.
    #[arg(long, value_name = "ID", value_parser = timeline_id)]
    expire_timeline: Vec<TimelineId>,
    /// Let all such timelines expire. If the cluster later loses its data, this also deletes the only copy.
    #[arg(long)]
    expire_other_clusters: bool,
    /// How often the changes are stored.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "1s")]
    interval: Duration,
    /// How often a full snapshot is stored.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "1h")]
    snapshot_interval: Duration,
    /// Begin with a full snapshot, even if the archive has a recent one.
    #[arg(long)]
    snapshot_now: bool,
    /// How often the cluster's HashKV is recorded for `verify`.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "5m")]
    hash_interval: Duration,
    /// Serve /metrics at this address, such as 127.0.0.1:2383.
    #[arg(long, value_name = "HOST:PORT")]
    listen_metrics: Option<String>,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    login: Login,
}

fn timeline_id(text: &str) -> std::result::Result<TimelineId, &'static str> {
    TimelineId::parse(text).ok_or("write the ID as `list` shows it")
}

/// Without TLS flags: fails if no endpoint responds as it is written, but one does with TLS.
async fn check_schemes(endpoints: &[String], options: &ConnectOptions) -> Result<()> {
    let responds = async |url: String| {
        let call = Call::read("/etcdserverpb.Maintenance/Status").with_timeout(PROBE_TIMEOUT);
        match Channel::pinned(&url, options.clone()).unary::<()>(&call, &()).await {
            Ok(()) => Ok(url),
            Err(error) if Error::is_about_certificate(&error) => Ok(url),
            Err(_) => Err(()),
        }
    };
    let plain =
        endpoints.iter().map(|url| url.trim_start_matches("http://")).filter(|address| !address.contains("://"));
    let secure = Vec::from_iter(plain.map(|address| responds(format!("https://{address}")).boxed()));
    if secure.is_empty() || select_ok(endpoints.iter().map(|url| responds(url.clone()).boxed())).await.is_ok() {
        return Ok(());
    }
    match select_ok(secure).await {
        Ok((url, _)) => {
            Err(Error::Refused(format!("this member uses TLS; write {url} in --endpoints, and check --cacert")))
        }
        Err(()) => Ok(()),
    }
}

impl Run {
    pub async fn run(self, mut signals: Signals) -> Result<()> {
        if self.retention.is_some_and(|retention| retention < self.snapshot_interval) {
            return Err(Error::Refused(
                "--retention is shorter than --snapshot-interval; m means minutes, and d days".into(),
            ));
        }
        // The messages of libraries may have signed URLs.
        let log = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false).with_target(false);
        tracing_subscriber::registry()
            .with(log)
            .with(Targets::new().with_target("evenkeel", tracing::Level::INFO))
            .init();
        storage::location::check_archive(&self.to)?;
        let archive = Archive {
            storage: storage::open(&self.to)?,
            cipher: Arc::new(Keys::public(&self.encrypt_to)?),
            mutants: Default::default(),
        };
        super::check_endpoints(&self.connection)?;
        let tls = self.connection.tls().map_err(Error::Refused)?;
        if let Some(tls) = &tls {
            tls.check().map_err(|error| Error::Refused(format!("{error}; check --cacert, --cert and --key")))?;
            if self.connection.endpoints().iter().all(|url| url.starts_with("http://") || url.starts_with("unix://")) {
                return Err(Error::Refused(
                    "these --endpoints would not use the TLS flags; write https://, or remove the flags".into(),
                ));
            }
        }
        let settings = Settings {
            endpoints: self.connection.endpoints(),
            options: self.login.options(&self.connection).map_err(Error::Refused)?,
            interval: self.interval,
            snapshot_interval: self.snapshot_interval,
            snapshot_now: self.snapshot_now,
            hash_interval: self.hash_interval,
            retention: self.retention,
            expires_other_clusters: self.expire_other_clusters,
            expiring: self.expire_timeline,
            segment_bytes: SEGMENT_BYTES,
            id: getrandom::u32().map_err(|error| Error::Refused(error.to_string()))?,
        };
        if tls.is_none() {
            check_schemes(&settings.endpoints, &settings.options).await?;
        }
        let agent = Arc::new(Agent::new(archive, settings, Arc::new(RealClock::new())));
        if let Some(address) = &self.listen_metrics {
            metrics::listen(address, agent.clone()).await?;
        }
        let mut running = agent.run();
        tokio::select! {
            biased;
            ended = &mut running => return ended,
            _ = signals.next() => agent.stop(),
        }
        tracing::info!("storing the last changes, and stopping");
        let ended = tokio::time::timeout(STOP_TIMEOUT, running).await;
        ended.unwrap_or_else(|_| Err(Error::Unavailable("stopped without the last changes".into())))
    }
}
