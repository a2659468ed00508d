//! Listening sockets, on the network or in the file system, and whether TLS is spoken on each.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use evenkeel_client::Duplex;
use socket2::TcpKeepalive;
use tokio::net::{TcpListener, TcpSocket, UnixListener};

use super::tls::Tls;
use crate::config::url::Url;

/// Connections waiting to be accepted.
const BACKLOG: u32 = 4096;
/// A connection that says nothing is asked so often whether anybody is there: a machine that lost its power does not hang
/// up. As etcd's.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// A connection of any kind.
pub type Stream = Box<dyn Duplex>;

/// A socket that is taken. One that is named with both schemes serves both.
pub struct Port {
    socket: Socket,
    /// Who does not begin with TLS is served.
    pub takes_plain: bool,
    /// For who does.
    pub tls: Option<Tls>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Port {
    /// Takes the sockets of `urls`, which came from `flag`: all, or none.
    pub fn bind_all(
        urls: &[String],
        flag: &'static str,
        tls: Option<&Tls>,
        reuse_port: bool,
    ) -> Result<Vec<Port>, BindError> {
        let mut ports: BTreeMap<(bool, &str), Port> = BTreeMap::new();
        for text in urls {
            let url = Url::of(text);
            let port = match ports.entry((url.is_unix, url.place)) {
                Entry::Occupied(taken) => taken.into_mut(),
                Entry::Vacant(free) => {
                    let socket = if url.is_unix {
                        bind_unix(url.place).map(Socket::Unix)
                    } else {
                        bind_tcp(url.place, reuse_port).map(Socket::Tcp)
                    };
                    let socket = socket.map_err(|error| BindError::Socket { url: text.clone(), flag, error })?;
                    free.insert(Port { socket, takes_plain: false, tls: None })
                }
            };
            match url.is_tls {
                true => port.tls = Some(tls.expect("the flags have seen to a certificate").clone()),
                false => port.takes_plain = true,
            }
        }
        Ok(ports.into_values().collect())
    }

    /// Where it is on the network (a port 0 is resolved here).
    pub fn address(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Tcp(listener) => listener.local_addr().ok(),
            Socket::Unix(_) => None,
        }
    }

    /// The next connection, and from where on the network it comes.
    pub async fn accept(&self) -> io::Result<(Stream, Option<SocketAddr>)> {
        match &self.socket {
            Socket::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                let _ = stream.set_nodelay(true);
                Ok((Box::new(stream), Some(SocketAddr::new(from.ip().to_canonical(), from.port()))))
            }
            Socket::Unix(listener) => Ok((Box::new(listener.accept().await?.0), None)),
        }
    }
}

/// The socket of an earlier process makes room; one that is served, or any other file, does not.
#[allow(clippy::disallowed_methods, reason = "a socket is none of the member's data")]
fn bind_unix(path: &str) -> io::Result<UnixListener> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

fn bind_tcp(place: &str, reuse_port: bool) -> io::Result<TcpListener> {
    let listen_at = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if address.ip().is_unspecified() && address.is_ipv6() {
            socket2::SockRef::from(&socket).set_only_v6(false)?;
        }
        // Connections that come in have it from here.
        let alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
        socket2::SockRef::from(&socket).set_tcp_keepalive(&alive)?;
        socket.set_reuseaddr(true)?;
        if reuse_port {
            socket.set_reuseport(true)?;
        }
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };

    let address = address(place)?;
    if address.ip() != Ipv4Addr::UNSPECIFIED {
        return listen_at(address);
    }
    // "Everywhere" means that of IPv6 too, as for programs written in Go.
    match listen_at(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port())) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen_at(address),
        listening => listening,
    }
}

/// The address of a checked `HOST:PORT`, where HOST is an address or `localhost`.
fn address(host: &str) -> io::Result<SocketAddr> {
    if let Some(port) = host.strip_prefix("localhost:") {
        let port = port.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not a port"))?;
        return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
    }
    host.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not IP:PORT"))
}

/// Why a port could not be taken. Says what to do.
#[derive(Debug)]
pub enum BindError {
    /// The system does not give the socket.
    Socket {
        /// Which.
        url: String,
        /// Who named it.
        flag: &'static str,
        /// Why not.
        error: io::Error,
    },
    /// Certificates, keys or cipher suites cannot be used.
    Tls(String),
}

impl std::fmt::Display for BindError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (url, flag, error) = match self {
            BindError::Socket { url, flag, error } => (url, flag, error),
            BindError::Tls(reason) => return write!(f, "cannot set up TLS: {reason}"),
        };
        write!(f, "cannot listen on {url}: {error}; ")?;
        match error.kind() {
            _ if Url::of(url).is_unix => {
                write!(f, "choose a path that is free, in a directory that exists, with --{flag}")
            }
            io::ErrorKind::AddrInUse => {
                write!(f, "stop the process that uses this port, or choose another address with --{flag}")
            }
            io::ErrorKind::AddrNotAvailable => {
                write!(f, "this machine does not have that address: choose another with --{flag}")
            }
            io::ErrorKind::PermissionDenied => {
                write!(f, "choose a port above 1023 with --{flag}, or give the process the right to use this one")
            }
            _ => write!(f, "check --{flag}"),
        }
    }
}

impl std::error::Error for BindError {}
