//! TCP proxies in front of the members' peer and client ports, which cut, delay, throttle and reset connections.
//!
//! A member also receives on the connections that it has opened, so the proxy of a peer port must know who has dialed. It
//! learns that from the owner of the socket. A proxy listens only while its member does, so connections to a member
//! that is down are refused. As with TCP, the bytes that a cut has held back arrive when it ends.
//!
//! The proxies have their own thread, so that a slow checker does not delay heartbeats.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_sim_base::os::processes;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};

use crate::env::net::{ClientFault, Effect, Rule, RuleId, Side};
use crate::env::rng::Draws;
use crate::env::timer::Time;
use crate::observe::run_log::RunLog;

/// The size of one read.
const CHUNK_BYTES: usize = 16 << 10;
/// The maximum number of reads that wait to be forwarded in each direction of a connection.
const CHUNKS_MAX: usize = 1024;
/// The maximum number of connections whose owners are looked up at a time.
const LOOKUPS_MAX: usize = 2;
/// The interval at which a proxy checks whether its member has begun to listen.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// A direction in which bytes travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Path {
    /// From one member to another.
    Link(u64, u64),
    /// From the clients to a member.
    Requests(u64),
    /// From a member to its clients.
    Responses(u64),
}

impl Path {
    fn of_clients(member: NodeId, writer: Side) -> Path {
        if writer == Side::Client { Path::Requests(member.0) } else { Path::Responses(member.0) }
    }
}

#[derive(Default)]
struct Faults {
    /// The latest ID. Connections and faults share one sequence, so IDs show which is older.
    last_id: u64,
    active: BTreeMap<u64, (Path, Effect)>,
    /// The `reset_clients` faults that are in progress, with their members. They freeze the older connections.
    freezes: BTreeMap<u64, u64>,
    /// The connections on a path that are older than this ID are reset.
    resets: BTreeMap<Path, u64>,
}

impl Faults {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn effects(&self, path: Path) -> impl Iterator<Item = &Effect> {
        self.active.values().filter(move |(on, _)| *on == path).map(|(_, effect)| effect)
    }

    fn is_cut(&self, path: Path, connection: u64) -> bool {
        let freezes = |(id, member): (&u64, &u64)| {
            connection < *id && [Path::Requests(*member), Path::Responses(*member)].contains(&path)
        };
        self.effects(path).any(|effect| *effect == Effect::Cut) || self.freezes.iter().any(freezes)
    }
}

struct Shared {
    faults: watch::Sender<Faults>,
    /// The time at which each throttled path has sent everything.
    busy: Mutex<BTreeMap<Path, Duration>>,
    /// For each machine, the process of its member. A change closes the machine's listeners until the member listens.
    members: Vec<watch::Sender<Option<u32>>>,
    time: Time,
    draws: Draws,
}

/// The proxies of one cluster. Its methods match those of the simulated network.
pub struct Proxies {
    shared: Arc<Shared>,
    run_log: RunLog,
    runtime: Option<Runtime>,
}

impl Proxies {
    /// Creates the proxies' thread for this many machines.
    pub fn new(machines: u64, run_log: &RunLog, draws: &Draws) -> Proxies {
        let members = (0..machines).map(|_| watch::Sender::new(None)).collect();
        let time = run_log.time().clone();
        let draws = draws.clone();
        let shared =
            Arc::new(Shared { faults: watch::Sender::default(), busy: Mutex::default(), members, time, draws });
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(LOOKUPS_MAX)
            .enable_all()
            .build();
        Proxies { shared, run_log: run_log.clone(), runtime: Some(runtime.expect("a runtime can be built")) }
    }

    /// Forwards the port `from` to the port `to` of a member.
    pub fn forward(&self, member: u64, from: u16, to: u16, is_peer_port: bool) {
        let shared = Arc::clone(&self.shared);
        let accept = move |socket| _ = tokio::spawn(Arc::clone(&shared).relay(socket, member, to, is_peer_port));
        self.runtime.as_ref().expect("it exists until the end").spawn(listen(
            self.member(member).subscribe(),
            from,
            to,
            || {},
            accept,
        ));
    }

