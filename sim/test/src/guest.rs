//! Runs the instances of one run, each on a single-threaded tokio runtime of its own, in the turns that the simulator
//! gives them.
#![allow(clippy::disallowed_methods, reason = "starts the thread on which time and randomness are simulated")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::task::Poll;
use std::time::Duration;

use evenkeel_test_protocol::{Kind, Message, NEVER};
use tokio::runtime::{Builder, Runtime};

use crate::interpose::{EFFECTS, NOW, RANDOM};
use crate::{Instance, Main, Program};

/// The stack size of the instances' thread.
const STACK_BYTES: usize = 64 << 20;

thread_local! {
    /// The messages of the current turn.
    static OUTPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// The first panic of the current turn, in any task.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Adds a message to the output of the current turn.
pub fn send(kind: Kind, number: u64, data: impl Into<Vec<u8>>) {
    OUTPUT.with_borrow_mut(|output| output.extend(Message { kind, instance: 0, number, data: data.into() }.encode()));
}

/// Serves the simulator until it ends the run, and then exits the process.
pub fn serve(programs: Vec<Program>) -> ! {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let place = info.location().map(|it| format!(" at {}:{}", it.file(), it.line())).unwrap_or_default();
        let text = info.payload_as_str().unwrap_or("no message");
        PANIC.with_borrow_mut(|first| _ = first.get_or_insert(format!("panicked{place} ({text})")));
        print(info);
    }));
    // A thread seeds its hash maps when it first needs one, so only a new thread gets the simulated random numbers.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || take_turns(&programs));
    let _ = thread.map(std::thread::JoinHandle::join);
    std::process::exit(0)
}

fn take_turns(programs: &[Program]) -> io::Result<()> {
    let mut socket = BufReader::new(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?));
    let begin = Message::read(&mut socket)?;
    let endpoints: Vec<String> = String::from_utf8_lossy(&begin.data).split(',').map(str::to_owned).collect();
    let members = endpoints.iter().filter_map(|url| url.strip_prefix("http://")?.parse().ok()).collect();
    EFFECTS.with_borrow_mut(|effects| effects.members = members);
    RANDOM.set(begin.number);
    let instances: Vec<_> = programs.iter().flat_map(|it| (1..=it.count).map(move |number| (it, number))).collect();
    let mut processes: Vec<Option<Process>> = instances.iter().map(|_| None).collect();
    let mut input = Vec::new();
    let mut connections = 0;
    loop {
        let turn = Message::read(&mut socket)?;
        if turn.kind != Kind::Turn {
            input.push(turn);
            continue;
        }
        let now = Duration::from_nanos(turn.number);
        let process = &mut processes[turn.instance as usize];
        NOW.set(Some(now));
        for Message { kind, number: connection, data, .. } in input.drain(..) {
            match (kind, process.as_mut().and_then(|process| process.connections.get_mut(&connection))) {
                (Kind::Start, _) => {
                    let (program, number) = instances[turn.instance as usize];
                    let name =
                        if program.count == 1 { program.name.clone() } else { format!("{}{number}", program.name) };
                    let runtime = Builder::new_current_thread().enable_all().build()?;
                    #[allow(clippy::async_yields_async, reason = "the result is the handle of a spawned task")]
                    let main = runtime
                        .block_on(async { (program.main)(Instance { name, number, endpoints: endpoints.clone() }) });
                    *process = Some(Process { main, runtime, connections: BTreeMap::new() });
                }
                (Kind::Exit, _) => process.take().into_iter().for_each(Process::discard),
                (Kind::Data, Some(connection)) => connection.unsent.extend(data),
                (Kind::Close, Some(connection)) => connection.is_closed = true,
                _ => {}
            }
        }
        let timer = match process.as_mut().map(|process| process.turn(&mut connections)) {
            Some(Ok(timer)) => timer,
            Some(Err(failure)) => {
                send(Kind::Exit, 0, failure);
                process.take().into_iter().for_each(Process::discard);
                None
            }
            None => None,
        };
        if let Some(what) = EFFECTS.with_borrow_mut(|effects| effects.escape.take()) {
            // Whatever else the program has done in this turn, such as failing, may be a consequence.
            OUTPUT.take();
            send(Kind::Escape, 0, what);
        }
        send(Kind::Turn, timer.map_or(NEVER, |timer| (now + timer).as_nanos() as u64), []);
        socket.get_mut().write_all(&OUTPUT.take())?;
    }
}

/// The simulator's end of a connection.
struct Connection {
    socket: UnixStream,
    /// The bytes for the instance that did not fit into the socket yet.
    unsent: Vec<u8>,
    is_closed: bool,
}

/// One process incarnation of an instance.
struct Process {
    main: Main,
    runtime: Runtime,
    connections: BTreeMap<u64, Connection>,
}

impl Process {
    /// Runs until the instance is idle, and returns the time until its next timer. The error means that it has ended,
    /// and says how it failed unless it is empty.
    fn turn(&mut self, connections: &mut u64) -> Result<Option<Duration>, String> {
        self.exchange(connections);
        loop {
            let state = self.run_until_idle();
            if !self.exchange(connections) || state.is_err() {
                return state;
            }
        }
    }

    fn run_until_idle(&mut self) -> Result<Option<Duration>, String> {
        EFFECTS.with_borrow_mut(|effects| (effects.idle, effects.polls) = (None, 0));
        let driver = poll_fn(|cx| {
            if let Some(timer) = EFFECTS.with_borrow_mut(|effects| effects.idle.take()) {
                return Poll::Ready(Ok(timer));
            }
            EFFECTS.with_borrow_mut(|effects| effects.driver = Some(cx.waker().clone()));
            self.main
                .as_mut()
                .poll(cx)
                .map(|error| Err(error.map(|it| format!("returned an error ({it})")).unwrap_or_default()))
        });
        let state = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.runtime.block_on(driver)));
        PANIC.take().map_or_else(|| state.unwrap_or_else(|_| Err("panicked".to_owned())), Err)
    }

    /// Moves bytes between the sockets and the simulator. Returns whether the instance may now have more to do.
    fn exchange(&mut self, connections: &mut u64) -> bool {
        for (member, socket) in EFFECTS.with_borrow_mut(|effects| std::mem::take(&mut effects.connections)) {
            *connections += 1;
            send(Kind::Connect, *connections, [member]);
            self.connections.insert(*connections, Connection { socket, unsent: Vec::new(), is_closed: false });
        }
        let mut has_moved = false;
        self.connections.retain(|id, Connection { socket, unsent, is_closed }| {
            let mut data = Vec::new();
            let is_open = socket.read_to_end(&mut data).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
            let written = if unsent.is_empty() { 0 } else { socket.write(unsent).unwrap_or(0) };
            unsent.drain(..written);
            let ends = *is_closed && unsent.is_empty();
            has_moved |= !data.is_empty() || 0 < written || ends;
            if !data.is_empty() {
                send(Kind::Data, *id, data);
            }
            if !is_open {
                send(Kind::Close, *id, []);
            }
            is_open && !ends
        });
        has_moved
    }

    /// Drops all tasks. Whatever their destructors do is ignored, as it would not happen in a killed process.
    fn discard(self) {
        let (output, Process { main, runtime, .. }) = (OUTPUT.take(), self);
        runtime.block_on(async { drop(main) });
        drop(runtime);
        OUTPUT.set(output);
        PANIC.take();
        EFFECTS.with_borrow_mut(|effects| effects.connections.clear());
    }
}
