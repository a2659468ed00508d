//! Simulated byte streams between clients and members: listeners, connectors and the two ends of a connection.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel::env::Accepted;
use evenkeel_client::{Connector, Duplex};
use evenkeel_raft::NodeId;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use super::pipe::Ending;
use super::router::End;
use super::rule::{ClientFault, Side};
use super::sim_net::SharedRouter;
use super::wires::{Connections, Origin};
use crate::env::rng::Draws;
use crate::env::timer::SimTime;

/// The maximum number of connections that wait to be accepted. Further ones are refused.
const BACKLOG: usize = 4096;
/// The delay before retrying a connection attempt that got no response.
const DIAL_AGAIN: Duration = Duration::from_millis(100);

/// An address at which a process listens or has listened.
#[derive(Clone)]
struct Port {
    machine: NodeId,
    /// The backlog of the listener, until its process ends.
    backlog: Option<mpsc::Sender<Accepted>>,
    /// How long the port outlasts its process.
    linger: Duration,
    /// The port of a process that has ended accepts connections until this time, and then closes them.
    lingers_until: Duration,
}

struct Shared {
    time: SimTime,
    wires: Mutex<Connections>,
    ports: Mutex<BTreeMap<String, Port>>,
}

/// The connections of one cluster's clients.
#[derive(Clone)]
pub struct Streams(Arc<Shared>);

impl Streams {
    pub(super) fn new(draws: &Draws, router: SharedRouter) -> Streams {
        let time = SimTime::current();
        let wires = Mutex::new(Connections::new(time.clone(), draws.clone(), router));
        Streams(Arc::new(Shared { time, wires, ports: Mutex::default() }))
    }

    pub(super) fn wires(&self) -> MutexGuard<'_, Connections> {
        // Ignore poisoning, because streams are also dropped while a panic unwinds.
        self.0.wires.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ports(&self) -> MutexGuard<'_, BTreeMap<String, Port>> {
        self.0.ports.lock().expect("one thread")
    }

    pub(super) fn listen(&self, machine: NodeId, url: &str) -> mpsc::Receiver<Accepted> {
        let (backlog, accepted) = mpsc::channel(BACKLOG);
        let port = Port { machine, backlog: Some(backlog), linger: Duration::ZERO, lingers_until: Duration::ZERO };
        self.ports().insert(url.to_owned(), port);
        accepted
    }

    /// Keeps the port at `url` open for `linger` after the process that now listens there has ended.
    pub fn linger(&self, url: &str, linger: Duration) {
        self.ports().get_mut(url).expect("a process listens there").linger = linger;
    }

    pub(super) fn down(&self, machine: NodeId, end: End) {
        self.wires().down(machine, end);
        for port in self.ports().values_mut().filter(|port| port.machine == machine) {
            if port.backlog.take().is_some() && end == End::Refused {
                port.lingers_until = self.0.time.now() + port.linger;
            }
        }
    }

    /// Returns a connector that dials from the machine of member `from`, or from the clients' machine if that is
    /// `None`. TLS is not simulated: the acceptor receives `name` as if it came from a client certificate.
    pub fn connector(&self, from: Option<NodeId>, name: Option<&str>) -> Arc<dyn Connector> {
        let from = from.map_or(Origin::Outside, Origin::Member);
        Arc::new(Dialler { streams: self.clone(), from, site: Arc::default(), name: name.map(Arc::from) })
    }

    /// Returns a connector for clients that reach the other machines over the links of `machine`. They keep running
    /// when that machine fails. They reach the machines of their `site` directly.
    pub fn connector_at(&self, machine: NodeId, site: &[NodeId], name: Option<&str>) -> Arc<dyn Connector> {
        let from = Origin::Beside(machine);
        let name = name.map(Arc::from);
        Arc::new(Dialler { streams: self.clone(), from, site: site.into(), name })
    }

    pub(super) fn peer_connector(&self, machine: NodeId) -> Arc<dyn Connector> {
        Arc::new(Dialler { streams: self.clone(), from: Origin::Peer(machine), site: Arc::default(), name: None })
    }

    /// Sets the bytes per second, in each direction, that the clients of a member share while there is no fault.
    pub fn limit_bandwidth(&self, member: NodeId, bandwidth: Option<u64>) {
        self.wires().limit_bandwidth(member, bandwidth);
    }

    /// Returns whether a client has not yet closed a connection whose other end was a process of `member`.
    pub fn has_dead_connection(&self, member: NodeId) -> bool {
        self.wires().has_dead_connection(member)
    }

    /// Returns whether a fault blocks the traffic between a member and its clients, in either direction.
    pub fn is_cut(&self, member: NodeId) -> bool {
        self.wires().is_cut(member)
    }

    /// Starts a fault between a member and its clients, and returns the fault's ID.
    pub fn start_fault(&self, member: NodeId, trouble: ClientFault) -> u64 {
        self.wires().start_fault(member, trouble)
    }

    /// Ends the member's faults whose IDs satisfy `meant`. Returns false if there were none.
    pub fn end_faults(&self, member: NodeId, meant: impl Fn(u64) -> bool) -> bool {
        self.wires().end_faults(member, meant)
    }
}

#[derive(Clone)]
struct Dialler {
    streams: Streams,
    from: Origin,
    site: Arc<[NodeId]>,
    name: Option<Arc<str>>,
}

impl Dialler {
    async fn dial(self, url: String) -> io::Result<Box<dyn Duplex>> {
        let Dialler { streams, from, site, name } = self;
        let time = &streams.0.time;
        let refused = io::ErrorKind::ConnectionRefused;
        let member = streams.ports().get(&url).ok_or(refused)?.machine;
        let from = if site.contains(&member) { Origin::Beside(member) } else { from };
        loop {
            let answered = streams.wires().handshake(from, member);
            time.alarm(answered.unwrap_or(time.now() + DIAL_AGAIN)).await;
            if answered.is_some() {
                break;
            }
        }
        let open = || {
            let id = streams.wires().open(from, member);
            Side::BOTH.map(|side| Box::new(Stream { streams: streams.clone(), id, side }))
        };
        let port = streams.ports()[&url].clone();
        if time.now() < port.lingers_until {
            let [client, member] = open();
            let closed = time.alarm(port.lingers_until);
            tokio::spawn(async move {
                closed.await;
                drop(member);
            });
            return Ok(client);
        }
        let backlog = port.backlog.ok_or(refused)?;
        let place = backlog.try_reserve().map_err(|_| refused)?;
        let [client, member] = open();
        place.send(Accepted { io: member, name });
        Ok(client)
    }
}

impl Connector for Dialler {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        Box::pin(self.clone().dial(url.to_owned()))
    }
}

/// One end of a connection.
struct Stream {
    streams: Streams,
    id: u64,
    side: Side,
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.streams.wires().read(self.id, self.side, cx.waker(), into)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.streams.wires().write(self.id, self.side, cx.waker(), bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write(cx, &Vec::from_iter(slices.iter().map(|slice| &slice[..])).concat())
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.streams.wires().end(self.id, self.side, Ending::Closed);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.streams.wires().close(self.id, self.side, End::Refused);
    }
}
