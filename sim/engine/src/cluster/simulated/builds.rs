//! Starts the server of the current source, or that of the previous release, which only `sim/mixed` links.

use std::sync::{Arc, OnceLock};

use evenkeel::config::Config;
use evenkeel::env::Env;
use evenkeel::{ServeError, Server};
use evenkeel_scenario::cluster::Build;
use evenkeel_scenario::{Action, Limits, Release, Resolved};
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
    let actions = || resolved.steps.iter().map(|step| &step.action);
    let restarts = actions().filter_map(|action| if let Action::Restart(it) = action { it.build } else { None });
    if restarts.chain(resolved.cluster.build).all(|build| build == Build::Current) {
        return None;
    }
    if PREVIOUS.get().is_none() {
        return Some("this simulator lacks the previous release, which `build` asks for: use scripts/sim-mixed".into());
    }
    // The checks of these features read the server's internal state, or require what only the current source does.
    let verbs = ["backup", "restore", "recover", "corrupt", "move", "misbehave", "roll", "downgrade"];
    let gateway = resolved.clients.iter().find_map(|group| group.knobs.gateway).map(|_| "gateway");
    let release = (resolved.cluster.release != Release::V3_7).then_some("release");
    let feature = actions().map(Action::verb).find(|verb| verbs.contains(verb)).or(gateway).or(release)?;
    Some(format!("`{feature}` cannot be checked on the previous release: remove it, or remove `build`"))
}
