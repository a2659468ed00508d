//! The tasks that an entry passes. Each is the only owner of one thing, and bounded queues join them.
//!
//! `driver` owns the Raft core, `log` the write-ahead log, `apply` the right to change the state: read them in this order. The
//! other files are what the driver remembers (`reads`, `parking`, `retention`, `first_ticks`), and what the log task leaves for
//! the apply task (`places`).
//!
//! Imports `leader` and everything below it, but not `service`.

mod apply;
mod driver;
mod first_ticks;
mod log;
mod parking;
mod places;
mod reads;
mod retention;

use std::sync::Arc;

use evenkeel_proto::peer::Ask;
use evenkeel_raft::{Index, NodeId, Raft};
use evenkeel_storage::{Place, Wal};
use futures_core::future::BoxFuture;
use tokio::sync::{mpsc, watch};

use crate::cluster::change::Membership;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::consensus::Consensus;
use crate::consensus::input::Input;
use crate::disk::log::{Log, WeakLog};
use crate::disk::stored::Stored;
use crate::env::Context;
use crate::env::pulse::Pulse;
use crate::env::queue::{Limits, Receiver, queue};
use crate::leader::Duties;
use crate::leader::lease::Leases;
use crate::peers::ask::Asks;
use crate::state::shared::{Shared, Writer};
use crate::watch::hub::Hub;
use apply::Applier;
use driver::{Driver, Queues};
use log::LogTask;
use places::Places;

/// What the tasks are joined to. Each keeps the handles that it needs.
pub struct Parts<'a> {
    /// Who the member is, and its world.
    pub context: &'a Arc<Context>,
    /// The state.
    pub shared: &'a Arc<Shared>,
    /// The way into the log.
    pub consensus: &'a Arc<Consensus>,
    /// The checkpoints.
    pub stored: &'a Arc<Stored>,
    /// The watchers.
    pub hub: &'a Arc<Hub>,
    /// Questions to other members.
    pub asks: &'a Arc<Asks>,
    /// Changes of members.
    pub membership: &'a Arc<Membership>,
    /// The quota.
    pub space_alarm: &'a Arc<SpaceAlarm>,
    /// The clock of leases.
    pub leases: &'a Arc<Leases>,
    /// What begins with a reign.
    pub duties: &'a Arc<Duties>,
}

/// What the tasks share with nobody.
pub struct Owned {
    /// The core.
    pub raft: Raft,
    /// The log,
    pub wal: Wal,
    /// and where the payloads of its entries lie.
    pub places: Vec<(Index, Place)>,
    /// The right to change the state.
    pub writer: Writer,
    /// What is said to the driver.
    pub inputs: Receiver<Input>,
    /// Takes the questions of other members.
    pub answer: AnswerPeer,
}

/// Answers a question of another member, in the background. What it means is no business of the driver.
pub type AnswerPeer = Box<dyn Fn(NodeId, Ask) + Send + Sync>;

/// The three tasks, joined and not yet running.
pub struct Pipeline {
    /// With their names.
    pub tasks: [(&'static str, BoxFuture<'static, ()>); 3],
    /// Their signs of life.
    pub pulses: [Arc<Pulse>; 3],
    /// The way to the log task.
    pub log: WeakLog,
}

impl Pipeline {
    /// Joins the tasks, and has the network hand messages to the driver from now on.
    pub fn new(parts: &Parts<'_>, Owned { raft, wal, places: found, writer, inputs, answer }: Owned) -> Pipeline {
        let Context { ids, config, env, .. } = &**parts.context;
        let limits = config.limits;
        let (to_driver, inbox) = queue(Limits { items: limits.inbox, bytes: limits.inbox_bytes });
        let (log, log_works) = mpsc::channel(limits.log_queue);
        let (apply, apply_works) = mpsc::channel(limits.apply_queue);
        let (has_persisted, persisted) = watch::channel(Default::default());
        let pulses = [Pulse::steady("driver"), Pulse::of_queue("log", &log), Pulse::of_queue("apply", &apply)];
        let log = Log::new(log);
        let weak_log = log.downgrade();
        let (places, applied) = (Arc::new(Places::default()), parts.shared.applied_index());
        places.restore(found.into_iter().filter(|(index, _)| applied < *index));
        env.network.start(NodeId(ids.member), ids.cluster, to_driver);

        let log_task = LogTask::new(parts, wal, &places, log_works, has_persisted, apply.clone());
        let applier = Applier::new(parts, writer, &places, apply_works, &log);
        let driver = Driver::new(parts, raft, &places, Queues { inputs, inbox, log, apply, persisted }, answer);
        let [driver_pulse, log_pulse, apply_pulse] = pulses.clone();
        Pipeline {
            tasks: [
                ("log", Box::pin(log_pulse.follow(log_task.run()))),
                ("apply", Box::pin(apply_pulse.follow(applier.run()))),
                ("driver", Box::pin(driver_pulse.follow(driver.run()))),
            ],
            pulses,
            log: weak_log,
        }
    }
}
