//! Runs a member: builds the real environment from the flags, starts the server, monitors it and shuts it down.
//!
//! The exit code is 0 after `--help` and `--version` and for a member that was removed from the cluster, 2 for a usage
//! error, and 1 for any other failure to start or to keep running. After SIGINT or SIGTERM, the process shuts down
//! gracefully and then terminates with the same signal, as supervisors expect. The exception is PID 1 in a container,
//! which cannot do that and exits with 0.
#![allow(clippy::disallowed_methods, reason = "the seed of a real process comes from the system")]

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use crate::cli::signals::{Signals, name_of};
use crate::flags::{self, Command, LogSettings, Settings};
use evenkeel_server::config::Config;
use evenkeel_server::data_dir::import::Pending;
use evenkeel_server::env::Env;
use evenkeel_server::env::real::clock::RealClock;
use evenkeel_server::env::real::emfile_retry_disk::EmfileRetryDisk;
use evenkeel_server::env::real::files;
use evenkeel_server::env::real::secrets::RealSecrets;
use evenkeel_server::env::task_probe::TaskProbe;
use evenkeel_server::error::ServeError;
use evenkeel_server::etcd_data::export;
use evenkeel_server::integrity::contradiction::LEADER_LACKS_ENTRIES;
use evenkeel_server::member::incarnation::SUPERSEDED;
use evenkeel_server::ports::peers::RealNetwork;
use evenkeel_server::release::EVENKEEL;
use evenkeel_server::{Server, cluster};
use evenkeel_storage::checkpoint::stored_identity;
use evenkeel_storage::real::{LogDirError, RealDisk};
use tokio::signal::unix::SignalKind;

use crate::discovery;
use crate::import_staging;
use crate::logging;
use crate::process::{Build, allocator, machine, memory_limit, read_file, runtime};
use watchdog::Watchdog;

#[cfg(feature = "mutants")]
mod failpoints;
mod limits_file;
mod stuck_detector;
mod watchdog;

/// How long shutdown may take beyond the drain timeout before the process exits anyway. Acknowledged writes are already
/// on disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason for an exit that is not a fatal error.
enum End {
    /// The process received this signal.
    Signaled(SignalKind),
    /// The member was removed from the cluster.
    Removed,
    /// The data directory cannot be used for this reason, but it may hold intact data.
    DirectoryRejected(String),
}

/// Parses the flags and runs the member until it stops.
pub fn main(build: Build) -> ExitCode {
    let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let arguments: Vec<String> = std::env::args_os().skip(1).map(lossy).collect();
    let environment: Vec<_> = std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value))).collect();
    match flags::parse(&arguments, &environment, read_file) {
        Ok(Command::Print(text)) => print(&text),
        Ok(Command::Version(release)) => print(&flags::version(release, build.commit)),
        Ok(Command::Serve(mut settings)) => {
            memory_limit().into_iter().for_each(|limit| settings.fit_into_memory(limit));
            machine::memory_bytes()
                .or(settings.memory_limit)
                .into_iter()
                .for_each(|bytes| settings.fit_read_cache(bytes));
            let end = run(&settings, build);
            match &end {
                // Bitnami's scripts delete the data directory when they see a line of the level `fatal`.
                Ok(End::DirectoryRejected(reason)) => logging::last(&settings.log, "error", reason),
                Err(reason) if may_hold_only_copy(reason) => logging::last(&settings.log, "error", reason),
                Err(reason) => logging::fatal(&settings.log, reason),
                Ok(_) => {}
            }
            logging::finish();
            match end {
                Ok(End::Signaled(signal)) => die_by(signal),
                Ok(End::Removed) => ExitCode::SUCCESS,
                Ok(End::DirectoryRejected(_)) | Err(_) => ExitCode::FAILURE,
            }
        }
        Err(refusal) => {
            if refusal.exit == 2 {
                logging::print(&refusal.message);
            } else {
                logging::fatal(&LogSettings::default(), &refusal.message);
            }
            ExitCode::from(refusal.exit)
        }
    }
}

/// Whether a member has stopped, now or in an earlier process, to keep writes that its cluster lacks.
fn may_hold_only_copy(reason: &str) -> bool {
    [SUPERSEDED, LEADER_LACKS_ENTRIES].into_iter().any(|stop| reason.ends_with(stop))
}

fn print(text: &str) -> ExitCode {
    // A closed pipe is not an error: the reader has all that it wants.
    let _ = std::io::stdout().write_all(text.as_bytes());
    ExitCode::SUCCESS
}

