//! The Evenkeel server: the I/O, timers, storage and metrics around the deterministic core crates.
//!
//! [`serve`] is the only entry point, for both `main` and the simulator. It takes a configuration and an environment
//! ([`env::Env`]) and accesses the outside world only through them. It creates the components of a member, connects
//! them and starts their tasks. No other file knows all components.
//!
//! Programs use this code through the crate `evenkeel`, which re-exports it. The hidden modules are `pub` only for the
//! command line, the simulator and the tests. `ARCHITECTURE.md` describes the layers that the modules form.

#[doc(hidden)]
pub mod boot;
#[doc(hidden)]
pub mod cluster;
pub mod config;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod data_dir;
#[doc(hidden)]
pub mod disk;
pub mod env;
pub mod error;
#[doc(hidden)]
pub mod etcd_data;
#[doc(hidden)]
pub mod integrity;
#[doc(hidden)]
pub mod leader;
#[doc(hidden)]
pub mod member;
pub mod metrics;
#[doc(hidden)]
pub mod offline;
mod old_paths;
#[doc(hidden)]
pub mod peers;
#[doc(hidden)]
pub mod pipeline;
pub mod ports;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod restore;
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod transport;
#[doc(hidden)]
pub mod util;
#[doc(hidden)]
pub mod watch;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_storage::ValueError;
use futures_core::future::BoxFuture;

use crate::boot::Booted;
use crate::cluster::change::Membership;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::cluster::version::Versions;
use crate::config::Config;
use crate::config::checks::Checks;
use crate::consensus::Consensus;
use crate::disk::stored::Checkpoints;
use crate::env::task_probe::TaskProbe;
use crate::env::{Env, Event};
use crate::integrity::Integrity;
use crate::leader::LeaderTasks;
use crate::leader::lease::Leases;
use crate::leader::transfer::LeaderTransfer;
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;
use crate::pipeline::{Owned, Pipeline};
use crate::ports::Listeners;
use crate::service::Services;
use crate::state::shared::Shared;
use crate::watch::hub::Hub;

pub use error::ServeError;
pub use evenkeel_types::release;
pub use old_paths::*;
#[doc(inline)]
pub use service::inspect::{Inspect, Inspector};

/// How long clients have to read their remaining responses after a member has stopped.
const CLIENT_READ_GRACE: Duration = Duration::from_secs(1);

/// A running member.
pub struct Server {
    context: Arc<Context>,
    transfer: Arc<LeaderTransfer>,
    services: Services,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    task_probes: [Arc<TaskProbe>; 3],
}

/// Starts a member. It recovers from its disk, connects to its peers and listens for clients, and it serves them as
/// soon as it has published its attributes to the cluster.
pub async fn serve(config: Config, env: Env) -> Result<Server, ServeError> {
    #[allow(unreachable_code, reason = "binding a simulated port cannot fail")]
    let listeners = ports::bind(&config, &env).await.map_err(|e| ServeError::Listen(e.to_string()))?;
    serve_on(listeners, config, env).await
}

/// Like [`serve`], with ports that are already bound.
pub async fn serve_on(listeners: Listeners, config: Config, env: Env) -> Result<Server, ServeError> {
    config.limits.check();
    let booted = boxed_boot(&config, &env).await?;
    booted.announce(&config, &env);
    let context = Context::new(booted.ids, booted.incarnation.clone(), config, env);
    start(&context, booted, listeners).map_err(|error| boot::bad_data(&context.config, error))
}

/// An `async fn` is compiled in each crate that awaits it. Behind this box, the startup code is compiled once.
fn boxed_boot<'a>(config: &'a Config, env: &'a Env) -> BoxFuture<'a, Result<Booted, ServeError>> {
    Box::pin(boot::boot(config, env))
}

/// Creates the components from the lowest layer up, and starts the tasks.
fn start(context: &Arc<Context>, booted: Booted, mut listeners: Listeners) -> Result<Server, ValueError> {
    let Booted { raft, wal, state, storage, places, evicted, samples, has_rejoined, .. } = booted;
    let write_samples = samples.writer(context.clone());
    context.metrics.repairs.inc_by(has_rejoined.into());
    context.metrics.cluster_id.with_label_values(&[format!("{:x}", context.ids.cluster)]).set(1);
    let (shared, writer) = Shared::open(context, state, wal.values())?;
    let (consensus, inputs) = Consensus::open(context, &shared);
    let shared = &shared;
    let consensus = &consensus;
    let stored = &Checkpoints::new(context, shared, storage);
    let hub = &Arc::new(Hub::new(
        &shared.view(),
        context.config.watch_limits,
        context.config.capacity,
        context.env.clock.clone(),
    ));
    let peer_rpcs = &Arc::new(PeerRpcs::seeded(context.env.seed));
    let membership = &Membership::new(context, shared, consensus, peer_rpcs);
    let versions = &Versions::new(context, shared, consensus, stored, peer_rpcs);
    let space_alarm = &SpaceAlarm::new(context, shared, consensus);
    let leases = &Leases::new(context, shared, consensus);
    let transfer = &LeaderTransfer::new(context, shared, consensus);
    let integrity = &Integrity::new(context, shared, consensus, stored, peer_rpcs);
    let leader_tasks = &LeaderTasks::new(context, shared, consensus, leases, membership, versions);

    let services = Services::new(&service::Dependencies {
        context,
        shared,
        consensus,
        stored,
        hub,
        peer_rpcs,
        membership,
        versions,
        space_alarm,
        leases,
        transfer,
        integrity,
    });
    let users = services.watch_users(&raft);
    let peers = services.peers.clone();
    let answer = Box::new(move |from, question| peers.answer(from, question));
    let Pipeline { tasks, task_probes, log } = Pipeline::new(
        &pipeline::Parts {
            context,
            shared,
            consensus,
            stored,
            hub,
            peer_rpcs,
            membership,
            space_alarm,
            leases,
            leader_tasks,
        },
        Owned { raft, wal, places, evicted, samples, writer, inputs, answer },
    );
    listeners.serve_metrics(services.inspector.clone());
    let serving = serve_clients(
        context.clone(),
        shared.clone(),
        consensus.clone(),
        integrity.clone(),
        listeners,
        services.clone(),
    );

    let mut tasks = Vec::from(tasks);
    tasks.push(("collection", Box::pin(disk::gc::run(stored.clone(), log.clone()))));
    tasks.push(("storage", Box::pin(disk::migrate::run(stored.clone()))));
    tasks.push(("time-outs", Box::pin(consensus.clone().time_out())));
    tasks.push(("memory", Box::pin(shared.clone().give_back_when_idle())));
    tasks.push(("samples", Box::pin(write_samples)));
    tasks.push(("users", Box::pin(users)));
    tasks.push(("ports", Box::pin(serving)));
    if let Some(keep) = context.config.auto_compaction {
        let compacting = leader::compaction::run(context.clone(), shared.clone(), consensus.clone(), keep);
        tasks.push(("compaction", Box::pin(compacting)));
    }
    if context.config.checks != Checks::NONE {
        tasks.push(("integrity", Box::pin(integrity.clone().run(log))));
    }
    let tasks = tasks.into_iter().map(|(name, task)| tokio::spawn(watched(context.clone(), name, task))).collect();
    Ok(Server { context: context.clone(), transfer: transfer.clone(), services, tasks, task_probes })
}

