//! Runs the instances inside a test binary that uses `evenkeel-test`, the *guest*, in simulated time.
//!
//! The simulator and the guest take turns over a socket. An instance gets a turn when it has input or its next timer is
//! due, and simulated time stands still until the instance is idle again.

#![allow(clippy::disallowed_methods, reason = "starts a real process, and opens the file for its output")]

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use evenkeel_sim_base::os::fork::dies_with_its_parent;
use evenkeel_test_protocol::{GUEST, Kind, Message, NEVER};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;

use super::Programs;
use crate::cluster::Cluster;

/// The real time that one turn may take.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
/// The bytes for an instance that can wait for its next turn, like a socket's receive buffer.
const INPUT_BYTES_MAX: usize = 1 << 20;
/// The bytes of a connection that the instance may send ahead of its tap. Flow control keeps them far below this.
const OUTPUT_BYTES_MAX: usize = 256 << 20;

#[derive(Default)]
struct Mailbox {
    input: Vec<Message>,
    input_bytes: usize,
    /// The taps that wait until `input` has been delivered.
    writers: Vec<Waker>,
    is_paused: bool,
    timer: Option<Duration>,
}

/// The bytes that an instance has sent on one connection.
#[derive(Default)]
struct Output {
    instance: usize,
    bytes: BytesMut,
    is_closed: bool,
    reader: Option<Waker>,
}

#[derive(Default)]
struct Shared {
    mailboxes: Mutex<Vec<Mailbox>>,
    outputs: Mutex<BTreeMap<u64, Output>>,
    has_input: Notify,
    child: Mutex<Option<Child>>,
}

