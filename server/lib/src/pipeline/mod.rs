//! The three tasks that process a Raft entry. Each has exclusive ownership of one resource, and bounded queues connect
//! them.
//!
//! Read them in this order: `driver` owns the Raft core, `log` owns the WAL, and `apply` owns write access to the
//! state. `reads`, `parking`, `retention` and `first_ticks` are parts of the driver's state. `places` passes WAL
//! locations from the WAL task to the apply task.
//!
//! Imports `leader` and everything below it, but not `service`.

mod apply;
mod driver;
mod first_ticks;
mod locations;
mod log;
#[cfg(feature = "mutants")]
mod mutants;
mod parking;
mod reads;
mod resources;
mod retention;

use std::sync::Arc;

use evenkeel_mvcc::ValueRef;
use evenkeel_proto::peer::Ask;
use evenkeel_raft::{Index, NodeId, Raft};
use evenkeel_storage::{ValueLocation, Wal};
use futures_core::future::BoxFuture;
use tokio::sync::{mpsc, watch};

use crate::cluster::change::Membership;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::consensus::Consensus;
use crate::consensus::input::Input;
use crate::disk::log::{Log, WeakLog};
use crate::disk::stored::Checkpoints;
use crate::env::queue::{Limits, Receiver, queue};
use crate::env::task_probe::TaskProbe;
use crate::integrity::log_samples::LogSamples;
use crate::leader::LeaderTasks;
use crate::leader::lease::Leases;
use crate::member::Context;
use crate::member::resources::Usage;
use crate::peers::rpcs::PeerRpcs;
use crate::state::shared::{Shared, Writer};
use crate::watch::hub::Hub;
use apply::Applier;
use driver::{Driver, Queues};
use locations::PayloadLocations;
use log::LogTask;

/// The shared components that the tasks use. Each task clones the handles that it needs.
pub struct Parts<'a> {
    /// The member's identity, configuration and environment.
    pub context: &'a Arc<Context>,
    /// The state.
    pub shared: &'a Arc<Shared>,
    /// The interface to Raft.
    pub consensus: &'a Arc<Consensus>,
    /// The checkpoints.
    pub stored: &'a Arc<Checkpoints>,
    /// The watch hub.
    pub hub: &'a Arc<Hub>,
    /// Peer RPCs.
    pub peer_rpcs: &'a Arc<PeerRpcs>,
    /// Membership changes.
    pub membership: &'a Arc<Membership>,
    /// Enforcement of the space quota.
    pub space_alarm: &'a Arc<SpaceAlarm>,
    /// Lease timekeeping.
    pub leases: &'a Arc<Leases>,
    /// The tasks that run while this member is the leader.
    pub leader_tasks: &'a Arc<LeaderTasks>,
}

/// The resources that the tasks own exclusively.
pub struct Owned {
    /// The Raft core.
    pub raft: Raft,
    /// The WAL.
    pub wal: Wal,
    /// The WAL locations of the recovered entries' payloads.
    pub places: Vec<(Index, ValueLocation)>,
    /// The entries whose payloads are only in the WAL.
    pub evicted: Vec<(Index, ValueRef)>,
    /// The samples of the committed entries.
    pub samples: LogSamples,
    /// Write access to the state.
    pub writer: Writer,
    /// The driver's input queue.
    pub inputs: Receiver<Input>,
    /// The handler for incoming peer RPCs.
    pub answer: AnswerPeer,
}

/// Handles a peer RPC in the background. The driver does not interpret the request.
pub type AnswerPeer = Box<dyn Fn(NodeId, Ask) + Send + Sync>;

/// The three tasks, connected but not yet running.
pub struct Pipeline {
    /// The tasks and their names.
    pub tasks: [(&'static str, BoxFuture<'static, ()>); 3],
    /// The tasks' liveness signals.
    pub task_probes: [Arc<TaskProbe>; 3],
    /// The handle to the WAL task.
    pub log: WeakLog,
}

impl Pipeline {
    /// Connects the tasks, and starts the delivery of peer messages to the driver.
    pub fn new(
        parts: &Parts<'_>,
        Owned { raft, wal, places: found, evicted, samples, writer, inputs, answer }: Owned,
    ) -> Pipeline {
        let Context { ids, config, env, .. } = &**parts.context;
        let limits = config.limits;
        let (to_driver, inbox) = queue(Limits { items: limits.inbox, bytes: limits.inbox_bytes });
        let (log, log_works) = mpsc::channel(limits.log_queue);
        let (apply, apply_works) = mpsc::channel(limits.apply_queue);
        let (has_persisted, persisted) = watch::channel(Default::default());
        let task_probes =
            [TaskProbe::steady("driver"), TaskProbe::of_queue("log", &log), TaskProbe::of_queue("apply", &apply)];
        resources::track_queues(parts.context, &to_driver, &log, &apply);
        let log = Log::new(log);
        let weak_log = log.downgrade();
        let places = Arc::new(PayloadLocations::default());
        let applied = parts.shared.applied_index();
        places.restore(found.into_iter().filter(|(index, _)| applied < *index));
        places.set_evicted(evicted.iter().copied().filter(|(index, _)| applied < *index));
        parts.context.resources.track(&places, |places| [Usage::of("payload_locations", places.count())]);
        env.network.start(NodeId(ids.member), ids.cluster, to_driver);

        let log_task = LogTask::new(parts, wal, &places, log_works, has_persisted, apply.clone());
        let applier = Applier::new(parts, writer, &places, apply_works, &log);
        let driver = Driver::new(
            parts,
            raft,
            samples,
            (&places, evicted),
            Queues { inputs, inbox, log, apply, persisted },
            answer,
        );
        let [driver_pulse, log_pulse, apply_pulse] = task_probes.clone();
        Pipeline {
            tasks: [
                ("log", Box::pin(log_pulse.follow(log_task.run()))),
                ("apply", Box::pin(apply_pulse.follow(applier.run()))),
                ("driver", Box::pin(driver_pulse.follow(driver.run()))),
            ],
            task_probes,
            log: weak_log,
        }
    }
}