    /// Returns the record of a member's process.
    pub fn member(&self, number: u64) -> &watch::Sender<Option<u32>> {
        &self.shared.members[number as usize - 1]
    }

    fn change<T>(&self, change: impl FnOnce(&mut Faults) -> T) -> T {
        let mut result = None;
        self.shared.faults.send_modify(|faults| result = Some(change(faults)));
        result.expect("the closure was called")
    }

    /// Starts a fault on a link. The rule applies to all kinds of message.
    pub fn add_rule(&self, Rule { from, to, kinds, effect }: Rule) -> RuleId {
        let id = self.change(Faults::next_id);
        let kinds = Vec::from_iter(kinds.names());
        self.run_log
            .aside("trouble", || json!({"id": id, "what": effect.name(), "from": from.0, "to": to.0, "kinds": kinds}));
        self.change(|faults| faults.active.insert(id, (Path::Link(from.0, to.0), effect)));
        RuleId(id)
    }

    /// Ends a fault on a link. Returns false if it had already ended.
    pub fn remove_rule(&self, RuleId(id): RuleId) -> bool {
        self.run_log.aside("relief", || json!({"id": id}));
        self.change(|faults| faults.active.remove(&id).is_some())
    }

    /// Resets the connections between two members.
    pub fn break_connection(&self, from: NodeId, to: NodeId) {
        let id = self.change(Faults::next_id);
        self.change(|faults| faults.resets.insert(Path::Link(from.0, to.0), id));
    }

    /// Refuses connections to a member for a moment.
    pub fn refuse_connection(&self, _from: NodeId, to: NodeId) {
        self.member(to.0).send_modify(|_| {});
    }

    /// Returns the proxies of the client ports.
    pub fn streams(&self) -> &Proxies {
        self
    }

    /// Starts a fault between a member and its clients, and returns the fault's ID.
    pub fn start_fault(&self, member: NodeId, fault: ClientFault) -> u64 {
        let id = self.change(Faults::next_id);
        let (writer, effect) = match fault {
            ClientFault::Cut(writer) => (writer, Effect::Cut),
            ClientFault::Slow(writer, add) => (writer, Effect::Slow(add)),
            ClientFault::Throttle(writer, bytes) => (writer, Effect::Throttle(bytes)),
            ClientFault::Lost => {
                self.change(|faults| faults.freezes.insert(id, member.0));
                return id;
            }
        };
        self.change(|faults| faults.active.insert(id, (Path::of_clients(member, writer), effect)));
        id
    }

