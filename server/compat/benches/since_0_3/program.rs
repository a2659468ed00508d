//! Starts a member on ports that are already bound, and tests a client in the simulator.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::env::Env;
use evenkeel::env::secrets::Sha256;
use evenkeel_test::{Failure, Instance, Passed, Sim};

use crate::since_0_1::program::Stub;
use crate::since_0_2::program::use_client;

impl Sha256 for Stub {
    fn append(&mut self, _: &[u8]) {}
    fn into_hash(self: Box<Self>) -> Vec<u8> {
        Vec::new()
    }
}

async fn start(config: Config, env: Env) -> Option<evenkeel::Server> {
    let listeners = evenkeel::ports::bind(&config, &env).await.ok()?;
    evenkeel::serve_on(listeners, config, env).await.ok()
}

fn simulate() -> Result<Passed, Box<Failure>> {
    let worker = |me: Instance| async move {
        me.view("k", [("key", "value")]);
        me.always("has a name", !me.name().is_empty());
        use_client(me.endpoints()).await
    };
    Sim::new().program("worker", 3, worker).seeds(0..10).recovery(Duration::from_secs(5)).strict().try_run()
}
