//! Further connections to a member, which keep the clients of a proxy apart.
//!
//! A member limits streams, calls and unread responses per connection. A [`Lane`] therefore has connections of its own
//! while it has calls, as many as the member's stream limit requires. An idle connection goes to the next lane that
//! needs one. Beyond [`EXCLUSIVE_MAX`], lanes share: the first few calls of each use one common connection, and the
//! others use overflow connections, so that a light client does not share with the backlog of a heavy one. A common
//! connection that has a backlog nevertheless is replaced.
//!
//! The balancer still chooses a member by its *main* connection, which carries the health checks. These connections
//! report their failures to it, and end with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;

use super::connection::{check, greet, move_silent_calls};
use crate::error::{Error, Result};
use crate::link::{BUSY, Health, Link, Phase};
use crate::locked;

/// For each class and member, the most connections that belong to one lane each, and the number of overflow groups.
const EXCLUSIVE_MAX: usize = 64;
const OVERFLOW_GROUPS: u64 = 8;
/// The most calls of one lane on the common connection.
const COMMON_CALLS_MAX: usize = 4;
/// The interval at which a common connection is checked for a backlog, and the age from which a unary call is one.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(100);
/// The most connections to a member for one group, and in total. Only a stream limit can make a proxy reach them.
const GROUP_CONNECTIONS_MAX: usize = 128;
const CONNECTIONS_MAX: usize = 1024;
/// A connection without calls is closed after this time, unless it is the last one.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// A set of calls that may delay each other, but no other calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Lane {
    client: u64,
    class: u8,
}

impl Lane {
    /// Returns a client's lane for one class of calls. Each class has its own limit on connections.
    pub fn new(client: u64, class: u8) -> Lane {
        Lane { client, class }
    }
}

/// The calls that a connection currently serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Group {
    Exclusive(Lane),
    Common(u8),
    Overflow(u8, u64),
    /// A former common connection, which takes no calls until it is idle. A class has up to [`EXCLUSIVE_MAX`].
    Backlogged(u8),
}

struct Slot {
    group: Group,
    calls: usize,
    used_at: Duration,
    checked_at: Duration,
    /// `None` during the dial.
    link: Option<Arc<Link>>,
    /// Closed when the dial has ended.
    dialing: watch::Receiver<()>,
}

/// The connections that belong to one main connection.
#[derive(Default)]
pub(crate) struct Pool {
    slots: BTreeMap<u64, Slot>,
    serial: u64,
    common_calls: BTreeMap<Lane, usize>,
    /// After a failed or slow dial, all lanes share the open connections until this time.
    shares_until: Duration,
}

impl Pool {
    pub fn links(&self) -> Vec<Arc<Link>> {
        self.slots.values().filter_map(|slot| slot.link.clone()).collect()
    }

    fn count(&self, is_meant: impl Fn(Group) -> bool) -> usize {
        self.slots.values().filter(|slot| 0 < slot.calls && is_meant(slot.group)).count()
    }

    fn group_of(&self, lane: Lane) -> Group {
        let own = Group::Exclusive(lane);
        let is_rival = |group| matches!(group, Group::Exclusive(other) if other.class == lane.class);
        if self.count(is_rival) < EXCLUSIVE_MAX || 0 < self.count(|group| group == own) {
            own
        } else if self.common_calls.get(&lane).is_none_or(|calls| *calls < COMMON_CALLS_MAX) {
            Group::Common(lane.class)
        } else {
            Group::Overflow(lane.class, lane.client % OVERFLOW_GROUPS)
        }
    }

    fn set_backlogs_aside(&mut self, class: u8, now: Duration) {
        let spare = EXCLUSIVE_MAX.saturating_sub(self.count(|group| group == Group::Backlogged(class)));
        let is_due = |slot: &&mut Slot| slot.group == Group::Common(class) && slot.checked_at + BACKLOG_INTERVAL <= now;
        for slot in self.slots.values_mut().filter(is_due).take(spare) {
            slot.checked_at = now;
            if slot.link.as_ref().is_some_and(|link| link.has_backlog(now - BACKLOG_INTERVAL)) {
                slot.group = Group::Backlogged(class);
            }
        }
    }

    /// Returns the best connection that can take another call of the group.
    fn find(&self, group: Group, calls_max: usize, now: Duration) -> Option<u64> {
        let free = self.slots.iter().filter(|(_, slot)| slot.calls < calls_max);
        let shared = free.clone().filter(|(_, slot)| now < self.shares_until && slot.link.is_some());
        let shared = shared.min_by_key(|(_, slot)| (slot.group != group, slot.calls));
        let own = free.filter(|(_, slot)| slot.calls == 0 || slot.group == group);
        shared.or_else(|| own.min_by_key(|(_, slot)| (slot.calls == 0, slot.link.is_none()))).map(|(id, _)| *id)
    }
}

