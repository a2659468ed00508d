//! Measures the system calls that a workload needs, without a server. This shows how much faster a server could become.

pub mod reads;
pub mod replication;

use std::fs::File;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::path::Path;

/// Creates a file that disappears when it is closed.
fn scratch_file(directory: &Path) -> io::Result<File> {
    let path = directory.join("bare-io");
    let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    std::fs::remove_file(&path).map(|()| file)
}

/// Returns both ends of a loopback connection.
fn socket_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let far = listener.accept()?.0;
    near.set_nodelay(true).and(far.set_nodelay(true)).map(|()| (near, far))
}