/// Serves clients from when the member has published its attributes until it has drained.
async fn serve_clients(
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    integrity: Arc<Integrity>,
    listeners: Listeners,
    services: Services,
) {
    let inspector = services.inspector.clone();
    let becomes_ready = async {
        let prepared = async {
            cluster::force_check::confirm(&context).await;
            cluster::attributes::publish(&context, &shared, &consensus).await;
            integrity.check_at_start().await;
        };
        tokio::select! {
            biased;
            () = context.lifecycle.draining() => return false,
            () = prepared => {}
        }
        if context.lifecycle.outcome().is_some() {
            return false;
        }
        context.observe(Event::Ready);
        context.lifecycle.became_ready();
        tracing::info!("ready to serve client requests");
        // Testcontainers waits for this line.
        tracing::info!(service = "", status = "SERVING", "grpc service status changed");
        true
    };
    let serve = async {
        if let Err(error) = listeners.serve(services, inspector.clone()).await {
            context.fail(format!("serving clients failed: {error}"));
        }
    };
    let served = async {
        let mut becomes_ready = std::pin::pin!(becomes_ready);
        tokio::select! {
            biased;
            is_ready = &mut becomes_ready => return if is_ready { serve.await },
            () = inspector.etcd_peers.met() => {}
            () = context.incarnation.mismatch_reported() => {}
        }
        // Beside such peers, the wait can be long. The ports then respond to probes, and hold all calls.
        futures_util::future::join(becomes_ready, serve).await;
    };
    let cut = async {
        context.lifecycle.stopped().await;
        context.timer(CLIENT_READ_GRACE).await;
    };
    tokio::select! {
        biased;
        () = served => {}
        () = cut => {}
    }
    context.lifecycle.ports_closed();
    context.lifecycle.stopped().await;
}

/// Runs a task that the member cannot work without. If the task panics or ends early, the member stops, so that the
/// process supervisor notices.
async fn watched(context: Arc<Context>, name: &'static str, task: BoxFuture<'static, ()>) {
    context.clone().fail_on_panic(name, task).await;
    if context.lifecycle.outcome().is_none() {
        context.fail(format!("the {name} task ended unexpectedly"));
    }
}

impl Server {
    /// Access to the member's status, health and metrics.
    pub fn inspector(&self) -> &Arc<Inspector> {
        &self.services.inspector
    }

    /// The total time that [`Server::stop`] waits for the leadership transfer and for in-flight requests.
    pub fn drain_timeout(&self) -> Duration {
        self.context.request_timeout()
    }

    /// Liveness probes for the essential tasks: the Raft driver, the WAL writer and the apply task.
    pub fn pulses(&self) -> &[Arc<TaskProbe>] {
        &self.task_probes
    }

    /// Resolves when the member serves clients, or stops before it could.
    pub async fn ready(&self) {
        self.context.lifecycle.ready().await;
    }

    /// Resolves when the member has stopped: with `Ok` after [`Server::stop`], or with the reason if it failed.
    pub async fn wait(&self) -> Result<(), String> {
        self.context.lifecycle.stopped().await;
        self.context.lifecycle.outcome().unwrap_or(Ok(()))
    }

    /// Shuts the member down gracefully. A leader first transfers its leadership. Clients do not notice this, because
    /// their requests wait and are then sent to the new leader. The member then drains its requests, completes all
    /// pending WAL writes and ends its tasks.
    pub async fn stop(self) {
        let lifecycle = &self.context.lifecycle;
        let graceful = async {
            self.transfer.transfer_before_stop().await;
            lifecycle.drain().await;
            // Another member that is shutting down may have transferred leadership to this one in the meantime.
            self.transfer.transfer_before_stop().await;
        };
        tokio::select! {
            biased;
            () = lifecycle.stopped() => {}
            () = graceful => {}
            () = self.context.timer(self.drain_timeout()) => {
                tracing::warn!("graceful shutdown timed out during leadership transfer or draining; stopping anyway");
            }
        }
        lifecycle.stop(Ok(()));
        for task in self.tasks {
            let _ = task.await;
        }
    }
}