fn run(settings: &Settings, build: Build) -> Result<End, String> {
    logging::start(&settings.log).map_err(|error| error.to_string())?;
    let called = std::env::args_os().next().unwrap_or_default().to_string_lossy().into_owned();
    tracing::info!(args = ?[&[called], &settings.arguments[..]].concat(), "Running: ");
    for (variable_name, variable_value) in &settings.used_environment {
        tracing::info!(variable_name, variable_value, "recognized and used environment variable");
    }
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    if !build.is_optimized {
        tracing::warn!(
            "this build is not optimized and is many times slower than the release build; for benchmarks and \
             production, use `cargo build --release -p evenkeel`"
        );
    }
    files::raise_limit();
    machine::disable_huge_pages();
    allocator::configure_purging();
    if settings.memory_mlock {
        machine::lock_memory();
    }
    files::of_this_process().allow_clients(settings.config.capacity.client_connections);
    let (cores, threads) = runtime::cores_and_threads();
    let memory_limit = settings.memory_limit;
    let max_bytes_in_flight = settings.config.capacity.bytes_in_flight;
    tracing::info!(
        cores,
        worker_threads = threads,
        memory_limit,
        max_bytes_in_flight,
        read_cache_bytes = settings.config.read_cache_bytes,
        "sized for the available resources"
    );
    let runtime = runtime::build()?;
    runtime.spawn(allocator::adapt_purge_delay());
    let end = runtime.block_on(serve(settings)).or_else(unless_removed);
    // Do not wait for threads, because one may be stuck in a system call on a failing disk.
    runtime.shutdown_background();
    end
}

/// Treats removal from the cluster as a clean exit, both at run time and at startup: there is no point in restarting a
/// removed member.
fn unless_removed(reason: String) -> Result<End, String> {
    if reason != cluster::REMOVED {
        return Err(reason);
    }
    tracing::warn!(error = reason, "server error");
    tracing::warn!(
        "data-dir used by this member must be removed from use; keep it if the cluster was recovered by force"
    );
    Ok(End::Removed)
}

/// Serves until a signal arrives or the member stops.
async fn serve(settings: &Settings) -> Result<End, String> {
    let mut config = settings.config.clone();
    config.client_limits = settings.client_limits_file.as_deref().map(limits_file::follow).transpose()?;
    config.audit = settings.audit.as_ref().map(|audit| logging::audit::start(audit, &settings.log)).transpose()?;
    machine::advertise_default_host(&mut config, &settings.initial_members);
    let mut signals = Signals::new().map_err(|error| format!("cannot listen for signals: {error}"))?;
    let etcd = match Pending::find(import_staging::start(settings)) {
        Ok(etcd) => etcd,
        Err(reason) => return Ok(End::DirectoryRejected(reason)),
    };
    let secrets = Arc::new(RealSecrets::open(&config.auth)?);
    let network = Arc::new(RealNetwork::bind(&config).map_err(|error| error.to_string())?);
    let mut listeners = None;
    if let Some(etcd) = etcd {
        // Clients that reconnect during the import wait, instead of being refused and backing off.
        listeners = Some(evenkeel_server::ports::bind_now(&config).map_err(|error| error.to_string())?);
        tokio::select! {
            biased;
            signal = signals.next() => return Ok(End::Signaled(signal)),
            imported = import_staging::run(etcd, settings) => if let Err(reason) = imported {
                return Ok(End::DirectoryRejected(reason));
            }
        }
        config.campaign_at_start = true;
    }
    if let Err(reason) = import_staging::start(settings).check() {
        return Ok(End::DirectoryRejected(reason));
    }
    let directory = member_directory(&config.data_dir);
    config.release = import_staging::release(settings);
    let disk = Arc::new(open_disk(&directory, settings)?);
    let env = Env {
        disk: Arc::new(EmfileRetryDisk::new(disk.clone())),
        network: network.clone(),
        clock: Arc::new(RealClock::new()),
        seed: getrandom::u64()
            .map_err(|error| format!("cannot get random numbers from the operating system: {error}"))?,
        secrets,
        observer: observer(),
    };
    let starting = async {
        discovery::complete(&mut config, &settings.initial_members, &env).await?;
        announce(&config, settings);
        Ok::<_, String>(match listeners {
            Some(listeners) => evenkeel_server::serve_on(listeners, config, env).await,
            None => evenkeel_server::serve(config, env).await,
        })
    };
    let start = TaskProbe::steady("start");
    let watchdog = Watchdog::watch(start.clone(), disk.clone(), timeouts());
    let watchdog = watchdog.map_err(|error| format!("cannot start a thread: {error}"))?;
    let server = tokio::select! {
        biased;
        // Discovery and joining can take minutes. Exiting is safe, because the data on disk is always consistent.
        signal = signals.next() => {
            tracing::info!(signal = name_of(signal), "received signal before the member had started");
            return Ok(End::Signaled(signal));
        }
        server = start.follow(starting) => server?,
    };
    let server = match server {
        Err(ServeError::Refused(reason))
            if reason != cluster::REMOVED && stored_identity(&*disk).await.is_ok_and(|stored| stored.is_some()) =>
        {
            return Ok(End::DirectoryRejected(reason));
        }
        server => server.map_err(|error| error.to_string())?,
    };
    watchdog.runs(&server);
    network.show(server.inspector().clone());
    let end = tokio::select! {
        biased;
        end = wait_for_exit(&server, &mut signals, &watchdog) => end.or_else(unless_removed)?,
        never = export::keep_recording_applied(&*disk, server.inspector().shared()) => never,
    };
    if let End::Signaled(signal) = &end {
        tracing::info!(signal = name_of(*signal), "received signal; shutting down");
    }
    let timeout = server.drain_timeout() + STOP_TIMEOUT;
    watchdog.stops(timeout + logging::EXIT_FLUSH_TIMEOUT);
    let stopping = async {
        let inspector = server.inspector().clone();
        server.stop().await;
        network.stop();
        // Only an export to etcd reads this, and it works without in most cases.
        let _ = export::record_applied(&*disk, inspector.shared().view().applied()).await;
    };
    tokio::select! {
        biased;
        () = stopping => tracing::info!("closed etcd server"),
        _ = signals.next() => tracing::warn!("received another signal; abandoning the graceful shutdown"),
        () = tokio::time::sleep(timeout) => tracing::warn!("graceful shutdown timed out; exiting anyway"),
    }
    Ok(end)
}

