//! Runs `evenkeel grpc-proxy` as a child process, which ends with the run's own process.
//!
//! The process restarts when its endpoints change.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_client::raw::Channel;
use evenkeel_client::{ConnectOptions, Connector, Duplex};
use evenkeel_scenario::Resolved;
use evenkeel_sim_base::record::INCONCLUSIVE;
use futures_util::future::BoxFuture;
use rustix::process::Signal;

use crate::cluster::ActiveCluster;
use crate::cluster::process::child::Process;
use crate::cluster::process::{ports, proxy};
use crate::observe::run_log::RunLog;
use crate::workload::client::Shared;

/// How often a client tries to connect while the proxy starts, and how long it waits in between.
const CONNECT_ATTEMPTS: u32 = 500;
const CONNECT_INTERVAL: Duration = Duration::from_millis(10);

/// What a client process needs to start proxies.
pub(crate) struct Launcher {
    binary: Option<PathBuf>,
    logs: PathBuf,
}

impl Launcher {
    pub(crate) fn new(_: &Resolved, cluster: &ActiveCluster) -> Launcher {
        Launcher { binary: cluster.env.store.proxy_binary(), logs: cluster.directory().to_owned() }
    }

    pub(crate) fn start(&self, urls: &[String], _: ConnectOptions, shared: &Shared) -> Arc<Sidecar> {
        let binary = self.binary.clone().expect("a run without the binary skips its proxies");
        Arc::new(Sidecar {
            binary,
            logs: self.logs.clone(),
            endpoints: urls.join(",").into(),
            running: Mutex::default(),
            run_log: shared.run_log.clone(),
        })
    }
}

/// A proxy. A process cannot change its endpoints, so a change replaces it, and its clients reconnect.
pub(crate) struct Sidecar {
    binary: PathBuf,
    logs: PathBuf,
    run_log: RunLog,
    endpoints: Mutex<String>,
    /// The process and its port, once a client has connected.
    running: Mutex<Option<(Arc<Process>, u16)>>,
}

impl Sidecar {
    pub(crate) fn set_endpoints(&self, urls: &[String]) {
        let old = std::mem::replace(&mut *self.endpoints.lock().expect("one thread"), urls.join(","));
        if let Some((process, _)) = self.running.lock().expect("one thread").take_if(|_| old != urls.join(",")) {
            process.signal(Signal::KILL);
        }
    }

    /// Returns a channel from one client to this proxy.
    pub(crate) fn channel(self: &Arc<Self>, options: ConnectOptions) -> Channel {
        Channel::balanced(&["http://proxy:23790".to_owned()], options.with_connector(self.clone()))
    }

    /// Returns the port of the process for the current endpoints, and starts that process if necessary.
    fn port(&self) -> io::Result<u16> {
        let endpoints = self.endpoints.lock().expect("one thread").clone();
        let mut running = self.running.lock().expect("one thread");
        if let Some((_, port)) = &*running {
            return Ok(*port);
        }
        let port = ports::free();
        let mut command = Command::new(&self.binary);
        command.args(["grpc-proxy", "start", "--endpoints", &endpoints, "--listen-addr", &format!("127.0.0.1:{port}")]);
        // A failure of the proxy says nothing about the store.
        let run_log = self.run_log.clone();
        let name = self.binary.display().to_string();
        let fail = move |why: String| run_log.report(INCONCLUSIVE, format!("`{name} grpc-proxy` failed: {why}"));
        let spawned = Process::spawn(command, &self.logs.join(format!("proxy-{port}.log")));
        let process = Arc::new(spawned.inspect_err(|error| fail(error.to_string()))?);
        *running = Some((process.clone(), port));
        tokio::spawn(async move {
            _ = process.ended().wait_for(Option::is_some).await;
            if let Some(end) = process.end().filter(|_| !process.is_signalled()) {
                fail(format!("{}; {}", end.how, end.last));
            }
        });
        Ok(port)
    }
}

impl Connector for Sidecar {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let port = self.port();
        Box::pin(async move {
            let port = port?;
            for _ in 0..CONNECT_ATTEMPTS {
                if let Ok(socket) = proxy::connect(port).await {
                    return Ok(Box::new(socket) as Box<dyn Duplex>);
                }
                tokio::time::sleep(CONNECT_INTERVAL).await;
            }
            Err(io::Error::other(format!("the gRPC proxy does not listen; see proxy-{port}.log")))
        })
    }
}
