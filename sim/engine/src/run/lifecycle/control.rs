//! The Unix socket through which a test suite injects faults into a running cluster of real processes.
//!
//! A connection carries one [`Request`] and one [`Response`], each as a line of JSON. The socket is in the run's private
//! directory, so only the same user can reach it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_scenario::expr::STEP_EVENT;
use evenkeel_scenario::step::Step;
use evenkeel_scenario::{Action, Decisions, Scenario, Selector};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

use super::{POLL_INTERVAL, Run};
use crate::cluster::{Cluster, Host};
use crate::nemesis::steps::Nemesis;
use crate::observe::run_log::MISSED;
use crate::program::Programs;
use crate::run::real_support::unsupported;

/// The maximum size of a request.
const REQUEST_BYTES_MAX: u64 = 64 << 10;
/// How long `do` waits for a lease, a watch or a running instance to act on.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long `heal` waits for all members to serve reads.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A command.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Executes a step.
    Step {
        /// The keys of the step as TOML, without a trigger.
        toml: String,
        /// Whether to respond only once the step has ended.
        waits: bool,
    },
    /// Ends all faults, and waits until all members are available.
    Heal,
    /// Returns the state of the members.
    Status,
    /// Ends the run.
    Stop,
}

/// The result of a command, or the reason why it failed.
pub type Response = Result<Value, String>;

pub(super) struct Control {
    nemesis: Arc<Nemesis>,
    programs: Arc<Programs>,
    steps: AtomicU64,
    is_stopped: AtomicBool,
}

impl Control {
    /// Starts to accept commands.
    pub fn open(run: &Run, programs: &Arc<Programs>) -> Arc<Control> {
        let nemesis = Arc::clone(&run.nemesis);
        let programs = Arc::clone(programs);
        let (steps, is_stopped) = Default::default();
        let control = Arc::new(Control { nemesis, programs, steps, is_stopped });
        let path = run.cluster.control_socket();
        match UnixListener::bind(&path) {
            Ok(listener) => drop(tokio::spawn(Arc::clone(&control).accept(listener))),
            Err(error) => control
                .programs
                .give_up(format!("cannot create {}: {error}; set TMPDIR to a shorter path", path.display())),
        }
        control
    }

    /// Writes the environment of a program to standard output, as a line of JSON, to show that the cluster is ready.
    pub fn announce(&self) {
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), "{}", json!(self.programs.environment()));
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    async fn accept(self: Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok((socket, _)) => drop(tokio::spawn(Arc::clone(&self).serve(socket))),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn serve(self: Arc<Self>, mut socket: UnixStream) -> std::io::Result<()> {
        let mut line = String::new();
        BufReader::new((&mut socket).take(REQUEST_BYTES_MAX)).read_line(&mut line).await?;
        let response: Response = match serde_json::from_str(&line) {
            Ok(Request::Step { toml, waits }) => self.step(&toml, waits).await,
            Ok(Request::Heal) => self.heal().await,
            Ok(Request::Status) => Ok(self.status()),
            Ok(Request::Stop) if self.programs.spec().programs[0].command.is_empty() => {
                self.is_stopped.store(true, Ordering::Relaxed);
                Ok(Value::Null)
            }
            Ok(Request::Stop) => {
                Err("this cluster was started with a command, and stops when that test has ended".to_owned())
            }
            Err(error) => Err(format!("invalid request: {error}")),
        };
        socket.write_all(format!("{}\n", json!(response)).as_bytes()).await
    }

    fn parse(&self, toml: &str) -> Result<Step, String> {
        let cluster = &self.nemesis.cluster;
        let nodes = cluster.numbers().max().unwrap_or(1);
        let id = format!("do{}", self.steps.fetch_add(1, Ordering::Relaxed) + 1);
        let text =
            format!("scn = 2\nname = 'do'\n[cluster]\nnodes = {nodes}\n[[step]]\nid = '{id}'\nat = '0s'\n{toml}");
        let scenario = Scenario::parse(&text, "the step")
            .map_err(|all| Vec::from_iter(all.into_iter().map(|it| it.message)).join("; "))?;
        let seed = self.nemesis.draws.draw(self.nemesis.draws.label("control"));
        let step = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(seed)).steps.remove(0);
        let is_absent = |selector: &&Selector| matches!(selector, Selector::Node(it) if nodes < *it);
        match unsupported(&step.action, cluster.env(), Some(self.programs.spec())) {
            Some(why) => Err(format!("the step cannot be carried out: {why}")),
            None if step.action.selectors().iter().any(is_absent) => Err("there is no such member".to_owned()),
            None if self.nemesis.is_quiesced() => Err("the scenario has ended all faults".to_owned()),
            None => Ok(step),
        }
    }

    async fn step(&self, toml: &str, waits: bool) -> Response {
        let step = self.parse(toml)?;
        if matches!(step.action, Action::Quiesce(_)) {
            return self.heal().await;
        }
        // A step that waits for a call would block the test suite that has yet to make the call.
        let waits = waits && !matches!(step.action, Action::LoseResponse(_) | Action::DelayRequest(_));
        if !waits && step.action.instance().is_some() {
            self.programs.require(&step.id, format!("{{ {} }}", Vec::from_iter(toml.lines()).join(", ")));
        }
        let id = step.id.clone();
        let began = self.nemesis.run_log.now();
        let task = tokio::spawn(Arc::clone(&self.nemesis).play(step));
        let find = |name: &str| {
            self.nemesis.run_log.lock().happenings.named(name).find(|event| event.step.as_ref() == Some(&id)).cloned()
        };
        while !task.is_finished() && (waits || find(STEP_EVENT).is_none()) {
            if began + SEARCH_TIMEOUT < self.nemesis.run_log.now() {
                self.programs.stop_searching(&id);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        match find("refused").and_then(|event| event.fields.get("reason").cloned()) {
            Some(reason) => Err(format!("the cluster rejected the step: {reason}")),
            None if task.is_finished() && find(STEP_EVENT).is_none_or(|it| it.fields.contains_key(MISSED)) => {
                Err("the step found nothing to act on".to_owned())
            }
            None => Ok(Value::Null),
        }
    }

    async fn heal(&self) -> Response {
        if !self.nemesis.is_quiesced() {
            self.nemesis.heal();
        }
        let since = self.nemesis.run_log.now();
        while !self.programs.has_served_since(since) {
            if since + HEAL_TIMEOUT < self.nemesis.run_log.now() {
                return Err(format!(
                    "not all members serve reads {} s after the faults have ended",
                    HEAL_TIMEOUT.as_secs()
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(Value::Null)
    }

    fn status(&self) -> Value {
        let cluster = &self.nemesis.cluster;
        let member = |number: u64| {
            let machine = cluster.machine(number);
            let name = format!("n{number}");
            let endpoint = cluster.advertised_url(number);
            let revision = machine.observer.with(|seen| seen.revision);
            json!({"name": name, "endpoint": endpoint, "running": machine.is_up(), "revision": revision})
        };
        json!({"leader": cluster.leader().map(|it| format!("n{it}")), "members": Vec::from_iter(cluster.numbers().map(member))})
    }
}
