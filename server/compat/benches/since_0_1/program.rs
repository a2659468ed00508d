//! Runs a member with a clock and an observer of its own.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::env::{Clock, Env, Event, Observer};
use evenkeel::{ServeError, Server};
use evenkeel_mvcc::{ValueRef, Values};

use crate::api::{BoxFuture, any};

/// Implements the required methods of each trait.
pub struct Stub;

impl Clock for Stub {
    fn monotonic(&self) -> Duration {
        any()
    }
    fn wall(&self) -> Duration {
        any()
    }
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        any()
    }
}

impl Observer for Stub {
    fn observe(&self, _: Event<'_>) {}
}

impl Values for Stub {
    type Error = ();
    fn load(&self, _: &ValueRef) -> Result<Vec<u8>, ()> {
        any()
    }
}

pub fn run_member(env: Env) -> BoxFuture<'static, Result<(), String>> {
    Box::pin(async {
        let config = Config { name: "n1".to_owned(), ..Config::default() };
        let server: Server = evenkeel::serve(config, env).await.map_err(|error: ServeError| error.to_string())?;
        server.ready().await;
        server.wait().await?;
        server.stop().await;
        Ok(())
    })
}
