//! Divides the process's file descriptors among their uses.
//!
//! The open-file limit applies to the whole process, so it is divided once, regardless of the number of ports:
//!
//! | Use | Descriptors |
//! |---|---|
//! | client connections | the remainder, but at least a quarter |
//! | health probes and scrapes on a separate port | `OPERATORS`, then some of the clients' share |
//! | incoming peer connections | `MEMBERS`, then some of the clients' share |
//! | the WAL, checkpoints, outgoing peer connections, the process itself | `OWN`, which is reserved |
//! | more open WAL segments | a sixteenth of a limit of 4,096 or more, but at most `MORE_SEGMENTS_MAX` |
//!
//! When clients use up their share, a member can therefore still reach its disk and its peers, and respond to probes. A
//! connection that gets no permit waits for one. No permit is needed for the two connections to each member, for up to
//! `QUESTIONS` concurrent peer RPCs by URL, or for the few files that the storage layer keeps open.
//!
//! Another process can still exhaust the system-wide limit; see [`OutOfFiles`].

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// Connection permits reserved for probes and scrapes.
const OPERATORS: usize = 16;
/// Connection permits reserved for peers.
const MEMBERS: usize = 64;
/// Descriptors for everything that needs no permit: 32 WAL segments and about 16 other files, two connections to each
/// of 16 members, `QUESTIONS`, listeners, the standard streams, and files that libraries open briefly.
const OWN: usize = 160;
/// The most descriptors that are added for WAL segments, which is enough for a WAL of 128 GiB. Without them, reading
/// scattered values from a large WAL would open a file for almost every value.
const MORE_SEGMENTS_MAX: usize = 2_048;
/// The maximum number of concurrent peer RPCs by URL. Each uses its own connection.
const QUESTIONS: usize = 16;
/// Below this open-file limit, the reserved shares are scaled down.
const LIMIT_MIN: usize = (OWN + MEMBERS + OPERATORS) * 4 / 3;
/// The minimum interval between warnings that connections are waiting for a permit.
const LIMIT_WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// The minimum interval between warnings that a file cannot be opened, which can stall the member itself.
const OPEN_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The class of the connections on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionClass {
    /// Users of the store.
    Clients,
    /// Probes and scrapes.
    Operators,
    /// Other members.
    Members,
}

/// A permit for one connection, held for the lifetime of the connection.
pub type ConnectionPermit = OwnedSemaphorePermit;

/// How the open-file limit is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shares {
    clients: usize,
    operators: usize,
    members: usize,
}

/// Returns how many descriptors of this limit are set aside for WAL segments in addition to those in `OWN`.
fn more_segments(limit: usize) -> usize {
    if limit < 4_096 { 0 } else { (limit / 16).min(MORE_SEGMENTS_MAX) }
}

impl Shares {
    fn of(limit: usize) -> Shares {
        let scaled = |share: usize| if limit < LIMIT_MIN { (share * limit / LIMIT_MIN).max(1) } else { share };
        let operators = scaled(OPERATORS);
        let members = scaled(MEMBERS);
        let reserved = operators + members + OWN + more_segments(limit);
        let clients = limit.saturating_sub(reserved).max(limit / 4).clamp(1, Semaphore::MAX_PERMITS);
        Shares { clients, operators, members }
    }
}

/// The connection permits of the process.
#[derive(Debug)]
pub struct FdBudget {
    limit: usize,
    /// The total number of client permits, used or not.
    clients_max: AtomicUsize,
    /// How many times a connection had to wait for a permit.
    waited: AtomicU64,
    clients: Arc<Semaphore>,
    operators: Arc<Semaphore>,
    members: Arc<Semaphore>,
    questions: Semaphore,
    limit_warning: LastWarning,
    open_warning: LastWarning,
}

/// The time at which a rate-limited warning was last logged.
#[derive(Debug, Default)]
struct LastWarning(Mutex<Option<Instant>>);

