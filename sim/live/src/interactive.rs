//! `evenkeel-live up`, and the commands that control a running cluster through its socket.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use evenkeel_check::program::inert;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::{note, temp_file_in, unwritable, writable};
use evenkeel_sim_engine::program::Spec;
use evenkeel_sim_engine::run::lifecycle::control::{Request, Response};
use evenkeel_sim_tools::cli::output::text::quoted;
use serde_json::{Value, json};

use crate::args::{DoArgs, Socket, UpArgs};
use crate::outcome::Status;
use crate::printer::Printer;
use crate::supervisor::{POLL_INTERVAL, Worker, Workers, is_interrupted, take_charge};
use crate::worker::{Job, Origin};
use crate::{setup, usage};

/// The number of members that `do member` can add.
const SPARE_MACHINES: u64 = 2;
/// How long `down` waits until the cluster is gone.
const DOWN_TIMEOUT: Duration = Duration::from_secs(60);

pub fn up(args: &UpArgs, out: &mut dyn Write) -> Result<Status, Error> {
    let mut env = setup::environment(&args.common)?;
    let spec = setup::programs(&args.common)?;
    env.spare_machines = SPARE_MACHINES;
    if let Some(path) = &args.env_file {
        writable(path)?;
    }
    let scenario = format!("scn = 2\nname = 'up'\n[cluster]\nnodes = {}", args.common.members);
    let programs = Spec { is_interactive: true, output: Some("/dev/stderr".into()), ..spec };
    let job = Job {
        title: "up".to_owned(),
        origin: Origin::Written,
        scenario,
        cell: 0,
        seed: 0,
        env,
        programs: Some(programs),
    };
    take_charge()?;
    let mut workers = Workers(vec![Worker::start(job)?]);
    let mut printer = Printer::new(&args.common, Vec::new(), out);
    let socket = workers.0[0].directory().join("control");
    let output = workers.0[0].take_output();
    let (ready, variables) = mpsc::sync_channel(1);
    std::thread::spawn(move || BufReader::new(output).lines().next().map(|line| ready.send(line)));
    let mut is_stopping = false;
    let mut env_file = None;
    let worker = loop {
        if let Ok(Ok(line)) = variables.try_recv()
            && args.common.command.is_empty()
        {
            let variables: Vec<(String, String)> = serde_json::from_str(&line).unwrap_or_default();
            let exports =
                Vec::from_iter(variables.iter().map(|(name, value)| format!("export {name}={}", quoted(value))))
                    .join("\n");
            env_file = args.env_file.as_deref().map(|path| EnvFile::write(path, &exports)).transpose()?.flatten();
            printer.say(&exports)?;
            printer.json(&json!({"type": "ready", "environment": Value::from_iter(variables)}))?;
            note(format_args!(
                "The cluster is ready. Inject faults with `evenkeel-live do`, and stop it with Ctrl-C or `evenkeel-live down`."
            ));
        }
        if is_interrupted() && !std::mem::replace(&mut is_stopping, true) {
            request(&socket, &Request::Stop)
                .map_err(|_| usage("interrupted; all processes of the test have been stopped"))?;
        }
        match workers.take_finished() {
            Some(worker) => break worker,
            None => std::thread::sleep(POLL_INTERVAL),
        }
    };
    drop(env_file);
    printer.run(&worker.finish()?, "")?;
    printer.finish()
}

/// The file of `--env-file`. It appears complete, and exists only while the cluster does.
struct EnvFile<'a>(&'a Path);

impl<'a> EnvFile<'a> {
    fn write(path: &'a Path, text: &str) -> Result<Option<EnvFile<'a>>, Error> {
        let write = || {
            // A pipe or a device must be neither replaced nor removed.
            if path.symlink_metadata().is_ok_and(|file| !file.is_file()) {
                return std::fs::write(path, format!("{text}\n")).map(|()| None);
            }
            let mut file = temp_file_in(path.parent().unwrap_or(Path::new(".")))?;
            writeln!(file, "{text}")?;
            file.persist(path)?;
            Ok(Some(EnvFile(path)))
        };
        write().map_err(|error: std::io::Error| unwritable(path, &error))
    }
}

impl Drop for EnvFile<'_> {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(self.0);
    }
}

fn path_of(socket: &Socket) -> Result<PathBuf, Error> {
    let path = socket.socket.clone().or(std::env::var_os("EVENKEEL_LIVE").map(PathBuf::from));
    path.ok_or_else(|| {
        usage("EVENKEEL_LIVE is not set: export the variables that `evenkeel-live up` prints, or use --socket")
    })
}

fn request(socket: &Path, request: &Request) -> Result<Value, Error> {
    let exchange = || -> std::io::Result<Response> {
        let mut stream = UnixStream::connect(socket)?;
        let mut line = String::new();
        writeln!(stream, "{}", json!(request))?;
        BufReader::new(stream).read_line(&mut line)?;
        serde_json::from_str(&line).map_err(|_| std::io::ErrorKind::UnexpectedEof.into())
    };
    let response =
        exchange().map_err(|error| usage(format!("no cluster responds at {}: {error}", socket.display())))?;
    response.map_err(|reason| usage(inert(&reason)))
}

pub fn send(socket: &Socket, command: &Request, out: &mut dyn Write) -> Result<Status, Error> {
    match request(&path_of(socket)?, command)? {
        Value::Null => {}
        value => writeln!(out, "{value:#}")?,
    }
    Ok(Status::Passed)
}

pub fn down(socket: &Socket, out: &mut dyn Write) -> Result<Status, Error> {
    let status = send(socket, &Request::Stop, out)?;
    let path = path_of(socket)?;
    let began = Instant::now();
    while path.exists() {
        if DOWN_TIMEOUT < began.elapsed() {
            return Err(usage(format!("the cluster is still stopping after {} s", DOWN_TIMEOUT.as_secs())));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(status)
}

pub fn step(args: &DoArgs, out: &mut dyn Write) -> Result<Status, Error> {
    if args.verb == "heal" && args.arguments.is_empty() {
        return send(&args.socket, &Request::Heal, out);
    }
    let verbs = Vec::from_iter(evenkeel_scenario::verb::names());
    if !verbs.contains(&args.verb.as_str()) {
        return Err(usage(format!("unknown step {:?}; the steps are {}", args.verb, verbs.join(", "))));
    }
    let mut step = toml::Table::from_iter([("do".to_owned(), args.verb.as_str().into())]);
    for argument in &args.arguments {
        let (key, value) =
            argument.split_once('=').ok_or_else(|| usage(format!("expected KEY=VALUE, but got {argument:?}")))?;
        // A key prefix or a release such as 3.6 is text, even if it looks like a number.
        let parsed = value.parse().ok().filter(|it: &toml::Value| it.is_str() || !["key", "to"].contains(&key));
        step.insert(key.trim().to_owned(), parsed.unwrap_or_else(|| value.into()));
    }
    let is_bare = |key: &str| key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let name = |key: &str| if is_bare(key) { key.to_owned() } else { toml::Value::from(key).to_string() };
    let lines = step.iter().map(|(key, value)| format!("{} = {value}\n", name(key)));
    send(&args.socket, &Request::Step { toml: lines.collect(), waits: !args.background }, out)
}
