//! Tests of the process as seen by its supervisor: exit codes, messages, signals and log output.

use std::io::{PipeReader, Read, Write, pipe};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::support::{Cluster, Node, READY, TEST_BUILD, TIMEOUT, evenkeel, program, run, server};

/// Exit code, standard output and standard error of `evenkeel ARGUMENTS`, which must end by itself.
fn ends(arguments: &[&str]) -> (Option<i32>, String, String) {
    let place = tempfile::tempdir().expect("a temporary directory");
    let output = run(evenkeel(arguments).current_dir(&place));
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("output is text");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Asserts that the server refuses to start, with this exit code and one line that contains all of `words`.
fn refused(arguments: &[&str], exit: i32, words: &[&str]) {
    let (code, _, stderr) = ends(arguments);
    assert_eq!(code, Some(exit), "{arguments:?}: {stderr}");
    let last = stderr.lines().last().unwrap_or_default();
    for word in words {
        assert!(last.contains(word), "{arguments:?}: {word:?} is missing in: {last}");
    }
}

/// The arguments of a cluster of one, and one more that overrides.
fn with<'a>(cluster: &'a Cluster, argument: &'a str) -> Vec<&'a str> {
    cluster.nodes[0].arguments().iter().map(String::as_str).chain([argument]).collect()
}

#[test]
fn an_unknown_flag_is_wrong_usage_and_names_the_nearest() {
    refused(&["--listen-cleint-urls=x"], 2, &["-listen-cleint-urls", "--listen-client-urls"]);
}

#[test]
fn a_stray_argument_is_refused() {
    refused(&["serve"], 1, &["serve"]);
}

#[test]
fn a_contradiction_is_refused() {
    refused(&with(&Cluster::new(1), "--initial-cluster=b=http://127.0.0.1:1"), 1, &["initial-cluster"]);
    refused(&["--listen-client-urls=ftp://127.0.0.1:1"], 1, &["listen-client-urls"]);
    refused(&["--heartbeat-interval=1000", "--election-timeout=1000"], 1, &["election-timeout"]);
}

#[test]
fn an_unreadable_configuration_file_is_refused() {
    refused(&["--config-file=/nonexistent/etcd.yaml"], 1, &["/nonexistent/etcd.yaml"]);
}

#[test]
fn version_and_help_are_answers() {
    let (code, version, _) = ends(&["--version"]);
    assert_eq!(code, Some(0));
    assert!(version.starts_with("etcd Version: 3.7."), "{version}");
    assert!(version.lines().any(|line| line.starts_with("Go OS/Arch: ")), "{version}");
    let commit = version.lines().find_map(|line| line.strip_prefix("Git SHA: ")).expect(&version);
    assert!(commit == "unknown" || commit.len() == 12 && u64::from_str_radix(commit, 16).is_ok(), "{commit}");
    let (code, help, _) = ends(&["--help"]);
    assert_eq!(code, Some(0));
    assert!(help.contains("--listen-client-urls"), "{help}");
}

#[test]
fn only_an_unoptimized_server_recommends_the_release_build() {
    for program in [TEST_BUILD.into(), server()] {
        let is_unoptimized = program.parent().is_some_and(|profile| profile.ends_with("debug"));
        let mut cluster = Cluster::new(1);
        cluster.nodes[0].program = program;
        cluster.start();
        let (_, log) = cluster.nodes[0].terminate();
        let warnings = log.lines().filter(|line| line.contains(r#""level":"warn""#) && line.contains("--release"));
        assert_eq!(warnings.count(), usize::from(is_unoptimized), "{log}");
    }
}

#[test]
fn a_used_port_is_named() {
    let cluster = Cluster::serving(1);
    let mut second = Cluster::new(1);
    let taken = cluster.nodes[0].endpoint.as_str();
    let client = format!("--listen-client-urls={taken}");
    refused(&with(&second, &client), 1, &["in use", taken, "--listen-client-urls"]);
    // Refused for the port alone: on its own ports it starts.
    second.start();
}

#[test]
fn a_used_data_directory_is_named() {
    let cluster = Cluster::serving(1);
    let taken = cluster.nodes[0].data().to_str().expect("readable");
    let data = format!("--data-dir={taken}");
    refused(&with(&Cluster::new(1), &data), 1, &[taken]);
}

/// Two processes would be one member, and vote twice.
#[test]
fn data_that_were_copied_from_another_member_are_refused() {
    let mut cluster = Cluster::serving(3);
    cluster.nodes.iter_mut().for_each(|node| drop(node.terminate()));
    let copied = cluster.nodes[0].data().to_str().expect("readable").to_owned();
    let member = &cluster.nodes[1];
    let arguments = member.arguments().iter().cloned().chain([format!("--data-dir={copied}")]);
    let arguments: Vec<String> = arguments.collect();
    refused(&arguments.iter().map(String::as_str).collect::<Vec<_>>(), 1, &[&copied, "same cluster"]);
}

#[test]
fn sigterm_ends_a_member_cleanly() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].start();
    let ready = cluster.nodes[0].logged(READY);
    assert!(ready.starts_with(r#"{"level":"info","ts":""#), "{ready}");
    let (status, log) = cluster.nodes[0].terminate();
    // Dying by the signal is what supervisors expect of etcd; a container's first process exits with 0.
    assert!(status.signal() == Some(15) || status.code() == Some(0), "{status}: {log}");
    assert!(log.contains(r#""msg":"closed etcd server""#), "{log}");
    assert!(!log.contains(r#""level":"error""#) && !log.contains(r#""level":"fatal""#), "{log}");
}

/// It asks its peers for a long time before it gives up.
#[test]
fn sigterm_ends_a_member_that_looks_for_its_cluster() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].add("--initial-cluster-state=existing");
    cluster.nodes[0].start();
    cluster.nodes[0].logged("failed to get cluster information");
    let (status, log) = cluster.nodes[0].terminate();
    assert!(status.signal() == Some(15) || status.code() == Some(0), "{status}: {log}");
    assert!(log.contains("received signal before the member had started"), "{log}");
}

#[test]
fn a_member_starts_again_where_it_stopped() {
    let mut cluster = Cluster::serving(1);
    for _ in 0..2 {
        cluster.nodes[0].terminate();
        cluster.start();
    }
}

/// Between two looks at something that will be so soon.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}: not in time");
        std::thread::sleep(LOOK_AGAIN);
    }
}

/// A server whose log, environment or service manager is the test's affair.
struct Server {
    child: Child,
    endpoint: String,
}

impl Server {
    fn start(node: &Node, prepare: impl FnOnce(&mut Command)) -> Server {
        let mut command = program(&node.program, node.arguments());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        prepare(&mut command);
        Server { child: command.spawn().expect("the server starts"), endpoint: node.endpoint.clone() }
    }

    fn is_healthy(&self) -> bool {
        let address = self.endpoint.strip_prefix("http://").expect("a URL");
        let ask = || {
            let mut stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            Ok::<_, std::io::Error>(answer.contains("true"))
        };
        ask().unwrap_or(false)
    }

    fn ends(&mut self) -> ExitStatus {
        let mut status = None;
        eventually("the end", || {
            status = self.child.try_wait().expect("it is our child");
            status.is_some()
        });
        status.expect("it has ended")
    }

    fn terminate(&mut self) -> ExitStatus {
        assert!(run(Command::new("kill").arg(self.child.id().to_string())).status.success());
        self.ends()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Each of these variables is worth a line in the log: together more than a pipe and the server's queue hold.
const NOISE: usize = 450;

fn make_noise(command: &mut Command) {
    for number in 0..NOISE {
        command.env(format!("ETCD_NOISE_{number}"), "x".repeat(4_000));
    }
}

fn text(mut pipe: PipeReader) -> String {
    let mut text = String::new();
    pipe.read_to_string(&mut text).expect("text");
    text
}

#[test]
fn a_log_that_nobody_reads_keeps_a_member_neither_from_answering_nor_from_ending() {
    let cluster = Cluster::new(1);
    let (log, writer) = pipe().expect("a pipe");
    let mut server = Server::start(&cluster.nodes[0], |command| {
        command.stderr(writer);
        make_noise(command);
    });
    eventually("an answer", || server.is_healthy());
    let status = server.terminate();
    assert!(status.signal() == Some(15) || status.code() == Some(0), "{status}");
    // Who reads now learns how much is missing, and how it ended.
    let log = text(log);
    let lost = log.lines().filter(|line| line.contains("dropped log lines")).map(|line| {
        let count = line.split(r#""lines":"#).nth(1).and_then(|rest| rest.trim_end_matches('}').parse::<usize>().ok());
        count.unwrap_or_else(|| panic!("no number in {line}"))
    });
    let lost = lost.sum::<usize>();
    let noise = log.matches("ETCD_NOISE_").count();
    assert!(0 < lost && noise < NOISE && NOISE <= noise + lost, "{noise} lines are there, {lost} were lost");
    assert!(log.lines().last().is_some_and(|line| line.contains("closed etcd server")), "{:?}", log.lines().last());
}

/// How long three members are kept busy.
const LOAD: Duration = Duration::from_secs(3);
/// No write takes as long as that, even where all members and their clients share two slow cores.
const WRITE_MAX: Duration = Duration::from_millis(1_500);
const CLIENTS: usize = 32;

/// Each write is worth a line in every log.
#[tokio::test(flavor = "multi_thread")]
async fn logs_that_nobody_reads_cost_three_members_no_request_and_no_leader() {
    let cluster = Cluster::new(3);
    let start = |node| {
        let (log, writer) = pipe().expect("a pipe");
        let server = Server::start(node, |command| {
            command.arg("--warning-apply-duration=1ns").stderr(writer);
            make_noise(command);
        });
        (server, log)
    };
    let mut servers: Vec<_> = cluster.nodes.iter().map(start).collect();
    eventually("a leader", || servers.iter().all(|(server, _)| server.is_healthy()));
    let end = Instant::now() + LOAD;
    let load = cluster.endpoints().into_iter().cycle().take(CLIENTS).map(async |endpoint| {
        let mut client = etcd_client::Client::connect([endpoint], None).await.expect("it serves");
        let mut terms = Vec::new();
        let mut took = Vec::new();
        while Instant::now() < end {
            let asked = Instant::now();
            let answer = client.put("key", "value", None).await.expect("no request fails");
            took.push(asked.elapsed());
            terms.push(answer.header().expect("a header").raft_term());
        }
        (terms, took)
    });
    let (terms, took): (Vec<_>, Vec<_>) = futures_util::future::join_all(load).await.into_iter().unzip();
    let terms = terms.concat();
    let mut took = took.concat();
    took.sort_unstable();
    println!("{} writes, median {:?}, longest {:?}", took.len(), took[took.len() / 2], took[took.len() - 1]);
    assert!(terms.iter().all(|term| *term == terms[0]), "another leader was elected");
    assert!(took[took.len() - 1] < WRITE_MAX, "a write took {:?}", took[took.len() - 1]);
    for (server, _) in &mut servers {
        server.terminate();
    }
}

#[test]
fn a_log_that_was_closed_is_no_reason_to_end() {
    let cluster = Cluster::new(1);
    let (log, writer) = pipe().expect("a pipe");
    drop(log);
    let mut server = Server::start(&cluster.nodes[0], |command| {
        command.stderr(writer);
    });
    eventually("an answer", || server.is_healthy());
    let status = server.terminate();
    assert!(status.signal() == Some(15) || status.code() == Some(0), "{status}");
}

/// One that hangs does not silence the others, and the last words are in all that take them.
#[test]
fn every_output_gets_the_log_whatever_the_others_do() {
    let cluster = Cluster::new(1);
    let path = cluster.directory().join("log");
    let (_unread, writer) = pipe().expect("a pipe");
    let mut server = Server::start(&cluster.nodes[0], |command| {
        let outputs = format!("--log-outputs=stdout,stderr,/dev/full,{}", path.display());
        command.arg(outputs).stdout(writer);
        make_noise(command);
    });
    eventually("an answer", || server.is_healthy());
    server.terminate();
    let log = std::fs::read_to_string(path).expect("a log");
    assert!(log.contains(READY) && log.lines().last().is_some_and(|line| line.contains("closed etcd server")), "{log}");
}

#[test]
fn a_refusal_ends_the_process_although_nobody_reads_it() {
    for (argument, exit, word) in [("--nonsense", 2, "-nonsense"), ("--name=a", 1, "fatal")] {
        let (log, mut writer) = pipe().expect("a pipe");
        let room = rustix::pipe::fcntl_getpipe_size(&writer).expect("a size");
        writer.write_all(&vec![b'\n'; room]).expect("so much fits");
        let cluster = Cluster::new(1);
        let mut server = Server::start(&cluster.nodes[0], |command| {
            command.arg("--initial-cluster=b=http://127.0.0.1:1").arg(argument).stderr(writer);
        });
        assert_eq!(server.ends().code(), Some(exit), "{argument}");
        assert!(text(log).contains(word), "{argument}");
    }
}

/// A service manager that listens to one process.
struct Manager {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Manager {
    fn new(cluster: &Cluster, name: &str) -> Manager {
        let path = cluster.directory().join(name);
        let socket = UnixDatagram::bind(&path).expect("a socket");
        Manager { socket, path }
    }

    /// Has a process report here, and give a sign of life twice in `usec`.
    fn supervise(&self, command: &mut Command, usec: u64) {
        command.env("NOTIFY_SOCKET", &self.path).env("WATCHDOG_USEC", usec.to_string());
        command.env_remove("WATCHDOG_PID");
    }

    /// The next message, unless there is none for so long.
    fn next(&self, timeout: Duration) -> Option<String> {
        self.socket.set_read_timeout(Some(timeout)).expect("a time");
        let mut message = [0; 4096];
        let length = self.socket.recv(&mut message).ok()?;
        Some(String::from_utf8(message[..length].to_vec()).expect("text"))
    }

    /// Everything up to the first message with `text`.
    fn until(&self, text: &str) -> String {
        let mut all = String::new();
        let deadline = Instant::now() + TIMEOUT;
        while !all.contains(text) {
            let message = self.next(deadline.saturating_duration_since(Instant::now()).max(LOOK_AGAIN));
            all += &message.unwrap_or_else(|| panic!("no {text:?} in time: {all}"));
        }
        all
    }
}

#[test]
fn the_service_manager_hears_how_a_member_fares() {
    let cluster = Cluster::new(1);
    let manager = Manager::new(&cluster, "manager");
    let mut server = Server::start(&cluster.nodes[0], |command| manager.supervise(command, 100_000));
    let start = manager.until("READY=1\n");
    assert!(start.contains("STATUS=starting") && start.contains("EXTEND_TIMEOUT_USEC="), "{start}");
    assert!(start.contains("STATUS=serving clients; leader in term "), "{start}");
    for _ in 0..20 {
        manager.until("WATCHDOG=1\n");
    }
    server.terminate();
    let end = manager.until("STOPPING=1\n");
    assert!(end.contains("EXTEND_TIMEOUT_USEC=") && end.contains("STATUS=shutting down\n"), "{end}");
}

#[test]
fn a_watchdog_that_waits_for_another_process_hears_nothing() {
    let cluster = Cluster::new(1);
    let manager = Manager::new(&cluster, "manager");
    let mut server = Server::start(&cluster.nodes[0], |command| {
        manager.supervise(command, 1_000);
        command.env("WATCHDOG_PID", "1");
    });
    manager.until("READY=1\n");
    server.terminate();
    let rest = manager.until("STOPPING=1\n");
    assert!(!rest.contains("WATCHDOG=1"), "{rest}");
}

/// Returns a single member whose server has failpoints, which a release build lacks.
#[cfg(feature = "mutants")]
fn with_failpoints() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].program = TEST_BUILD.into();
    cluster
}

/// Three writes one after the other. The first may stop a task, and the others wait for it.
#[cfg(feature = "mutants")]
fn write(endpoint: &str) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut client = etcd_client::Client::connect([endpoint], None).await.expect("it serves");
        for _ in 0..3 {
            let _ = tokio::time::timeout(Duration::from_millis(300), client.put("k", "v", None)).await;
        }
    });
}

/// What a task says when it panics, and why the process ends, is there for who reads later.
#[cfg(feature = "mutants")]
#[test]
fn the_last_words_before_a_crash_wait_for_a_reader() {
    let cluster = with_failpoints();
    let place = cluster.directory().join("place");
    let (log, writer) = pipe().expect("a pipe");
    let mut server = Server::start(&cluster.nodes[0], |command| {
        command.env("EVENKEEL_STAND_AT", &place).stderr(writer);
        make_noise(command);
    });
    eventually("an answer", || server.is_healthy());
    std::fs::write(&place, "apply.before_batch panics").expect("a file");
    write(&server.endpoint);
    assert_eq!(server.ends().code(), Some(1));
    let log = text(log);
    assert!(log.contains("panicked at") && log.contains("planted at apply.before_batch"), "{log}");
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains(r#""level":"fatal""#) && last.contains("the apply task has panicked"), "{last}");
}

/// Whatever a task waits for, and also when it takes its thread along.
#[cfg(feature = "mutants")]
#[test]
fn a_member_with_a_stuck_task_gives_no_sign_of_life() {
    let stuck = |(point, how, task): (&str, &str, &str)| {
        let cluster = with_failpoints();
        let manager = Manager::new(&cluster, "manager");
        let place = cluster.directory().join("place");
        let server = Server::start(&cluster.nodes[0], |command| {
            manager.supervise(command, 100_000);
            command.env("EVENKEEL_STAND_AT", &place);
        });
        manager.until("READY=1\n");
        manager.until("WATCHDOG=1\n");
        std::fs::write(&place, format!("{point} {how}")).expect("a file");
        write(&server.endpoint);
        manager.until(&format!("STATUS=stuck: its {task} task makes no progress\n"));
        // Twenty times what the manager waits for.
        let sign = std::iter::from_fn(|| manager.next(Duration::from_secs(2))).find(|text| text.contains("WATCHDOG=1"));
        assert_eq!(sign, None, "{point} {how}");
    };
    let cases = [
        ("node.sent", "waits", "driver"),
        ("wal.before_write", "waits", "log"),
        ("apply.before_batch", "waits", "apply"),
        ("apply.before_batch", "blocks", "apply"),
    ];
    std::thread::scope(|scope| cases.into_iter().for_each(|case| drop(scope.spawn(move || stuck(case)))));
}