/// Locks a mutex and ignores poisoning, because streams are also dropped while a panic unwinds.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn post(&self, instance: usize, kind: Kind, number: u64, data: &[u8]) {
        let mailbox = &mut locked(&self.mailboxes)[instance];
        mailbox.input_bytes += data.len();
        mailbox.input.push(Message { kind, instance: instance as u32, number, data: data.to_vec() });
        self.has_input.notify_one();
    }

    fn output(&self, connection: u64, change: impl FnOnce(&mut Output)) {
        if let Some(output) = locked(&self.outputs).get_mut(&connection) {
            change(output);
            output.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    fn close_all(&self, instance: usize) {
        let open: Vec<u64> =
            locked(&self.outputs).iter().filter(|(_, it)| it.instance == instance).map(|it| *it.0).collect();
        open.into_iter().for_each(|connection| self.output(connection, |output| output.is_closed = true));
    }
}

pub(super) struct Host(Arc<Shared>);

impl Host {
    pub fn new(instances: usize) -> Host {
        let mailboxes = Mutex::new((0..instances).map(|_| Mailbox::default()).collect());
        Host(Arc::new(Shared { mailboxes, ..Shared::default() }))
    }

    /// Starts the guest.
    pub async fn open(&self, programs: &Arc<Programs>) -> Result<(), String> {
        let socket = self.spawn(programs).map_err(|error| format!("cannot start the test binary: {error}"))?;
        let driver =
            Driver { programs: Arc::clone(programs), shared: Arc::clone(&self.0), socket: BufReader::new(socket) };
        programs.cluster.spawn(driver.run());
        Ok(())
    }

    fn spawn(&self, programs: &Programs) -> io::Result<UnixStream> {
        let (name, arguments) = programs.spec.programs[0].command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let (mut ours, theirs) = UnixStream::pair()?;
        let output = File::create(programs.spec.output.as_deref().unwrap_or("/dev/null".as_ref()))?;
        let mut command = Command::new(name);
        command.args(arguments).env(GUEST, "1").stdin(Stdio::from(OwnedFd::from(theirs)));
        command.stdout(output.try_clone()?).stderr(output);
        dies_with_its_parent(&mut command);
        *locked(&self.0.child) = Some(command.spawn()?);
        ours.set_read_timeout(Some(TURN_TIMEOUT))?;
        let endpoints: Vec<String> =
            programs.cluster.numbers().map(|number| programs.cluster.client_url(number)).collect();
        let seed = programs.draws.draw(programs.draws.label("program/seed"));
        ours.write_all(
            &Message { kind: Kind::Begin, instance: 0, number: seed, data: endpoints.join(",").into() }.encode(),
        )?;
        Ok(ours)
    }

    pub fn start(&self, _: &Arc<Programs>, instance: usize) -> Result<(), String> {
        self.0.post(instance, Kind::Start, 0, &[]);
        Ok(())
    }

    /// Does nothing, because a guest's assertions arrive with its turns.
    pub fn read_assertions(&self, _: &Programs) {}

    pub fn pause(&self, instance: usize, is_paused: bool) {
        locked(&self.0.mailboxes)[instance].is_paused = is_paused;
        self.0.has_input.notify_one();
    }

    pub fn kill(&self, instance: usize) {
        self.pause(instance, false);
        self.0.post(instance, Kind::Exit, 0, &[]);
        self.0.close_all(instance);
    }

    pub async fn stop(&self) {
        if let Some(mut child) = locked(&self.0.child).take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// Gives the instances their turns.
struct Driver {
    programs: Arc<Programs>,
    shared: Arc<Shared>,
    socket: BufReader<UnixStream>,
}

impl Driver {
    async fn run(mut self) {
        let time = self.programs.run_log.time().clone();
        let instances = self.programs.spec.instances().count();
        while !self.programs.state().is_closed {
            for instance in 0..instances {
                let Err(error) = self.turn(instance, time.now()) else { continue };
                let name = self.programs.state().instances[instance].name.clone();
                return self.programs.give_up(match error.kind() {
                    io::ErrorKind::WouldBlock => {
                        format!(
                            "{name} did not yield for {} s: it blocks its thread or loops without `await`",
                            TURN_TIMEOUT.as_secs()
                        )
                    }
                    io::ErrorKind::Other => format!("{name} {error}"),
                    _ => format!(
                        "the test binary ended in a turn of {name}: the test must reach `Sim::run` in every process"
                    ),
                });
            }
            let timer =
                locked(&self.shared.mailboxes).iter().filter(|it| !it.is_paused).filter_map(|it| it.timer).min();
            tokio::select! {
                biased;
                () = self.shared.has_input.notified() => {}
                () = time.alarm(timer.unwrap_or_default()), if timer.is_some() => {}
            }
        }
    }

    /// Runs an instance until it is idle, if it has anything to do.
    fn turn(&mut self, instance: usize, now: Duration) -> io::Result<()> {
        let mailbox = {
            let mailbox = &mut locked(&self.shared.mailboxes)[instance];
            if mailbox.is_paused || mailbox.input.is_empty() && mailbox.timer.is_none_or(|timer| now < timer) {
                return Ok(());
            }
            std::mem::take(mailbox)
        };
        mailbox.writers.into_iter().for_each(Waker::wake);
        let turn =
            Message { kind: Kind::Turn, instance: instance as u32, number: now.as_nanos() as u64, data: Vec::new() };
        let bytes: Vec<Vec<u8>> = mailbox.input.iter().chain([&turn]).map(Message::encode).collect();
        self.socket.get_mut().write_all(&bytes.concat())?;
        loop {
            let Message { kind, number, data, .. } = Message::read(&mut self.socket)?;
            let text = || String::from_utf8_lossy(&data).into_owned();
            match kind {
                Kind::Turn => {
                    locked(&self.shared.mailboxes)[instance].timer =
                        (number != NEVER).then(|| Duration::from_nanos(number));
                    return Ok(());
                }
                Kind::Connect => {
                    let member = data.first().map_or(0, |member| u64::from(*member));
                    locked(&self.shared.outputs).insert(number, Output { instance, ..Output::default() });
                    let stream = Box::new(Stream { shared: Arc::clone(&self.shared), instance, connection: number });
                    self.programs.cluster.spawn(Arc::clone(&self.programs).tap(instance, member, stream));
                }
                Kind::Data => {
                    let mut length = 0;
                    self.shared.output(number, |output| {
                        output.bytes.extend_from_slice(&data);
                        length = output.bytes.len();
                    });
                    if OUTPUT_BYTES_MAX < length {
                        return Err(io::Error::other(format!("sent {} MiB that no member has read", length >> 20)));
                    }
                }
                Kind::Close => self.shared.output(number, |output| output.is_closed = true),
                Kind::Assert => self.programs.stated(instance, &data),
                Kind::Exit => {
                    self.shared.close_all(instance);
                    self.programs.exited(instance, (!data.is_empty()).then(text));
                }
                Kind::Escape | Kind::Begin | Kind::Start => return Err(io::Error::other(text())),
            }
        }
    }
}

/// The tap's end of a connection of an instance.
struct Stream {
    shared: Arc<Shared>,
    instance: usize,
    connection: u64,
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut outputs = locked(&self.shared.outputs);
        let output = outputs.get_mut(&self.connection).expect("a stream has an output until it is dropped");
        if output.bytes.is_empty() && !output.is_closed {
            output.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = output.bytes.len().min(into.remaining());
        into.put_slice(&output.bytes[..count]);
        output.bytes.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let is_full = |mailbox: &&mut Mailbox| INPUT_BYTES_MAX <= mailbox.input_bytes;
        if let Some(mailbox) = locked(&self.shared.mailboxes).get_mut(self.instance).filter(is_full) {
            mailbox.writers.push(cx.waker().clone());
            return Poll::Pending;
        }
        self.shared.post(self.instance, Kind::Data, self.connection, bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        locked(&self.shared.outputs).remove(&self.connection);
        self.shared.post(self.instance, Kind::Close, self.connection, &[]);
    }
}