fn open_disk(directory: &Path, settings: &Settings) -> Result<RealDisk, String> {
    let mut disk = RealDisk::open(directory, settings.unsafe_no_fsync).map_err(|error| error.to_string())?;
    match disk.place_wal(&import_staging::start(settings).placement()) {
        // An earlier release ignored this key, and members created with that release must still start.
        Err(error @ LogDirError::AddedLater { .. }) if settings.is_from_file => {
            tracing::warn!("wal-dir in the configuration file has no effect: {error}");
        }
        placed => placed.map_err(|error| error.to_string())?,
    }
    Ok(disk)
}

/// Logs etcd's startup line with its fields, followed by the full configuration.
fn announce(config: &Config, settings: &Settings) {
    tracing::info!(
        version = EVENKEEL,
        etcd_version = config.release.server(),
        pid = std::process::id(),
        name = config.name,
        data_dir = config.data_dir,
        wal_dir = settings.wal_dir.as_deref().unwrap_or_default(),
        force_new_cluster = config.force_new_cluster,
        heartbeat_interval = ?config.heartbeat_interval,
        election_timeout = ?config.election_timeout,
        snapshot_count = config.snapshot_count,
        initial_advertise_peer_urls = ?config.initial_advertise_peer_urls,
        listen_peer_urls = ?config.listen_peer_urls,
        advertise_client_urls = ?config.advertise_client_urls,
        listen_client_urls = ?config.listen_client_urls,
        listen_metrics_urls = ?config.listen_metrics_urls,
        initial_cluster = discovery::written(&config.initial_cluster),
        initial_cluster_state = format!("{:?}", config.initial_cluster_state).to_lowercase(),
        initial_cluster_token = config.initial_cluster_token,
        quota_backend_bytes = config.quota_backend_bytes,
        max_request_bytes = config.max_request_bytes,
        pre_vote = config.pre_vote,
        corrupt_check_time_interval = ?config.checks.every.unwrap_or_default(),
        config = ?config,
        "starting an etcd server"
    );
}

async fn wait_for_exit(server: &Server, signals: &mut Signals, watchdog: &Watchdog) -> Result<End, String> {
    let mut is_ready = false;
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => return Ok(End::Signaled(signal)),
            ended = server.wait() => {
                return Err(match ended {
                    Ok(()) => "the member stopped unexpectedly".into(),
                    Err(reason) => reason,
                });
            }
            () = server.ready(), if !is_ready => {
                is_ready = true;
                watchdog.serves(server);
            }
        }
    }
}

#[cfg(feature = "mutants")]
use failpoints::{observer, timeouts};

#[cfg(not(feature = "mutants"))]
fn observer() -> Arc<dyn evenkeel_server::env::Observer> {
    Arc::new(evenkeel_server::env::NoopObserver)
}

#[cfg(not(feature = "mutants"))]
fn timeouts() -> stuck_detector::WatchdogTimeouts {
    stuck_detector::WATCHDOG_TIMEOUTS
}

/// Returns the directory for the member's files, and warns if other users can access it.
// This is only a startup check. The member itself accesses its files through the `Disk` trait.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
fn member_directory(data_dir: &str) -> PathBuf {
    let member = Path::new(data_dir).join("member");
    // All files are inside this directory. This is only a warning, because Kubernetes makes volumes group-accessible.
    if let Ok(found) = member.metadata()
        && (found.mode() & 0o077 != 0 || found.uid() != rustix::process::geteuid().as_raw())
    {
        let path = member.display();
        let mode = format!("{:o}", found.mode() & 0o777);
        tracing::warn!(%path, mode, owner = found.uid(), "check file permission: other users may be able to access \
            the data; chown the directory to this user and chmod it to 700");
    }
    member
}

fn die_by(signal: SignalKind) -> ExitCode {
    if std::process::id() != 1
        && let Err(error) = signal_hook::low_level::emulate_default_handler(signal.as_raw_value())
    {
        tracing::warn!(%error, "cannot terminate the process with the signal that it received");
        logging::finish();
    }
    ExitCode::SUCCESS
}
