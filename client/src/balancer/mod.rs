//! The load balancer. It distributes calls round-robin over the healthiest connected members.
//!
//! An endpoint is dialed when a call finds it disconnected and its backoff has elapsed. No call waits for that dial
//! while another endpoint is connected, and an unused client dials nothing. Each connection has one task
//! ([`connection`]).

mod connection;
pub(crate) mod lanes;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::sync::Notify;

use crate::error::{Error, Result};
use crate::link::{Health, Link};
use crate::locked;
use crate::mutant;
use crate::options::ConnectOptions;
use crate::time::{Clock, NEVER};

pub(crate) struct Balancer {
    pub options: Arc<ConnectOptions>,
    pub clock: Clock,
    /// A pinned balancer does not back off and runs no health checks.
    pub is_pinned: bool,
    round: Mutex<Round>,
    /// Notified when a connection opens or closes, or when the list of endpoints changes.
    changed: Notify,
}

struct Round {
    endpoints: Vec<Endpoint>,
    turn: usize,
    /// A counter that orders dials and dial failures.
    serial: u64,
    chance: Xoshiro256PlusPlus,
}

#[derive(Default)]
struct Endpoint {
    url: String,
    /// The serial number of the dial whose task manages this endpoint.
    dial: Option<u64>,
    link: Option<Arc<Link>>,
    rests_until: Duration,
    /// The number of consecutive failed dials and short-lived connections.
    failures: u32,
    last_failed_dial: u64,
    /// Why the last dial failed or the last connection ended.
    trouble: Option<String>,
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            link.retire();
        }
    }
}

/// The policy for choosing a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PickPolicy {
    /// Chooses the healthiest member, and waits for a connection until the deadline.
    Best,
    /// Like `Best`, but fails as soon as a dial to every endpoint has failed.
    Now,
    /// Chooses a healthy member, or else any member. The members that respond quickly may only be rejecting calls,
    /// while the silent ones may just be slow.
    Any,
}

impl Balancer {
    pub fn new(urls: &[String], options: Arc<ConnectOptions>, is_pinned: bool) -> Balancer {
        #[cfg(not(madsim))]
        #[allow(clippy::disallowed_methods, reason = "clients that fail together must not retry in lockstep")]
        let seed = options.seed.or_else(|| getrandom::u64().ok()).unwrap_or_default();
        #[cfg(madsim)]
        let seed = options.seed.unwrap_or_default();
        let turn = (seed % urls.len().max(1) as u64) as usize;
        let round = Round { endpoints: Vec::new(), turn, serial: 0, chance: Xoshiro256PlusPlus::seed_from_u64(seed) };
        let balancer =
            Balancer { options, clock: Clock::start(), is_pinned, round: Mutex::new(round), changed: Notify::new() };
        balancer.change_urls(&|known| *known = urls.to_vec());
        balancer
    }

    pub fn urls(&self) -> Vec<String> {
        locked(&self.round).urls()
    }

    /// Changes the list of endpoints. Endpoints that remain keep their connections.
    pub fn change_urls(&self, change: &dyn Fn(&mut Vec<String>)) {
        let mut round = locked(&self.round);
        let mut urls = round.urls();
        change(&mut urls);
        round.endpoints.retain(|endpoint| urls.contains(&endpoint.url));
        for url in urls {
            if round.endpoints.iter().all(|endpoint| endpoint.url != url) {
                let mut endpoint = Endpoint::default();
                endpoint.url = url;
                round.endpoints.push(endpoint);
            }
        }
        self.changed.notify_waiters();
    }

    /// Returns the backoff after this number of consecutive failures.
    pub fn pause(&self, failures: u32) -> Duration {
        pause(&self.options, &mut locked(&self.round).chance, failures)
    }

    fn choose(&self, round: &mut Round, wish: PickPolicy) -> Option<Arc<Link>> {
        mutant!(self.options, StaysOnPartitionedMember, when !self.is_pinned => {
            let first = round.endpoints.iter().find(|endpoint| endpoint.link.is_some() || endpoint.trouble.is_none());
            return first?.link.clone();
        });
        round.choose(wish)
    }

    /// Returns a connection for one attempt.
    pub async fn pick(self: &Arc<Self>, wish: PickPolicy, deadline: Duration) -> Result<Arc<Link>> {
        let mut began = None;
        loop {
            let changed = self.changed.notified();
            let (dials, link, next_dial) = {
                let mut round = locked(&self.round);
                let link = self.choose(&mut round, wish);
                let began = *began.get_or_insert(round.serial);
                let all_failed = round.endpoints.iter().all(|endpoint| began < endpoint.last_failed_dial);
                if link.is_none() && (wish == PickPolicy::Now && all_failed || deadline <= self.clock.now()) {
                    return Err(round.troubles());
                }
                let dials = round.due(self.clock);
                let resting = round.endpoints.iter().filter(|endpoint| endpoint.dial.is_none());
                (dials, link, resting.map(|endpoint| endpoint.rests_until).min().unwrap_or(NEVER))
            };
            self.dial(dials);
            if let Some(link) = link {
                return Ok(link);
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = self.clock.timer(deadline.min(next_dial)) => {}
            }
        }
    }