/// A call's claim to a stream of a connection.
pub(crate) struct StreamPermit {
    main: Arc<Link>,
    slot: u64,
    /// Set if the call counts in `common_calls`.
    common: Option<Lane>,
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        let mut pool = locked(&self.main.pool);
        if let Some(slot) = pool.slots.get_mut(&self.slot) {
            slot.calls -= 1;
        }
        if let Some(lane) = self.common
            && let Some(calls @ 2..) = pool.common_calls.remove(&lane)
        {
            pool.common_calls.insert(lane, calls - 1);
        }
    }
}

/// Assigns a call to a connection, and starts its dial if it is new.
fn assign(main: &Arc<Link>, lane: Lane) -> Result<StreamPermit> {
    // One stream stays free for health checks.
    let calls_max = main.streams_max().saturating_sub(1).max(1);
    let now = main.clock.now();
    let mut pool = locked(&main.pool);
    let group = pool.group_of(lane);
    let mut dial = None;
    if let Group::Common(class) = group {
        pool.set_backlogs_aside(class, now);
    }
    let id = match pool.find(group, calls_max, now) {
        Some(id) => id,
        None if CONNECTIONS_MAX <= pool.slots.len() || GROUP_CONNECTIONS_MAX <= pool.count(|it| it == group) => {
            let text = format!("{BUSY}; raise its --max-concurrent-streams");
            return Err(Error::Unavailable(Status::resource_exhausted(text)));
        }
        None => {
            pool.serial += 1;
            pool.serial
        }
    };
    let slot = pool.slots.entry(id).or_insert_with(|| {
        let dialing = dial.insert(watch::Sender::new(())).subscribe();
        Slot { group, calls: 0, used_at: now, checked_at: now, link: None, dialing }
    });
    if slot.calls == 0 {
        slot.group = group;
    }
    (slot.calls, slot.used_at) = (slot.calls + 1, now);
    let common = matches!(group, Group::Common(_)).then_some(lane);
    if common.is_some() {
        *pool.common_calls.entry(lane).or_default() += 1;
    }
    drop(pool);
    if let Some(dialing) = dial {
        tokio::spawn(run(Registration(main.clone(), id), dialing));
    }
    Ok(StreamPermit { main: main.clone(), slot: id, common })
}

/// Returns the connection for a call of this lane to the member behind `main`.
pub(crate) async fn connect(main: &Arc<Link>, lane: Lane, deadline: Duration) -> Result<(Arc<Link>, StreamPermit)> {
    let permit = assign(main, lane)?;
    let find = || locked(&main.pool).slots.get(&permit.slot).map(|slot| (slot.link.clone(), slot.dialing.clone()));
    let mut found = find();
    let mut health = Health::Suspect;
    if let Some((None, dialing)) = &mut found {
        tokio::select! {
            biased;
            _ = dialing.changed() => {}
            () = main.clock.sleep(main.options.check_timeout) => health = Health::Unresponsive,
            () = main.clock.timer(deadline) => return Err(Error::unsent("no connection to the member in time")),
        }
        found = find();
    }
    if let Some((Some(link), _)) = found {
        return Ok((link, permit));
    }
    locked(&main.pool).shares_until = main.clock.after(main.options.connect_timeout);
    main.doubt(health);
    Err(Error::unsent(&format!("no member can be reached; {}: it accepts no further connection", main.url)))
}

/// Removes a connection from the pool of a main connection, however its task ends.
struct Registration(Arc<Link>, u64);

impl Drop for Registration {
    fn drop(&mut self) {
        locked(&self.0.pool).slots.remove(&self.1);
    }
}

async fn run(registration: Registration, dialing: watch::Sender<()>) {
    let Registration(main, id) = &registration;
    let Ok(mut driver) = greet(&main.url, &main.options, main.clock, Some(main)).await else { return };
    let link = driver.link.clone();
    locked(&main.pool).slots.entry(*id).and_modify(|slot| slot.link = Some(link.clone()));
    drop(dialing);
    if main.health().is_some() {
        tokio::select! {
            biased;
            ended = driver.until(Phase::Draining) => if ended.is_err() { return },
            () = until_useless(&registration, &link) => {}
        }
    }
    drop(registration);
    link.retire();
    tokio::select! {
        biased;
        _ = driver.until(Phase::Closed) => {}
        () = move_silent_calls(&link) => {}
    }
}

/// Returns once the connection is idle, or keeps rejecting calls while the main connection is healthy. Behind a load
/// balancer, the two may lead to different members.
async fn until_useless(Registration(main, id): &Registration, link: &Arc<Link>) {
    let mut has_failed = false;
    loop {
        link.clock.sleep(link.options.check_interval).await;
        {
            let mut pool = locked(&main.pool);
            let Slot { calls, used_at, .. } = pool.slots[id];
            if calls == 0 && used_at + IDLE_MAX <= link.clock.now() && 1 < pool.slots.len() {
                pool.slots.remove(id);
                return;
            }
        }
        let is_due = link.health() != Some(Health::Healthy) || link.has_listeners();
        link.set_health(Health::Healthy);
        let fails = is_due && main.health() == Some(Health::Healthy) && check(link).await == Health::Suspect;
        if std::mem::replace(&mut has_failed, fails) && fails {
            return;
        }
    }
}
