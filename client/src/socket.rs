//! Connections where no connector is given: TCP or a unix socket, with TLS or without. Names are resolved anew each time.

use std::io;

use crate::address::Address;
use crate::connector::Duplex;
use crate::options::ConnectOptions;

pub(crate) async fn connect(address: &Address<'_>, options: &ConnectOptions) -> io::Result<Box<dyn Duplex>> {
    let socket: Box<dyn Duplex> = match address.is_unix {
        #[cfg(unix)]
        true => Box::new(tokio::net::UnixStream::connect(address.place).await?),
        #[cfg(not(unix))]
        true => return Err(io::ErrorKind::Unsupported.into()),
        false => {
            let socket = tokio::net::TcpStream::connect(address.place).await?;
            socket.set_nodelay(true)?;
            Box::new(socket)
        }
    };
    if address.has_tls {
        options.tls.clone().unwrap_or_default().secure(socket, address.host()).await
    } else {
        Ok(socket)
    }
}
