//! The context that all components of a member share: its IDs, configuration, environment and lifecycle.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_raft::NodeId;
use futures_core::future::BoxFuture;

use crate::config::Config;
use crate::env::{Env, Event, Ids};
use crate::member::audit::AuditLog;
use crate::member::budget::Budget;
use crate::member::corruption::Corruption;
use crate::member::incarnation::{Incarnation, Record};
use crate::member::lifecycle::{Lifecycle, Stopped};
use crate::member::links::Links;
use crate::member::resources::Resources;
use crate::member::space::Space;
use crate::metrics::Metrics;
use crate::util::duty_cycle::{BackgroundShare, DutyCycle};

/// etcd's base for the time a request may take.
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// The state that all components of a member share during one process incarnation. None of it is replicated.
pub struct Context {
    /// The cluster ID and member ID.
    pub ids: Ids,
    /// The cluster incarnation.
    pub incarnation: Incarnation,
    /// The startup configuration.
    pub config: Config,
    /// The disk, network, clocks and other I/O interfaces.
    pub env: Env,
    /// The Prometheus metrics.
    pub metrics: Metrics,
    /// The lifecycle phase: starting, ready, draining or stopped.
    pub lifecycle: Lifecycle,
    /// The monotonic time of the member's start.
    pub(crate) started: Duration,
    /// Whether the disk has free space.
    pub space: Space,
    /// Known corruption of this member's data.
    pub damage: Corruption,
    /// The memory budget, which all client listeners share.
    pub(crate) budget: Arc<Budget>,
    /// The audit log, if there is one.
    pub(crate) audit: Option<Arc<AuditLog>>,
    /// The inventory of what the member holds.
    pub(crate) resources: Resources,
    /// The share of the CPU for background work.
    pub(crate) background: BackgroundShare,
    links: Option<Mutex<Links>>,
}

impl Context {
    /// Creates the context of a starting member.
    pub fn new(ids: Ids, incarnation: Record, config: Config, env: Env) -> Arc<Context> {
        let metrics = Metrics::of(&config);
        let budget = Budget::for_clients(&config.capacity, metrics.limits.bytes_in_flight.clone());
        let resources = Resources::default();
        resources.track(&budget, Budget::usage);
        let audit = |audit| Arc::new(AuditLog::new(audit, ids.member, env.clock.clone(), &metrics, config.mutants));
        let audit = config.audit.clone().map(audit).inspect(|audit| resources.track(audit, AuditLog::usage));
        Arc::new(Context {
            audit,
            budget,
            resources,
            background: BackgroundShare::default(),
            links: config.peer_indirect_paths.then(|| Mutex::new(Links::new(NodeId(ids.member), &config))),
            ids,
            incarnation: Incarnation::new(incarnation),
            config,
            started: env.clock.monotonic(),
            env,
            metrics,
            lifecycle: Lifecycle::default(),
            space: Space::default(),
            damage: Corruption::default(),
        })
    }

    /// The state of the links between members, or `None` if relaying is switched off.
    pub(crate) fn links(&self) -> Option<MutexGuard<'_, Links>> {
        self.links.as_ref().map(|links| links.lock().expect("not poisoned"))
    }

    /// Monotonic time.
    pub fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// The time that has passed since `then`.
    pub fn since(&self, then: Duration) -> Duration {
        self.now().saturating_sub(then)
    }

    /// The request timeout: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        REQUEST_TIMEOUT_BASE + 2 * self.config.election_timeout
    }

    /// Resolves after `time`, whether or not the member stops.
    pub fn timer(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.env.clock.sleep(time)
    }

    /// Waits for `time`, unless the member stops first.
    pub async fn sleep(&self, time: Duration) -> Result<(), Stopped> {
        tokio::select! {
            biased;
            () = self.lifecycle.stopped() => Err(Stopped),
            () = self.timer(time) => Ok(()),
        }
    }

    /// Returns the pause that is due after a step of a background computation, which started at `began`.
    pub(crate) fn pause_after(&self, cycle: &mut DutyCycle, began: Duration) -> Option<Duration> {
        cycle.pause_after(&self.background, began, self.now())
    }

    /// Lets other tasks run after such a step. It takes the pause that is due, unless the computation is urgent.
    pub(crate) async fn pace(&self, cycle: &mut DutyCycle, began: Duration, is_urgent: bool) {
        match (!is_urgent).then(|| self.pause_after(cycle, began)).flatten() {
            Some(pause) => self.timer(pause).await,
            None => tokio::task::yield_now().await,
        }
    }

    /// Reports an event to the observer.
    pub fn observe(&self, event: Event<'_>) {
        self.env.observer.observe(event);
    }

    /// Stops the member after a fatal error, such as a disk or state that cannot be trusted.
    pub fn fail(&self, reason: String) {
        // Log first, because a task that sees the stop may exit the process.
        if self.lifecycle.outcome().is_none() {
            tracing::error!(%reason, "stopping the member after a fatal error");
        }
        if self.lifecycle.stop(Err(reason.clone())) {
            self.observe(Event::Fatal { reason: &reason });
        }
    }

    /// Runs a task. If it panics, the member stops, so that the process supervisor notices.
    pub async fn fail_on_panic(self: Arc<Self>, name: &'static str, task: impl Future<Output = ()>) {
        struct Guard(Arc<Context>, &'static str);
        impl Drop for Guard {
            fn drop(&mut self) {
                if std::thread::panicking() {
                    self.0.fail(format!("the {} task has panicked", self.1));
                }
            }
        }
        let _guard = Guard(self, name);
        task.await;
    }
}
