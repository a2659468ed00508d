//! File descriptors: one count for all that this process needs them for.
//!
//! The limit is the process's, so it is shared out once, whatever the number of ports:
//!
//! | for | how many |
//! |---|---|
//! | clients | what the others leave, at least a quarter |
//! | operators: probes and scrapes on a port of their own | `OPERATORS`, then some of the clients' |
//! | members: what comes in on the port for them | `MEMBERS`, then some of the clients' |
//! | the log, checkpoints, connections to members, the process itself | `OWN`, which nobody can take |
//!
//! So a member keeps its disk and its cluster when clients fill the limit, and its probes are answered. Who finds no seat
//! waits for one. Nobody asks here for two connections to each member, `QUESTIONS` to others at once, and the storage's
//! files, of which it keeps few open.
//!
//! Another process may still use up the system's files: see [`OutOfFiles`].

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::metrics::limits::LimitMetrics;

/// Seats for probes and scrapes that clients cannot take.
const OPERATORS: usize = 16;
/// Seats for other members that clients cannot take.
const MEMBERS: usize = 64;
/// For everything that has no seat: 32 log segments and some 16 other files, two connections to each of 16 members,
/// `QUESTIONS`, listeners, standard streams, and what libraries open for a moment.
const OWN: usize = 160;
/// Questions to others under way at once. Each has a connection.
const QUESTIONS: usize = 16;
/// With a lower limit than this, the shares are smaller than they should be.
const LIMIT_MIN: usize = (OWN + MEMBERS + OPERATORS) * 4 / 3;
/// How often it is said that clients wait for seats.
const TELL_FULL: Duration = Duration::from_secs(3600);
/// And that the system refuses a file, which may hold up the member itself.
const TELL_REFUSED: Duration = Duration::from_secs(60);

/// Who is on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guests {
    /// Users of the store.
    Clients,
    /// Probes and scrapes.
    Operators,
    /// Other members.
    Members,
}

/// The right to one connection, for as long as it lives.
pub type Seat = OwnedSemaphorePermit;

/// How a limit is shared out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shares {
    clients: usize,
    operators: usize,
    members: usize,
}

impl Shares {
    fn of(limit: usize) -> Shares {
        let scaled = |share: usize| if limit < LIMIT_MIN { (share * limit / LIMIT_MIN).max(1) } else { share };
        let (operators, members) = (scaled(OPERATORS), scaled(MEMBERS));
        let clients = limit.saturating_sub(operators + members + OWN).max(limit / 4).clamp(1, Semaphore::MAX_PERMITS);
        Shares { clients, operators, members }
    }
}

/// The count.
#[derive(Debug)]
pub struct Files {
    limit: usize,
    /// Seats for clients, taken or not.
    clients_max: AtomicUsize,
    /// How often somebody found none.
    waited: AtomicU64,
    clients: Arc<Semaphore>,
    operators: Arc<Semaphore>,
    members: Arc<Semaphore>,
    questions: Semaphore,
    told_full: Told,
    told_refused: Told,
}

/// When something was said last.
#[derive(Debug, Default)]
struct Told(Mutex<Option<Instant>>);

impl Told {
    /// Whether it is to be said again.
    fn is_due(&self, interval: Duration) -> bool {
        let mut told = self.0.lock().expect("not poisoned");
        let due = told.is_none_or(|at| interval <= at.elapsed());
        if due {
            *told = Some(Instant::now());
        }
        due
    }
}

/// That of this process: its limit is one for all that runs in it.
static OF_THIS_PROCESS: LazyLock<Arc<Files>> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Arc::new(Files::new(usize::try_from(limit).unwrap_or(usize::MAX)))
});

/// Allows this process as many open files as it may allow itself. The usual limit, 1,024, is for programs that use `select`.
/// To be called before the first port is served.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
    {
        tracing::warn!(?current, ?maximum, %error, "cannot raise the limit of open files");
    }
    let limit = of_this_process().limit;
    if limit < LIMIT_MIN {
        tracing::warn!(
            limit,
            recommended = LIMIT_MIN,
            "the limit of open files is low: few clients will be served at a time; next: raise it (ulimit -n, LimitNOFILE=)"
        );
    }
}

/// The count of this process.
pub fn of_this_process() -> Arc<Files> {
    Arc::clone(&OF_THIS_PROCESS)
}

