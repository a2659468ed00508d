//! Finds, signals and kills trees of processes, and finds the owner of a loopback socket. It reads `/proc`, so on other
//! systems than Linux it finds nothing.
#![allow(clippy::disallowed_methods, reason = "reads /proc, outside every simulated run")]

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

/// The maximum number of rounds in which descendants are killed. A process may fork while it is being killed.
const KILL_ROUNDS_MAX: usize = 500;
/// The pause between two rounds.
const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the ID, the parent and the process group of every process.
fn table() -> Vec<[u32; 3]> {
    let row = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        // The name, in parentheses, may contain anything. The state, the parent and the group follow it.
        let mut fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split(' ').skip(2);
        Some([id, fields.next()?.parse().ok()?, fields.next()?.parse().ok()?])
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(row).collect()
}

/// Adds to `found` the descendants of its processes, except `spared` and their descendants.
fn with_descendants(table: &[[u32; 3]], mut found: Vec<u32>, spared: &[u32]) -> Vec<u32> {
    let mut next = 0;
    while let Some(parent) = found.get(next).copied() {
        let children = table.iter().filter(|[id, of, _]| *of == parent && !found.contains(id) && !spared.contains(id));
        found.extend(children.map(|[id, ..]| *id).collect::<Vec<_>>());
        next += 1;
    }
    found
}

/// Returns the processes in the process group that `root` leads or led, and their descendants.
pub fn tree(root: u32) -> Vec<u32> {
    let table = table();
    with_descendants(&table, table.iter().filter(|[.., group]| *group == root).map(|[id, ..]| *id).collect(), &[])
}

/// Sends a signal to each of these processes.
pub fn signal_all(processes: &[u32], signal: Signal) {
    processes.iter().filter_map(|id| Pid::from_raw(*id as i32)).for_each(|id| _ = kill_process(id, signal));
}

/// Sends a signal to each process in the [`tree`] of `root`.
pub fn signal_tree(root: u32, signal: Signal) {
    signal_all(&tree(root), signal);
}

/// Makes this process the parent of its descendants whose own parent exits, so that [`kill_descendants`] finds them.
pub fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// Kills and reaps all descendants of this process, except the children `spared` and their descendants.
pub fn kill_descendants(spared: &[u32]) {
    for _ in 0..KILL_ROUNDS_MAX {
        let descendants = &with_descendants(&table(), vec![std::process::id()], spared)[1..];
        if descendants.is_empty() {
            return;
        }
        signal_all(descendants, Signal::KILL);
        std::thread::sleep(KILL_INTERVAL);
        descendants.iter().for_each(|id| _ = waitpid(Pid::from_raw(*id as i32), WaitOptions::NOHANG));
    }
}

/// Requests the inode of the socket that is connected from the loopback port `local` to the loopback port `remote` from
/// the kernel (sock_diag(7)). This takes microseconds, however many sockets there are.
#[cfg(target_os = "linux")]
fn query_inode(local: u16, remote: u16) -> Option<u32> {
    use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20u16.to_ne_bytes();
    const REQUEST_BYTES: u32 = 72;
    const INODE_OFFSET: usize = 84;
    let address = (u128::from(std::net::Ipv4Addr::LOCALHOST.to_bits()) << 96).to_be_bytes();
    // `nlmsghdr`: the length, the type, the flags, the sequence number and the sender.
    let flags = (libc::NLM_F_REQUEST as u16).to_ne_bytes();
    let header = [&REQUEST_BYTES.to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY, &flags, &[0; 8]].concat();
    // `inet_diag_req_v2`: the family, the protocol, no extensions, and all states.
    let query = [[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0], [0xff; 4]].concat();
    // `inet_diag_sockid`: the ports, the addresses, any interface, and no cookie.
    let id = [&local.to_be_bytes()[..], &remote.to_be_bytes(), &address, &address, &[0; 4], &[0xff; 8]].concat();
    let socket =
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG)).ok()?;
    send(&socket, &[header, query, id].concat(), SendFlags::empty()).ok()?;
    let mut response = [0; 512];
    recv(&socket, &mut response, RecvFlags::DONTWAIT).ok()?;
    let inode = response[INODE_OFFSET..].first_chunk().copied().map(u32::from_ne_bytes);
    inode.filter(|_| response[4..6] == SOCK_DIAG_BY_FAMILY)
}

#[cfg(not(target_os = "linux"))]
fn query_inode(_: u16, _: u16) -> Option<u32> {
    None
}

/// Finds the same inode in the table of all sockets. This is slow, but some kernels and sandboxes lack sock_diag.
fn scan_for_inode(local: u16, remote: u16) -> Option<u32> {
    let local = format!(":{local:04X}");
    let remote = format!(":{remote:04X}");
    // Java, for example, connects to IPv4 addresses with IPv6 sockets.
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(|table| {
        let text = fs::read_to_string(table).ok()?;
        let mut rows =
            text.lines().filter(|line| line.contains(&local)).map(|line| Vec::from_iter(line.split_whitespace()));
        let row =
            rows.find(|row| 9 < row.len() && row[1].ends_with(&local) && row[2].ends_with(&remote) && row[9] != "0")?;
        row[9].parse().ok()
    })
}

/// Returns the index of the root whose [`tree`] has the TCP socket that is connected from the port `local` to the port
/// `remote`.
pub fn socket_owner(local: u16, remote: u16, roots: &[Option<u32>]) -> Option<usize> {
    // A socket that its process has closed has the inode 0.
    let inode = query_inode(local, remote).or_else(|| scan_for_inode(local, remote)).filter(|inode| *inode != 0)?;
    let socket = format!("socket:[{inode}]");
    let owns = |id: &u32| {
        let mut files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == socket.as_str()))
    };
    let direct = roots.iter().position(|root| root.as_ref().is_some_and(owns));
    direct.or_else(|| roots.iter().position(|root| root.is_some_and(|root| tree(root).iter().any(owns))))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_is_found_by_its_ports() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let local = socket.local_addr().unwrap().port();
        let remote = listener.local_addr().unwrap().port();
        assert_eq!(query_inode(local, remote), Some(scan_for_inode(local, remote).unwrap()));
        let roots = [None, Some(std::process::id())];
        assert_eq!(socket_owner(local, remote, &roots), Some(1));
        drop(socket);
        assert_eq!(socket_owner(local, remote, &roots), None);
    }
}
