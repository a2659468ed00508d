//! Runs each instance as a process, and accepts the programs' connections on the members' advertised client ports.
//!
//! All instances share these ports, so a program that fetches the member list stays behind the tap. The owner of the
//! connecting socket identifies the instance.

#![allow(clippy::disallowed_methods, reason = "starts real processes and reads their files")]

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_client::Duplex;
use evenkeel_sim_base::os::processes;
use rustix::process::Signal;
use tokio::net::TcpStream;

use super::{HISTORY_BYTES_MAX, Programs};
use crate::cluster::Cluster;
use crate::cluster::process::child::Process;

/// The interval at which the assertion files are read, in addition to before each request.
const READ_INTERVAL: Duration = Duration::from_millis(20);
/// The time that an instance gets to exit after SIGTERM at the end of a run.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Slot {
    process: Option<Arc<Process>>,
    assertions: Option<File>,
    /// The beginning of an assertion whose end has not been written yet.
    partial: Vec<u8>,
}

pub(super) struct Host(Mutex<Vec<Slot>>);

/// Replaces names such as `{ETCD_ENDPOINTS}`, so that no shell is needed. A shell's own `${ETCD_ENDPOINTS}` is left alone.
pub(super) fn expand(argument: &str, variables: &[(&str, String)]) -> String {
    let expand = |part: &str| {
        variables.iter().fold(part.to_owned(), |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
    };
    argument.split("${").map(expand).collect::<Vec<_>>().join("${")
}

impl Programs {
    fn file(&self, instance: usize, extension: &str) -> PathBuf {
        self.cluster.directory().join(format!("{}.{extension}", self.state().instances[instance].name))
    }

    async fn accept(self: Arc<Self>, member: u64, socket: TcpStream) {
        let roots: Vec<_> = self.host.slots().iter().map(|slot| slot.process.as_ref().map(|it| it.id())).collect();
        let instance = match roots.len() {
            1 => Some(0),
            _ => crate::cluster::process::proxy::owner(&socket, roots).await,
        };
        // The owner of a socket is unknown if it has exited. Its calls could not be attributed.
        let Some(instance) = instance else { return };
        let stream: Box<dyn Duplex> = match self.cluster.client_tls() {
            None => Box::new(socket),
            Some(tls) => match tls.acceptor.accept(socket).await {
                Ok(stream) => Box::new(stream),
                Err(error) => return self.log(instance, &format!("fails its TLS handshake with n{member}: {error}")),
            },
        };
        self.tap(instance, member, stream).await;
    }
}

impl Host {
    pub fn new(instances: usize) -> Host {
        Host(Mutex::new((0..instances).map(|_| Slot::default()).collect()))
    }

    fn slots(&self) -> std::sync::MutexGuard<'_, Vec<Slot>> {
        self.0.lock().expect("one thread")
    }

    /// Prepares the cluster, and opens the ports and the assertion files.
    pub async fn open(&self, programs: &Arc<Programs>) -> Result<(), String> {
        std::fs::create_dir(programs.run_directory()).map_err(|error| format!("cannot create a directory: {error}"))?;
        programs.set_up().await?;
        for instance in 0..programs.spec.instances().count() {
            let path = programs.file(instance, "assertions");
            let file = File::create(&path).and_then(|_| File::open(&path));
            self.slots()[instance].assertions =
                Some(file.map_err(|error| format!("cannot create {}: {error}", path.display()))?);
        }
        for number in programs.cluster.machines().iter().map(|machine| machine.number) {
            let programs = Arc::clone(programs);
            let cluster = Arc::clone(&programs.cluster);
            cluster
                .accept_programs(number, move |socket| _ = tokio::spawn(Arc::clone(&programs).accept(number, socket)))
                .await?;
        }
        let programs = Arc::clone(programs);
        tokio::spawn(async move {
            loop {
                programs.run_log.time().sleep(READ_INTERVAL).await;
                programs.host.read_assertions(&programs);
            }
        });
        Ok(())
    }

    pub fn environment(&self, programs: &Programs, instance: usize) -> Vec<(&'static str, String)> {
        let cluster = &programs.cluster;
        let endpoints: Vec<String> = cluster.numbers().map(|number| cluster.advertised_url(number)).collect();
        let mut variables = vec![
            ("ETCD_ENDPOINTS", endpoints.join(",")),
            ("EVENKEEL_ASSERTIONS", programs.file(instance, "assertions").display().to_string()),
            ("EVENKEEL_INSTANCE", programs.state().instances[instance].name.clone()),
            ("EVENKEEL_RUN_DIR", programs.run_directory().display().to_string()),
            ("EVENKEEL_LIVE", cluster.control_socket().display().to_string()),
        ];
        variables.push(("EVENKEEL_INSTANCE_NUMBER", programs.state().instances[instance].number.to_string()));
        if let Some(tls) = cluster.client_tls() {
            let files = [("ETCD_CACERT", &tls.authority), ("ETCD_CERT", &tls.client.0), ("ETCD_KEY", &tls.client.1)];
            variables.extend(files.map(|(name, path)| (name, path.display().to_string())));
        }
        variables
    }

    pub fn start(&self, programs: &Arc<Programs>, instance: usize) -> Result<(), String> {
        let program = programs.state().instances[instance].program;
        let Some((name, arguments)) = programs.spec.programs[program].command.split_first() else { return Ok(()) };
        let variables = self.environment(programs, instance);
        let mut command = Command::new(name);
        command.args(arguments.iter().map(|it| expand(it, &variables))).envs(variables.iter().cloned());
        let log = programs.spec.output.clone().unwrap_or_else(|| programs.file(instance, "log"));
        let process = Arc::new(Process::spawn(command, &log).map_err(|error| format!("cannot start {name}: {error}"))?);
        let mut slots = self.slots();
        (slots[instance].process, slots[instance].partial) = (Some(Arc::clone(&process)), Vec::new());
        let programs = Arc::clone(programs);
        tokio::spawn(async move {
            let Ok(Some(end)) = process.ended().wait_for(Option::is_some).await.map(|end| end.clone()) else { return };
            if process.is_signalled() {
                return;
            }
            programs.host.read_assertions(&programs);
            let partial = std::mem::take(&mut programs.host.slots()[instance].partial);
            programs.stated(instance, &partial);
            if !end.succeeded {
                processes::signal_tree(process.id(), Signal::KILL);
            }
            programs.exited(instance, (!end.succeeded).then(|| format!("failed ({})", end.how)));
        });
        Ok(())
    }

    /// Records the assertions that the instances have written since the last call.
    pub fn read_assertions(&self, programs: &Programs) {
        for (instance, Slot { assertions, partial, .. }) in self.slots().iter_mut().enumerate() {
            let limit = HISTORY_BYTES_MAX.saturating_sub(partial.len()) as u64;
            if assertions
                .as_mut()
                .is_some_and(|file| file.take(limit).read_to_end(partial).is_ok_and(|count| 0 < count))
            {
                let complete = partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
                partial[..complete].split(|byte| *byte == b'\n').for_each(|line| programs.stated(instance, line));
                partial.drain(..complete);
            }
        }
    }

    fn signal(&self, instance: usize, signal: Signal) {
        if let Some(process) = &self.slots()[instance].process {
            // A process whose parent has died can no longer be found, so look for the descendants first.
            let tree = processes::tree(process.id());
            process.signal(signal);
            processes::signal_all(&tree, signal);
        }
    }

    pub fn pause(&self, instance: usize, is_paused: bool) {
        self.signal(instance, if is_paused { Signal::STOP } else { Signal::CONT });
    }

    pub fn kill(&self, instance: usize) {
        self.signal(instance, Signal::KILL);
    }

    pub async fn stop(&self) {
        let all: Vec<Option<Arc<Process>>> = self.slots().iter().map(|slot| slot.process.clone()).collect();
        (0..all.len()).for_each(|instance| self.signal(instance, Signal::TERM));
        let exited = async {
            for process in all.iter().flatten() {
                let _ = process.ended().wait_for(Option::is_some).await;
            }
        };
        let _ = tokio::time::timeout(STOP_TIMEOUT, exited).await;
        (0..all.len()).for_each(|instance| self.kill(instance));
    }
}