impl Files {
    /// Shares out a limit.
    pub fn new(limit: usize) -> Files {
        let Shares { clients, operators, members } = Shares::of(limit);
        Files {
            limit,
            clients_max: clients.into(),
            waited: 0.into(),
            clients: Arc::new(Semaphore::new(clients)),
            operators: Arc::new(Semaphore::new(operators)),
            members: Arc::new(Semaphore::new(members)),
            questions: Semaphore::new(QUESTIONS),
            told_full: Told::default(),
            told_refused: Told::default(),
        }
    }

    /// Takes the seats for clients beyond `most` away. To be called before the first port is served.
    pub fn allow_clients(&self, most: usize) {
        let before = self.clients_max.fetch_min(most, Ordering::Relaxed);
        self.clients.forget_permits(before.saturating_sub(most));
    }

    /// Brings the figures of clients' seats up to date.
    pub fn show(&self, counted: &LimitMetrics) {
        let most = self.clients_max.load(Ordering::Relaxed);
        counted.set(most);
        counted.used.set(most.saturating_sub(self.clients.available_permits()) as i64);
        counted.reached.inc_by(self.waited.load(Ordering::Relaxed).saturating_sub(counted.reached.get()));
    }

    fn own(&self, guests: Guests) -> &Arc<Semaphore> {
        match guests {
            Guests::Clients => &self.clients,
            Guests::Operators => &self.operators,
            Guests::Members => &self.members,
        }
    }

    /// A seat, if there is one.
    pub fn free_seat(&self, guests: Guests) -> Option<Seat> {
        let take = |seats: &Arc<Semaphore>| Arc::clone(seats).try_acquire_owned().ok();
        take(self.own(guests)).or_else(|| take(&self.clients))
    }

    /// Waits for a seat, after those who came earlier.
    pub async fn seat(&self, guests: Guests) -> Seat {
        let take = |seats: &Arc<Semaphore>| Arc::clone(seats).acquire_owned();
        let seat = tokio::select! {
            biased;
            seat = take(self.own(guests)) => seat,
            seat = take(&self.clients), if guests != Guests::Clients => seat,
        };
        seat.expect("the count is never closed")
    }

    /// Waits until few questions are under way.
    pub async fn question(&self) -> SemaphorePermit<'_> {
        self.questions.acquire().await.expect("the count is never closed")
    }

    /// Somebody has to wait for a seat. Says so, now and then.
    pub fn tell_full(&self, guests: Guests) {
        self.waited.fetch_add(1, Ordering::Relaxed);
        if self.told_full.is_due(TELL_FULL) {
            let limit = self.limit;
            let connections = self.clients_max.load(Ordering::Relaxed);
            tracing::warn!(
                limit,
                connections,
                ?guests,
                "all connections that the limit of open files leaves room for are taken; others wait until one ends; \
                 next: raise the limit (ulimit -n, LimitNOFILE=) or --max-client-connections"
            );
        }
    }

    /// The system gave no file, or no connection. Says so, now and then.
    pub fn tell_refused(&self, error: &io::Error) {
        if self.told_refused.is_due(TELL_REFUSED) {
            let remedy = match OutOfFiles::of(error) {
                Some(OutOfFiles::System) => {
                    "; next: raise the system's limit (sysctl fs.file-max), or end what uses it up"
                }
                Some(OutOfFiles::Process) => "; next: raise the limit (ulimit -n, LimitNOFILE=)",
                None => "",
            };
            tracing::warn!(limit = self.limit, %error, "no file or connection can be opened; trying again{remedy}");
        }
    }
}

/// There is no file descriptor at present. Nothing has happened, and the same call may succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfFiles {
    /// This process has as many as it may have.
    Process,
    /// The system has, whoever uses them.
    System,
}

impl OutOfFiles {
    /// Whether this is what an error says.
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
    async fn clients_on_any_number_of_ports_leave_the_others_their_seats() {
        let files = Files::new(400);
        let mut taken = Vec::new();
        while let Some(seat) = files.free_seat(Guests::Clients) {
            taken.push(seat);
        }
        assert_eq!(taken.len(), 160);
        for (guests, seats) in [(Guests::Operators, 16), (Guests::Members, 64)] {
            let held: Vec<_> = std::iter::from_fn(|| files.free_seat(guests)).collect();
            assert_eq!(held.len(), seats, "{guests:?}");
            taken.extend(held);
        }
        // Whoever waits gets the next seat that is free.
        let waiting = files.seat(Guests::Clients);
        let freed = async { drop(taken.swap_remove(0)) };
        let (_seat, ()) = tokio::join!(biased; waiting, freed);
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
