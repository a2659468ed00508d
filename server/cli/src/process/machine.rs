//! Host-specific setup: the default address to advertise, memory locking and transparent huge pages.

use std::net::IpAddr;

use crate::flags::discovery::InitialMembers;
use evenkeel_proto::url::Url;
use evenkeel_server::config::Config;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Applies etcd's rule: a member that listens on `0.0.0.0` and has the default advertised URL advertises the address of
/// the interface with the default route instead.
pub fn advertise_default_host(config: &mut Config, initial_members: &InitialMembers) {
    let usual = Config::default();
    if config.advertise_client_urls == usual.advertise_client_urls
        && let Some(url) = reachable(&config.listen_client_urls)
    {
        config.advertise_client_urls = vec![url];
    }
    // Keep localhost if `--initial-cluster` uses it, because the two must match.
    let is_meant = matches!(initial_members, InitialMembers::Named)
        && config
            .initial_cluster
            .iter()
            .any(|(_, urls)| urls.iter().any(|url| matches!(Url::of(url).host(), "localhost" | "127.0.0.1")));
    if config.initial_advertise_peer_urls == usual.initial_advertise_peer_urls
        && !is_meant
        && let Some(url) = reachable(&config.listen_peer_urls)
    {
        config.initial_advertise_peer_urls = vec![url.clone()];
        if matches!(initial_members, InitialMembers::Alone) {
            config.initial_cluster = vec![(config.name.clone(), vec![url])];
        }
    }
}

fn reachable(listen: &[String]) -> Option<String> {
    let url = listen.first().filter(|url| !Url::of(url).is_unix && Url::of(url).host() == "0.0.0.0")?;
    let Some(host) = default_host() else {
        tracing::info!("failed to detect default host: there is no default route, so localhost is advertised");
        return None;
    };
    tracing::info!(%host, "detected default host for advertise");
    Some(url.replace("0.0.0.0", &host.to_string()))
}

/// The first IPv4 address of the interface whose default route has the lowest metric.
fn default_host() -> Option<IpAddr> {
    let table = String::from_utf8(super::read_file("/proc/net/route").ok()?).ok()?;
    let routes = table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [interface, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, interface)),
        _ => None,
    });
    let (_, name) = routes.min()?;
    let interfaces = if_addrs::get_if_addrs().ok()?;
    let addresses = interfaces.iter().filter(|interface| interface.name == name);
    addresses.map(if_addrs::Interface::ip).find(|address| address.is_ipv4() && !address.is_loopback())
}

/// The size of the machine's memory.
pub fn memory_bytes() -> Option<u64> {
    super::bytes_in("/proc/meminfo", "MemTotal:")
}

/// `--memory-mlock`: no page that the process has touched is swapped out.
pub fn lock_memory() {
    // With any finite limit, an allocation would eventually fail. Lowering a finite limit to 0 makes the lock succeed
    // only for a process that is exempt from the limit.
    let maximum = getrlimit(Resource::Memlock).maximum;
    let locked = setrlimit(Resource::Memlock, Rlimit { current: maximum.map(|_| 0), maximum })
        .and_then(|()| mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT));
    match locked {
        Ok(()) => tracing::info!("--memory-mlock: the memory of this process is locked"),
        Err(error) => {
            tracing::warn!(%error, "--memory-mlock has no effect: it needs LimitMEMLOCK=infinity or CAP_IPC_LOCK")
        }
    }
}

/// Disables transparent huge pages. With them, the kernel gradually repopulates memory that the allocator has returned,
/// and resident memory rises for hours under a steady load.
pub fn disable_huge_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::info!(%error, "transparent huge pages stay on: resident memory may be higher than what is in use");
    }
}
