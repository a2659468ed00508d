//! The simulator with the unchanged server of the previous release. `scripts/sim-mixed` builds and runs it.
//!
//! The two releases share no type, so `config`, `env` and `observer` translate between them. Messages and files pass
//! through as bytes.

mod config;
mod env;
mod observer;

use std::process::ExitCode;

use evenkeel::ServeError;
use evenkeel_sim::cluster::simulated::builds::{PREVIOUS, Process, Start, Started};
use evenkeel_sim::run::simulated::WORLD;
use futures_util::future::BoxFuture;

#[global_allocator]
static ALLOCATOR: evenkeel_allocator::Allocator = evenkeel_allocator::Allocator;

fn main() -> ExitCode {
    PREVIOUS.get_or_init(|| |start| Box::pin(serve(start)));
    evenkeel_sim::cli::args::set_commit(evenkeel_commit::commit!());
    evenkeel_sim::cli::main(&WORLD)
}

async fn serve(start: Start) -> Started {
    match old::serve(config::adapt(&start.config, &start.limits), env::adapt(start)).await {
        Ok(server) => Ok(Box::new(OldServer(server))),
        Err(old::ServeError::Config(text)) => Err(ServeError::Config(text)),
        Err(old::ServeError::Data(text)) => Err(ServeError::Data(text)),
        Err(old::ServeError::Damaged(text)) => Err(ServeError::Damaged(text)),
        Err(old::ServeError::Refused(text)) => Err(ServeError::Refused(current_reason(text))),
        Err(old::ServeError::Listen(text)) => Err(ServeError::Listen(text)),
    }
}

/// Translates the reasons for an exit that the engine distinguishes.
fn current_reason(reason: String) -> String {
    match reason.as_str() {
        old::cluster::REMOVED => evenkeel::cluster::REMOVED.to_owned(),
        old::cluster::NOT_A_MEMBER => evenkeel::cluster::NOT_A_MEMBER.to_owned(),
        _ => reason,
    }
}

struct OldServer(old::Server);

impl Process for OldServer {
    fn wait(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.0.wait().await.map_err(current_reason) })
    }

    fn stop(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.0.stop())
    }
}