    /// Spawns the connection tasks. The caller must not hold the lock: a runtime that is shutting down drops a new task
    /// immediately, and the task's destructor takes the lock.
    fn dial(self: &Arc<Self>, dials: Vec<(u64, String)>) {
        for (dial, url) in dials {
            connection::spawn(self, dial, url);
        }
    }

    fn has_choice(&self) -> bool {
        1 < locked(&self.round).endpoints.len()
    }

    /// Returns whether any endpoint is healthy. Also starts the dials that are due, so that one may be healthy next
    /// time.
    fn has_healthy_endpoint(self: &Arc<Self>) -> bool {
        let dials = locked(&self.round).due(self.clock);
        self.dial(dials);
        locked(&self.round).endpoints.iter().any(|endpoint| endpoint.health() == Some(Health::Healthy))
    }

    /// Registers a new connection. Returns false if its endpoint has been removed.
    fn connected(&self, dial: u64, link: &Arc<Link>) -> bool {
        let mut round = locked(&self.round);
        let Some(endpoint) = round.endpoints.iter_mut().find(|endpoint| endpoint.dial == Some(dial)) else {
            return false;
        };
        if endpoint.trouble.is_some() {
            link.doubt(Health::Suspect);
        }
        endpoint.link = Some(link.clone());
        self.changed.notify_waiters();
        true
    }

    fn disconnected(&self, dial: u64, trouble: String, has_lasted: bool) {
        let Round { endpoints, serial, chance, .. } = &mut *locked(&self.round);
        let Some(endpoint) = endpoints.iter_mut().find(|endpoint| endpoint.dial == Some(dial)) else { return };
        if endpoint.link.take().is_none() {
            *serial += 1;
            endpoint.last_failed_dial = *serial;
        }
        (endpoint.dial, endpoint.trouble) = (None, Some(trouble));
        endpoint.failures = if has_lasted { 0 } else { endpoint.failures.saturating_add(1) };
        if !has_lasted && !self.is_pinned {
            endpoint.rests_until = self.clock.after(pause(&self.options, chance, endpoint.failures));
        }
        self.changed.notify_waiters();
    }
}

fn pause(options: &ConnectOptions, chance: &mut Xoshiro256PlusPlus, failures: u32) -> Duration {
    let (first, longest) = options.backoff;
    let whole = first.saturating_mul(2u32.saturating_pow(failures.saturating_sub(1))).min(longest);
    whole / 1000 * chance.random_range(500..=1000u32)
}

impl Endpoint {
    fn health(&self) -> Option<Health> {
        self.link.as_ref()?.health()
    }
}

impl Round {
    fn urls(&self) -> Vec<String> {
        self.endpoints.iter().map(|endpoint| endpoint.url.clone()).collect()
    }

    fn choose(&mut self, wish: PickPolicy) -> Option<Arc<Link>> {
        let count = self.endpoints.len();
        let worst = if wish == PickPolicy::Any { Health::Suspect } else { Health::Unresponsive };
        let in_turn = (0..count).map(|step| (self.turn + step) % count);
        let open = in_turn.filter_map(|index| Some((index, self.endpoints[index].health()?.min(worst))));
        let (index, _) = open.min_by_key(|(_, health)| *health)?;
        self.turn = index + 1;
        self.endpoints[index].link.clone()
    }

    /// Returns the dials to start now, beginning with the next endpoint in round-robin order.
    fn due(&mut self, clock: Clock) -> Vec<(u64, String)> {
        let count = self.endpoints.len();
        let mut dials = Vec::new();
        for step in 0..count {
            let endpoint = &mut self.endpoints[(self.turn + step) % count];
            if endpoint.dial.is_none() && endpoint.rests_until <= clock.now() {
                self.serial += 1;
                endpoint.dial = Some(self.serial);
                dials.push((self.serial, endpoint.url.clone()));
            }
        }
        dials
    }

    fn troubles(&self) -> Error {
        let mut text = "no member can be reached".to_owned();
        for Endpoint { url, trouble, .. } in &self.endpoints {
            text += &format!("; {url}: {}", trouble.as_deref().unwrap_or("no answer yet"));
        }
        Error::unsent(&text)
    }
}
