//! The default transport, used when no connector is set: TCP or a Unix socket, with or without TLS. Host names are
//! resolved again for each connection.

use std::io;
use std::time::Duration;

use futures_util::future::select_ok;
use tokio::net::TcpStream;

use crate::address::Address;
use crate::connector::Duplex;
use crate::options::ConnectOptions;

/// The delay between connection attempts to successive addresses of one host name.
const HEAD_START: Duration = Duration::from_millis(100);

pub(crate) async fn connect(address: &Address<'_>, options: &ConnectOptions) -> io::Result<Box<dyn Duplex>> {
    let socket: Box<dyn Duplex> = match address.url.is_unix {
        #[cfg(unix)]
        true => Box::new(tokio::net::UnixStream::connect(address.url.address).await?),
        #[cfg(not(unix))]
        true => return Err(io::ErrorKind::Unsupported.into()),
        false => {
            let socket = reach(address.url.address).await?;
            socket.set_nodelay(true)?;
            Box::new(socket)
        }
    };
    if address.has_tls {
        options.tls.clone().unwrap_or_default().secure(socket, address.url.host()).await
    } else {
        Ok(socket)
    }
}

/// Connects to the first address that accepts. The attempts start at a random address, so that a bad one is not always
/// first, and they overlap, so that an unresponsive address does not block the others.
#[allow(clippy::disallowed_methods, reason = "simulations do not use real sockets")]
async fn reach(place: &str) -> io::Result<TcpStream> {
    let mut addresses: Vec<_> = tokio::net::lookup_host(place).await?.collect();
    let first = (getrandom::u32().unwrap_or_default() as usize).checked_rem(addresses.len());
    addresses.rotate_left(first.ok_or_else(|| io::Error::other("the host name resolves to no address"))?);
    let mut dials = Vec::new();
    for (rank, address) in (0u32..).zip(addresses) {
        dials.push(Box::pin(async move {
            if 0 < rank {
                tokio::time::sleep(HEAD_START * rank).await;
            }
            TcpStream::connect(address).await
        }));
    }
    Ok(select_ok(dials).await?.0)
}
