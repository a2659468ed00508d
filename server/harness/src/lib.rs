//! Runs real server processes on the loopback interface for the end-to-end tests.
//!
//! A [`Node`] is one `evenkeel` process with its own directory and ports. A [`Cluster`] is a set of nodes that are
//! configured as peers. These helpers do not sleep to wait: a node is up once it has logged that it is ready. Dropping
//! either type kills the remaining processes and removes their files.
//!
//! This crate does not depend on the server, so that `scripts/check-quick` can test a binary without compiling it again.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "starts real processes, reads their real files"
)]

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use tempfile::TempDir;

pub mod web;

/// Returns the server under test: the one that `EVENKEEL_TEST_SERVER` names, or else the one that Cargo built last with
/// the profile of this test.
pub fn server() -> PathBuf {
    if let Some(named) = std::env::var_os("EVENKEEL_TEST_SERVER") {
        return named.into();
    }
    let test = std::env::current_exe().expect("a test knows its own program");
    let profile = test.ancestors().find(|directory| directory.join(".cargo-lock").exists());
    let built = profile.expect("this test is outside Cargo's directories; set EVENKEEL_TEST_SERVER").join("evenkeel");
    assert!(built.exists(), "{} is missing; run `cargo build -p evenkeel`", built.display());
    built
}

/// Time for anything that happens at once on an idle machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The line by which a member says that it serves.
pub const READY: &str = "ready to serve client requests";

/// Ports below the range from which the kernel takes those of outgoing connections.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// A port of loopback that nobody listens on, and that no test program which still runs has handed out.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id().wrapping_mul(61) % u32::from(PORTS.end - PORTS.start)) as u16;
    for _ in PORTS {
        let port = PORTS.start + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % (PORTS.end - PORTS.start);
        // Its namesake in UDP is the claim, also while no server listens.
        if let Ok(claim) = UdpSocket::bind(("127.0.0.1", port))
            && TcpListener::bind(("127.0.0.1", port)).is_ok()
        {
            std::mem::forget(claim);
            return port;
        }
    }
    panic!("no free port in {PORTS:?}");
}

/// The server's program with these arguments and no `ETCD_…` environment.
pub fn evenkeel<A: AsRef<std::ffi::OsStr>>(arguments: impl IntoIterator<Item = A>) -> Command {
    program(&server(), arguments)
}

/// The program at `path` with these arguments and no `ETCD_…` environment.
pub fn program<A: AsRef<std::ffi::OsStr>>(path: &Path, arguments: impl IntoIterator<Item = A>) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD_")) {
        command.env_remove(name);
    }
    command.args(arguments).stdin(Stdio::null());
    command
}

/// Head and body of what a port answers over HTTP.
pub fn page(endpoint: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(endpoint.trim_start_matches("http://")).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).expect("it reads");
    std::io::read_to_string(stream).expect("it answers in text")
}

/// Runs a command to its end.
pub fn run(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"))
}

/// A process whose log is read as it is written.
struct Process {
    child: Child,
    lines: Receiver<String>,
    log: Vec<String>,
}

impl Process {
    fn start(mut command: Command) -> Process {
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the server starts");
        let stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Process { child, lines, log: Vec::new() }
    }

    /// Reads the log until a line contains `text`. `None` when the process closed its log without saying so.
    fn line(&mut self, text: &str) -> Option<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.log.push(line);
                    if let Some(line) = self.log.last().filter(|line| line.contains(text)) {
                        return Some(line.clone());
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => panic!("no line with {text:?} in time:\n{}", self.log.join("\n")),
            }
        }
    }

    fn wait(&mut self) -> ExitStatus {
        // Its log ends when it ends; waiting for that has a time limit, waiting for a process has none.
        while self.line("\0 never in a line").is_some() {}
        self.child.wait().expect("it is our child")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            self.log.extend(self.lines.try_iter());
            let tail = self.log.len().saturating_sub(20);
            eprintln!("--- end of a server's log (pid {}):\n{}", self.child.id(), self.log[tail..].join("\n"));
        }
    }
}

/// One member: its arguments, its directory, and its process while it runs.
pub struct Node {
    /// Its `--name`.
    pub name: String,
    /// `http://127.0.0.1:PORT`, for clients.
    pub endpoint: String,
    /// The same for members.
    pub peer: String,
    /// The server's program, from its next start on.
    pub program: PathBuf,
    arguments: Vec<String>,
    data: PathBuf,
    environment: Vec<(&'static str, PathBuf)>,
    process: Option<Process>,
}

impl Node {
    fn new(name: &str, data: PathBuf, client: u16, peer: u16, members: &str) -> Node {
        let endpoint = format!("http://127.0.0.1:{client}");
        let peer = format!("http://127.0.0.1:{peer}");
        let flags = [
            ("name", name),
            ("data-dir", data.to_str().expect("temporary directories have readable names")),
            ("listen-client-urls", &endpoint),
            ("advertise-client-urls", &endpoint),
            ("listen-peer-urls", &peer),
            ("initial-advertise-peer-urls", &peer),
            ("initial-cluster", members),
        ];
        let arguments = flags.map(|(flag, value)| format!("--{flag}={value}")).to_vec();
        Node {
            name: name.to_owned(),
            endpoint,
            peer,
            program: server(),
            arguments,
            data,
            environment: Vec::new(),
            process: None,
        }
    }

