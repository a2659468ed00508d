//! Starts the server of the current source, or that of the previous release, which only `sim/mixed` links.

use std::sync::{Arc, OnceLock};

use evenkeel::config::Config;
use evenkeel::env::Env;
use evenkeel::{ServeError, Server};
use evenkeel_scenario::{Limits, Resolved};
use futures_util::future::BoxFuture;

use super::observer::MemberObserver;

/// A running server of either build.
pub trait Process: Send + Sync {
    /// See [`Server::wait`].
    fn wait(&self) -> BoxFuture<'_, Result<(), String>>;
    /// See [`Server::stop`].
    fn stop(self: Box<Self>) -> BoxFuture<'static, ()>;
}

impl Process for Server {
    fn wait(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(Server::wait(self))
    }

    fn stop(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(Server::stop(*self))
    }
}

/// What a process starts with.
pub struct Start {
    /// Its configuration.
    pub config: Config,
    /// The limits in which that configuration differs from the default.
    pub limits: Limits,
    /// Its environment.
    pub env: Env,
    /// The observer of that environment.
    pub observer: Arc<MemberObserver>,
}

/// The result of a start.
pub type Started = Result<Box<dyn Process>, ServeError>;

/// Starts the previous release.
pub static PREVIOUS: OnceLock<fn(Start) -> BoxFuture<'static, Started>> = OnceLock::new();

pub(super) async fn serve(is_previous: bool, start: Start) -> Started {
    if is_previous {
        start.observer.resources.detach();
        return PREVIOUS.get().expect("the scenario was checked")(start).await;
    }
    let server = evenkeel::serve(start.config, start.env).await?;
    start.observer.resources.attach(server.inspector());
    Ok(Box::new(server))
}

/// Returns why the scenario cannot run with the builds that it names, if it cannot.
pub(crate) fn unsupported(resolved: &Resolved) -> Option<String> {
    if resolved.needs_previous_build() && PREVIOUS.get().is_none() {
        return Some("this simulator lacks the previous release, which `build` asks for: use scripts/sim-mixed".into());
    }
    resolved.build_conflict()
}