impl LastWarning {
    /// Whether the warning should be logged again.
    fn is_due(&self, interval: Duration) -> bool {
        let mut last = self.0.lock().expect("not poisoned");
        let due = last.is_none_or(|at| interval <= at.elapsed());
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}

/// A single instance, because the open-file limit applies to the whole process.
static OF_THIS_PROCESS: LazyLock<Arc<FdBudget>> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Arc::new(FdBudget::new(usize::try_from(limit).unwrap_or(usize::MAX)))
});

/// Raises the soft open-file limit to the hard limit. The usual soft limit of 1,024 exists for programs that use
/// `select`. Call this before serving the first port.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
    {
        tracing::warn!(?current, ?maximum, %error, "cannot raise the open-file limit");
    }
    let limit = of_this_process().limit;
    if limit < LIMIT_MIN {
        tracing::warn!(
            limit,
            recommended = LIMIT_MIN,
            "the open-file limit is low, so few clients can connect at a time; raise it (ulimit -n, LimitNOFILE=)"
        );
    }
}

/// The connection permits of this process.
pub fn of_this_process() -> Arc<FdBudget> {
    Arc::clone(&OF_THIS_PROCESS)
}

/// The use of the descriptors that are set aside for client connections.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientUsage {
    /// The maximum number of connections.
    pub limit: usize,
    /// The number of open connections.
    pub used: usize,
    /// How often a connection has had to wait for a descriptor.
    pub waits: u64,
}

impl FdBudget {
    /// Returns how many WAL segments may be open at the same time.
    pub fn open_segments_max(&self) -> usize {
        evenkeel_storage::OPEN_SEGMENTS_MAX + more_segments(self.limit)
    }

    /// Divides an open-file limit into shares.
    pub fn new(limit: usize) -> FdBudget {
        let Shares { clients, operators, members } = Shares::of(limit);
        FdBudget {
            limit,
            clients_max: clients.into(),
            waited: 0.into(),
            clients: Arc::new(Semaphore::new(clients)),
            operators: Arc::new(Semaphore::new(operators)),
            members: Arc::new(Semaphore::new(members)),
            questions: Semaphore::new(QUESTIONS),
            limit_warning: LastWarning::default(),
            open_warning: LastWarning::default(),
        }
    }

    /// Reduces the number of client permits to at most `most`. Call this before serving the first port.
    pub fn allow_clients(&self, most: usize) {
        let before = self.clients_max.fetch_min(most, Ordering::Relaxed);
        self.clients.forget_permits(before.saturating_sub(most));
    }

    /// Returns the use of the share for client connections.
    pub fn client_usage(&self) -> ClientUsage {
        let limit = self.clients_max.load(Ordering::Relaxed);
        let used = limit.saturating_sub(self.clients.available_permits());
        ClientUsage { limit, used, waits: self.waited.load(Ordering::Relaxed) }
    }

    fn own(&self, class: ConnectionClass) -> &Arc<Semaphore> {
        match class {
            ConnectionClass::Clients => &self.clients,
            ConnectionClass::Operators => &self.operators,
            ConnectionClass::Members => &self.members,
        }
    }

    /// Takes a permit if one is free.
    pub fn free_permit(&self, class: ConnectionClass) -> Option<ConnectionPermit> {
        let take = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        take(self.own(class)).or_else(|| take(&self.clients))
    }

    /// Waits for a permit. Waiters are served in order of arrival.
    pub async fn permit(&self, class: ConnectionClass) -> ConnectionPermit {
        let take = |permits: &Arc<Semaphore>| Arc::clone(permits).acquire_owned();
        let permit = tokio::select! {
            biased;
            permit = take(self.own(class)) => permit,
            permit = take(&self.clients), if class != ConnectionClass::Clients => permit,
        };
        permit.expect("the semaphore is never closed")
    }