    /// Ends the faults between a member and its clients whose IDs satisfy `meant`. Returns false if there were none.
    pub fn end_faults(&self, member: NodeId, meant: impl Fn(u64) -> bool) -> bool {
        let paths = Side::BOTH.map(|writer| Path::of_clients(member, writer));
        self.change(|faults| {
            let ended = faults.active.extract_if(.., |id, (path, _)| meant(*id) && paths.contains(path)).count();
            let freeze = faults.freezes.extract_if(.., |id, of| meant(*id) && *of == member.0).last();
            faults.resets.extend(freeze.map(|(id, _)| (paths[0], id)));
            0 < ended || freeze.is_some()
        })
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Connects to a loopback port.
pub async fn connect(port: u16) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Accepts connections on `port` whenever the member's process listens on its port `behind`. Calls `opened` each time
/// that begins.
pub async fn listen(
    mut member: watch::Receiver<Option<u32>>,
    port: u16,
    behind: u16,
    opened: impl Fn(),
    accept: impl Fn(TcpStream),
) {
    while member.wait_for(Option::is_some).await.is_ok() {
        if connect(behind).await.is_ok()
            && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await
        {
            opened();
            loop {
                tokio::select! {
                    biased;
                    _ = member.changed() => break,
                    accepted = listener.accept() => match accepted {
                        Ok((socket, _)) if socket.set_nodelay(true).is_ok() => accept(socket),
                        _ => tokio::time::sleep(PROBE_INTERVAL).await,
                    },
                }
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// Returns the index of the process tree that has opened an accepted connection.
#[allow(clippy::disallowed_methods, reason = "reading /proc takes milliseconds")]
pub async fn owner(socket: &TcpStream, roots: Vec<Option<u32>>) -> Option<usize> {
    let from = socket.peer_addr().ok()?.port();
    let to = socket.local_addr().ok()?.port();
    tokio::task::spawn_blocking(move || processes::socket_owner(from, to, &roots)).await.ok()?
}

impl Shared {
    async fn relay(self: Arc<Self>, mut dialer: TcpStream, member: u64, port: u16, is_peer_port: bool) {
        let id = self.faults.borrow().last_id;
        let Ok(mut target) = connect(port).await else {
            // The member is shutting down, so refuse the next attempt.
            return self.members[member as usize - 1].send_modify(|_| {});
        };
        let paths = if is_peer_port {
            let from = owner(&dialer, self.members.iter().map(|member| *member.borrow()).collect()).await;
            let is_link = |(path, _): &(Path, Effect)| matches!(path, Path::Link(..));
            // A connection of an unknown process could bypass a fault.
            if from.is_none() && self.faults.borrow().active.values().any(is_link) {
                return;
            }
            let from = from.map_or(0, |index| index as u64 + 1);
            [Path::Link(from, member), Path::Link(member, from)]
        } else {
            [Path::Requests(member), Path::Responses(member)]
        };
        let (from_dialer, to_dialer) = dialer.split();
        let (from_target, to_target) = target.split();
        let mut faults = self.faults.subscribe();
        let is_reset =
            |faults: &Faults| paths.iter().any(|path| faults.resets.get(path).is_some_and(|reset| id < *reset));
        let there = self.pump(from_dialer, to_target, paths[0], id);
        let back = self.pump(from_target, to_dialer, paths[1], id);
        tokio::select! {
            biased;
            _ = async { faults.wait_for(is_reset).await.is_ok() } => {}
            _ = futures_util::future::try_join(there, back) => {}
        }
    }

    /// Forwards one direction of a connection, including its end.
    async fn pump(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        path: Path,
        connection: u64,
    ) -> std::io::Result<()> {
        let (queue, mut queued) = mpsc::channel(CHUNKS_MAX);
        let read = async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = from.read(&mut buffer).await
                && queue.send((self.time.now(), buffer[..count].to_vec())).await.is_ok()
            {}
            Ok(())
        };
        let write = async {
            let mut faults = self.faults.subscribe();
            loop {
                let chunk = queued.recv().await;
                if let Some((read_at, bytes)) = &chunk {
                    let due = self.due(path, *read_at, bytes.len());
                    if self.time.now() < due {
                        tokio::select! {
                            biased;
                            () = self.time.alarm(due) => {}
                            _ = async { faults.wait_for(|it| it.effects(path).next().is_none()).await.is_ok() } => {}
                        }
                    }
                }
                _ = faults.wait_for(|faults| !faults.is_cut(path, connection)).await.is_ok();
                match chunk {
                    Some((_, bytes)) => to.write_all(&bytes).await?,
                    None => return to.shutdown().await,
                }
            }
        };
        futures_util::future::try_join(read, write).await.map(drop)
    }

    /// Returns when bytes that were read at `read_at` arrive.
    fn due(&self, path: Path, read_at: Duration, bytes: usize) -> Duration {
        let mut delay = Duration::ZERO;
        let mut bandwidth = u64::MAX;
        for effect in self.faults.borrow().effects(path) {
            match effect {
                Effect::Slow(add) => delay += self.draws.within(self.draws.label("proxy/delay"), add),
                Effect::Throttle(limit) => bandwidth = bandwidth.min(*limit),
                _ => {}
            }
        }
        if bandwidth == u64::MAX {
            return read_at + delay;
        }
        let mut busy = self.busy.lock().expect("no panic while it is locked");
        let sent = busy.entry(path).or_default();
        *sent = read_at.max(*sent) + Duration::from_secs_f64(bytes as f64 / bandwidth.max(1) as f64);
        *sent + delay
    }
}
