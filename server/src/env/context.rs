//! What every part of a member has: who it is, what it was told, its world, and whether it still runs.

use std::sync::Arc;
use std::time::Duration;

use futures_core::future::BoxFuture;

use super::damage::Damage;
use super::life::{Life, Stopped};
use super::metrics::Metrics;
use super::space::Space;
use super::{Env, Event};
use crate::config::Config;

/// etcd's base for the time a request may take.
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// Who we are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ids {
    /// The cluster.
    pub cluster: u64,
    /// This member.
    pub member: u64,
}

/// The same for all parts of one member, for one process life. Nothing replicated is in it.
pub struct Context {
    /// Who it is.
    pub ids: Ids,
    /// What it was told at its start.
    pub config: Config,
    /// Its world.
    pub env: Env,
    /// Its counters.
    pub metrics: Metrics,
    /// How far it has come from start to stop.
    pub life: Life,
    /// Room on its disk.
    pub space: Space,
    /// Damage to its data.
    pub damage: Damage,
}

impl Context {
    /// Of a member that starts.
    pub fn new(ids: Ids, config: Config, env: Env) -> Arc<Context> {
        let metrics = Metrics::of(&config);
        Arc::new(Context {
            ids,
            config,
            env,
            metrics,
            life: Life::default(),
            space: Space::default(),
            damage: Damage::default(),
        })
    }

    /// Monotonic time.
    pub fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// The time that has passed since `then`.
    pub fn since(&self, then: Duration) -> Duration {
        self.now().saturating_sub(then)
    }

    /// How long a request may take: 5 s and two election timeouts.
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
            () = self.life.stopped() => Err(Stopped),
            () = self.timer(time) => Ok(()),
        }
    }

    /// Tells who looks on.
    pub fn observe(&self, event: Event<'_>) {
        self.env.observer.observe(event);
    }

    /// Stops the member because it cannot go on: its disk or its state cannot be trusted.
    pub fn fail(&self, reason: String) {
        // First: who hears of the stop may end the process.
        if self.life.outcome().is_none() {
            tracing::error!(%reason, "the member stops");
        }
        if self.life.stop(Err(reason.clone())) {
            self.observe(Event::Fatal { reason: &reason });
        }
    }

    /// Runs a task. When it panics the member stops, so that whoever supervises the process notices.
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