    /// Waits for a permit to make a peer RPC by URL.
    pub async fn question(&self) -> SemaphorePermit<'_> {
        self.questions.acquire().await.expect("the semaphore is never closed")
    }

    /// Records that a connection has to wait for a permit, and logs a rate-limited warning.
    pub fn warn_limit_reached(&self, class: ConnectionClass) {
        self.waited.fetch_add(1, Ordering::Relaxed);
        if self.limit_warning.is_due(LIMIT_WARNING_INTERVAL) {
            let limit = self.limit;
            let connections = self.clients_max.load(Ordering::Relaxed);
            tracing::warn!(
                limit,
                connections,
                guests = ?class,
                "connection limit reached, so new connections wait until one closes; raise the open-file limit \
                 (ulimit -n, LimitNOFILE=) or --max-client-connections"
            );
        }
    }

    /// Logs a rate-limited warning that a file or connection could not be opened.
    pub fn warn_open_failed(&self, error: &io::Error) {
        if self.open_warning.is_due(OPEN_WARNING_INTERVAL) {
            let remedy = match OutOfFiles::of(error) {
                Some(OutOfFiles::System) => {
                    "; raise the system-wide limit (sysctl fs.file-max), or stop the process that exhausts it"
                }
                Some(OutOfFiles::Process) => "; raise the open-file limit (ulimit -n, LimitNOFILE=)",
                None => "",
            };
            tracing::warn!(limit = self.limit, %error, "cannot open a file or connection; retrying{remedy}");
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `warn_limit_reached`")]
    pub fn tell_full(&self, class: ConnectionClass) {
        self.warn_limit_reached(class);
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `warn_open_failed`")]
    pub fn tell_refused(&self, error: &io::Error) {
        self.warn_open_failed(error);
    }
}

/// No file descriptor is available. The failed call had no effect and may succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfFiles {
    /// The process has reached its limit (`EMFILE`).
    Process,
    /// The system has reached its limit (`ENFILE`).
    System,
}

impl OutOfFiles {
    /// Classifies an error. Returns `None` if it is not about file descriptors.
    pub fn of(error: &io::Error) -> Option<OutOfFiles> {
        match rustix::io::Errno::from_io_error(error)? {
            rustix::io::Errno::MFILE => Some(OutOfFiles::Process),
            rustix::io::Errno::NFILE => Some(OutOfFiles::System),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_shared_out_and_clients_get_the_rest() {
        let check = |limit, clients, operators, members| {
            assert_eq!(Shares::of(limit), Shares { clients, operators, members }, "{limit}");
        };
        check(1_048_576, 1_048_576 - 240 - 2_048, 16, 64);
        check(16_000, 16_000 - 240 - 1_000, 16, 64);
        check(1_600, 1_360, 16, 64);
        check(1_024, 784, 16, 64);
        check(320, 80, 16, 64);
        check(100, 25, 5, 20);
        check(1, 1, 1, 1);
        check(usize::MAX, Semaphore::MAX_PERMITS, 16, 64);
        for limit in 64..4_096 {
            let Shares { clients, operators, members } = Shares::of(limit);
            assert!(
                clients + operators + members <= limit / 2 || OWN <= limit - clients - operators - members,
                "{limit}"
            );
        }
    }

    #[tokio::test]
    async fn clients_on_any_number_of_ports_leave_the_others_their_permits() {
        let files = FdBudget::new(400);
        let mut taken = Vec::new();
        while let Some(permit) = files.free_permit(ConnectionClass::Clients) {
            taken.push(permit);
        }
        assert_eq!(taken.len(), 160);
        for (class, permits) in [(ConnectionClass::Operators, 16), (ConnectionClass::Members, 64)] {
            let held: Vec<_> = std::iter::from_fn(|| files.free_permit(class)).collect();
            assert_eq!(held.len(), permits, "{class:?}");
            taken.extend(held);
        }
        // A waiter gets the next permit that becomes free.
        let waiting = files.permit(ConnectionClass::Clients);
        let freed = async { drop(taken.swap_remove(0)) };
        let (_permit, ()) = tokio::join!(biased; waiting, freed);
    }

    #[test]
    fn only_a_lack_of_files_is_one() {
        let of = |errno: rustix::io::Errno| OutOfFiles::of(&errno.into());
        assert_eq!(of(rustix::io::Errno::MFILE), Some(OutOfFiles::Process));
        assert_eq!(of(rustix::io::Errno::NFILE), Some(OutOfFiles::System));
        assert_eq!(of(rustix::io::Errno::NOSPC), None);
        assert_eq!(OutOfFiles::of(&io::Error::other("x")), None);
    }
}
