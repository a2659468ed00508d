//! Listening TCP and Unix sockets, and whether each accepts TLS, plaintext or both.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use evenkeel_client::Duplex;
use evenkeel_proto::url::Url;
use socket2::TcpKeepalive;
use tokio::net::{TcpListener, TcpSocket, UnixListener};

use super::tls::Tls;

/// The length of the listen backlog.
const BACKLOG: u32 = 4096;
/// The TCP keep-alive interval, which is the same as etcd's. It detects machines that lost power without closing their
/// connections.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The most unsent bytes in a socket's buffer. Linux otherwise wakes a writer only when a third of up to 4 MiB is free, which makes a
/// slow reader look stalled.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// A connection of any kind.
pub type Stream = Box<dyn Duplex>;

/// A bound socket. If its address is configured with both a TLS and a plaintext scheme, it serves both.
pub struct Port {
    socket: Socket,
    /// Whether plaintext connections are accepted.
    pub takes_plain: bool,
    /// The configuration for TLS connections, if they are accepted.
    pub tls: Option<Tls>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Port {
    /// Binds the sockets for `urls`. If one fails, none stays bound. `flag` names the source of the URLs in errors.
    pub fn bind_all(
        urls: &[String],
        flag: &'static str,
        tls: Option<&Tls>,
        reuse_port: bool,
    ) -> Result<Vec<Port>, BindError> {
        let mut ports: BTreeMap<(bool, &str), Port> = BTreeMap::new();
        for text in urls {
            let url = Url::of(text);
            let port = match ports.entry((url.is_unix, url.address)) {
                Entry::Occupied(taken) => taken.into_mut(),
                Entry::Vacant(free) => {
                    let socket = if url.is_unix {
                        bind_unix(url.address).map(Socket::Unix)
                    } else {
                        bind_tcp(url.address, reuse_port).map(Socket::Tcp)
                    };
                    let socket = socket.map_err(|error| BindError::Socket { url: text.clone(), flag, error })?;
                    free.insert(Port { socket, takes_plain: false, tls: None })
                }
            };
            match url.is_tls {
                true => port.tls = Some(tls.expect("flag validation requires a certificate for TLS URLs").clone()),
                false => port.takes_plain = true,
            }
        }
        Ok(ports.into_values().collect())
    }

    /// Returns the local TCP address, with port 0 resolved to the actual port.
    pub fn address(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Tcp(listener) => listener.local_addr().ok(),
            Socket::Unix(_) => None,
        }
    }

    /// Accepts the next connection, and returns it with its remote address if it is a TCP connection.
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

/// Binds a Unix socket, replacing a stale socket left by an earlier process. A live socket or any other kind of file is
/// left in place.
#[allow(clippy::disallowed_methods, reason = "a socket file is not part of the member's data")]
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
        // Accepted connections inherit these settings.
        let alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
        socket2::SockRef::from(&socket).set_tcp_keepalive(&alive)?;
        // Some sandboxes lack this option.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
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
    // As in Go programs, `0.0.0.0` also listens on all IPv6 addresses.
    match listen_at(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port())) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen_at(address),
        listening => listening,
    }
}

/// Parses a validated `HOST:PORT`, where HOST is an IP address or `localhost`.
fn address(host: &str) -> io::Result<SocketAddr> {
    if let Some(port) = host.strip_prefix("localhost:") {
        let port = port.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not a port"))?;
        return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
    }
    host.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "not IP:PORT"))
}

/// The reason why a port could not be bound. Its message says how to fix the problem.
#[derive(Debug)]
pub enum BindError {
    /// The operating system could not bind the socket.
    Socket {
        /// The URL to listen on.
        url: String,
        /// The flag that specified the URL.
        flag: &'static str,
        /// The underlying error.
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
                write!(f, "choose a port above 1023 with --{flag}, or give the process permission to bind this one")
            }
            _ => write!(f, "check --{flag}"),
        }
    }
}

impl std::error::Error for BindError {}