    /// The arguments it is started with.
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    /// Adds an argument for its next starts; it overrides an earlier one for the same flag.
    pub fn add(&mut self, argument: &str) {
        self.arguments.push(argument.to_owned());
    }

    /// Gives it other ports, as if its machine had a new address: in every flag, but not in its data.
    pub fn moves(&mut self) {
        for old in [self.endpoint.clone(), self.peer.clone()] {
            let new = format!("http://127.0.0.1:{}", free_port());
            for text in self.arguments.iter_mut().chain([&mut self.endpoint, &mut self.peer]) {
                *text = text.replace(&old, &new);
            }
        }
    }

    /// Writes `to` for `from` in all its URLs, and those that it has of others.
    pub fn rewrite_urls(&mut self, from: &str, to: &str) {
        for text in self.arguments.iter_mut().chain([&mut self.endpoint, &mut self.peer]) {
            *text = text.replace(from, to);
        }
    }

    /// Sets a variable of its environment from its next start on.
    pub fn environment(&mut self, name: &'static str, value: &Path) {
        self.environment.push((name, value.to_owned()));
    }

    /// Its data directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("it runs").child.id()
    }

    /// Starts it without waiting.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        let mut command = program(&self.program, &self.arguments);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        self.process = Some(Process::start(command));
    }

    /// Waits until it has logged a line with `text`, and returns that line.
    pub fn logged(&mut self, text: &str) -> String {
        let process = self.process.as_mut().expect("it runs");
        process.line(text).unwrap_or_else(|| panic!("{} ended before it said {text:?}", self.name))
    }

    /// Waits for the process to exit, and returns its exit status and its whole log.
    pub fn ends(&mut self) -> (ExitStatus, String) {
        let mut process = self.process.take().expect("it runs");
        let status = process.wait();
        (status, process.log.join("\n"))
    }

    /// Returns whether it was started and has not ended.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|it| it.child.try_wait().expect("it is our child").is_none())
    }

    /// Empties its disk.
    pub fn wipe(&self) {
        std::fs::remove_dir_all(&self.data).expect("the directory is there");
    }

    /// SIGKILL, and the end of it.
    pub fn kill(&mut self) {
        self.process.take().expect("it runs").child.kill().expect("it is our child");
    }

    /// SIGKILL; returns the whole log.
    pub fn killed(&mut self) -> String {
        self.signal("-KILL");
        self.ends().1
    }

    /// SIGSTOP: it does nothing more, and its connections stay, until [`Node::resume`].
    pub fn pause(&self) {
        self.signal("-STOP");
    }

    /// SIGCONT.
    pub fn resume(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let sent = run(Command::new("kill").args([signal, &self.pid().to_string()]));
        assert!(sent.status.success(), "{sent:?}");
    }

    /// SIGTERM; returns how it ended and the whole log.
    pub fn terminate(&mut self) -> (ExitStatus, String) {
        let mut process = self.process.take().expect("it runs");
        let sent = run(Command::new("kill").arg(process.child.id().to_string()));
        assert!(sent.status.success(), "{sent:?}");
        let status = process.wait();
        (status, process.log.join("\n"))
    }
}

/// Members that know each other, in a directory that goes away with them.
pub struct Cluster {
    /// By start order; names are n1, n2, …
    pub nodes: Vec<Node>,
    directory: TempDir,
}

impl Cluster {
    /// A cluster of `size` members, not started.
    pub fn new(size: usize) -> Cluster {
        let directory = TempDir::with_prefix("evenkeel-").expect("a temporary directory can be made");
        let ports: Vec<(u16, u16)> = (0..size).map(|_| (free_port(), free_port())).collect();
        let name = |index: usize| format!("n{}", index + 1);
        let member = |(index, (_, peer)): (usize, &(u16, u16))| format!("{}=http://127.0.0.1:{peer}", name(index));
        let members = ports.iter().enumerate().map(member).collect::<Vec<_>>().join(",");
        let node = |(index, &(client, peer)): (usize, &(u16, u16))| {
            Node::new(&name(index), directory.path().join(name(index)), client, peer, &members)
        };
        Cluster { nodes: ports.iter().enumerate().map(node).collect(), directory }
    }

    /// One more, not started: it will join those that are there. Returns its place.
    pub fn join(&mut self) -> usize {
        let name = format!("n{}", self.nodes.len() + 1);
        let client = free_port();
        let peer = free_port();
        let there = self.nodes.iter().map(|node| format!("{}={}", node.name, node.peer));
        let members: Vec<String> = there.chain([format!("{name}=http://127.0.0.1:{peer}")]).collect();
        let mut node = Node::new(&name, self.directory.path().join(&name), client, peer, &members.join(","));
        node.add("--initial-cluster-state=existing");
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// A cluster of `size` members that serves.
    pub fn serving(size: usize) -> Cluster {
        let mut cluster = Cluster::new(size);
        cluster.start();
        cluster
    }

    /// A place for a test's other files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts every member and waits until all serve.
    pub fn start(&mut self) {
        self.nodes.iter_mut().for_each(Node::start);
        for node in &mut self.nodes {
            node.logged(READY);
        }
    }

    /// What clients connect to.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.endpoint.clone()).collect()
    }
}
