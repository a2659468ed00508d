//! Applies the [limits on clients](crate::config::client_limits).
//!
//! Each rule has a token bucket for each client that it matches, which holds one second of its rate. A call needs a token of every
//! matching rule. The size of a response is not known in advance, so bytes may be overdrawn, and the client then waits until the
//! debt is repaid. Concurrent calls would all get through before that, so each is first charged the size of recent responses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use prometheus::{IntCounterVec, IntGauge, Opts};

use crate::config::client_limits::{ClientLimits, EXEMPT_CALLS, Rule};
use crate::member::Context;
use crate::member::audit::Requester;
use crate::member::resources::Usage;

/// The limit on buckets. Further clients of a rule share one.
const BUCKETS_MAX: usize = 1 << 16;
/// A full table is searched for unused buckets at most this often.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A debt of bytes is repaid within this many seconds, however large the response was.
const DEBT_SECONDS_MAX: f64 = 60.0;
/// The expected size of a response falls by this factor with each smaller one.
const EXPECTATION_DECAY: f64 = 0.875;
/// The number of clients that the metric names, and the length of a name.
const NAMED_CLIENTS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;
const OTHER: &str = "(other)";

/// Whom a bucket belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    Named(Arc<str>),
    Address(Option<IpAddr>),
    /// All clients for which the table has no room.
    Other,
}

/// The position of a rule, and a client.
type BucketKey = (usize, Client);

struct Bucket {
    calls: f64,
    bytes: f64,
    filled_at: Duration,
    expected_bytes: f64,
}

impl Bucket {
    fn refill(&mut self, rule: &Rule, now: Duration) {
        let seconds = now.saturating_sub(self.filled_at).as_secs_f64();
        let [calls, bytes] = rates(rule);
        self.calls = calls.min(self.calls + seconds * calls);
        self.bytes = bytes.min(self.bytes.max(-DEBT_SECONDS_MAX * bytes) + seconds * bytes);
        self.filled_at = now.max(self.filled_at);
    }
}

/// The calls and the bytes per second. A missing limit is one that nobody reaches.
fn rates(rule: &Rule) -> [f64; 2] {
    [rule.calls_per_second, rule.bytes_per_second].map(|rate| rate.unwrap_or(1 << 50) as f64)
}

/// Returns the client for which the rule counts this call, if it applies.
fn client_of(rule: &Rule, requester: &Requester, call: &str) -> Option<Client> {
    let address = requester.address.map(|address| address.ip().to_canonical());
    let is_call = rule.call.map_or_else(|| !EXEMPT_CALLS.contains(&call), |named| named == call);
    let is_address = rule.address.is_none_or(|range| address.is_some_and(|address| range.contains(&address)));
    let mut client = (is_call && is_address).then_some(Client::Address(address))?;
    for (wanted, name) in [(&rule.certificate, &requester.certificate), (&rule.user, &requester.user)] {
        if let Some(wanted) = wanted {
            client = Client::Named(name.clone().filter(|name| wanted == "*" || **wanted == **name)?);
        }
    }
    Some(client)
}

/// What an admitted call has been charged for its response.
#[derive(Default)]
pub(super) struct Charge {
    /// The buckets of the rules that limit bytes, each with the bytes that were expected.
    expected: Vec<(BucketKey, f64)>,
    generation: u64,
}

#[derive(Default)]
struct Table {
    rules: Arc<[Rule]>,
    /// Counts the changes of the rules, after which all buckets begin anew.
    generation: u64,
    buckets: BTreeMap<BucketKey, Bucket>,
    next_sweep: Duration,
    named_clients: BTreeSet<Client>,
}

impl Table {
    /// Returns the key of the client's bucket, which is created if necessary.
    fn find(&mut self, position: usize, client: Client, now: Duration) -> BucketKey {
        let mut key = (position, client);
        if BUCKETS_MAX <= self.buckets.len() && !self.buckets.contains_key(&key) {
            self.sweep(now);
            key.1 = if self.buckets.len() < BUCKETS_MAX { key.1 } else { Client::Other };
        }
        let rule = &self.rules[position];
        let [calls, bytes] = rates(&self.rules[position]);
        let full = Bucket { calls, bytes, filled_at: now, expected_bytes: 0.0 };
        self.buckets.entry(key.clone()).or_insert(full).refill(rule, now);
        key
    }

    /// Removes the buckets that are as full as new ones.
    fn sweep(&mut self, now: Duration) {
        if self.next_sweep <= now {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.buckets.retain(|(position, _), bucket| {
                let is_recent = now < bucket.filled_at + SWEEP_INTERVAL;
                let [calls, bytes] = rates(&self.rules[*position]);
                let seconds = now.saturating_sub(bucket.filled_at).as_secs_f64();
                is_recent || bucket.calls + seconds * calls < calls || bucket.bytes + seconds * bytes < bytes
            });
        }
    }

    /// Charges a call, or returns the client that has reached a limit. A call that is rejected costs nothing.
    fn admit(
        &mut self,
        requester: &Requester,
        call: &str,
        [calls, bytes]: [f64; 2],
        now: Duration,
    ) -> Result<Charge, Client> {
        let mut keys = Vec::new();
        for position in 0..self.rules.len() {
            let Some(client) = client_of(&self.rules[position], requester, call) else { continue };
            let key = self.find(position, client, now);
            if self.buckets.get(&key).is_some_and(|bucket| bucket.calls < 1.0 || bucket.bytes <= 0.0) {
                return Err(key.1);
            }
            keys.push(key);
        }
        let mut charge = Charge { expected: Vec::new(), generation: self.generation };
        for key in keys {
            let bucket = self.buckets.get_mut(&key).expect("a bucket that was just used is not swept");
            bucket.calls -= calls;
            if self.rules[key.0].bytes_per_second.is_some() {
                bucket.bytes -= bytes + bucket.expected_bytes;
                charge.expected.push((key, bucket.expected_bytes));
            }
        }
        Ok(charge)
    }

    fn sent(&mut self, charge: &mut Charge, bytes: f64) {
        for (key, expected) in charge.expected.iter_mut().filter(|_| charge.generation == self.generation) {
            if let Some(bucket) = self.buckets.get_mut(key) {
                bucket.bytes += std::mem::take(expected) - bytes;
                bucket.expected_bytes = bytes.max(bucket.expected_bytes * EXPECTATION_DECAY);
            }
        }
    }

    fn label(&mut self, client: Client) -> String {
        if self.named_clients.len() < NAMED_CLIENTS_MAX {
            self.named_clients.insert(client.clone());
        }
        match self.named_clients.get(&client) {
            Some(Client::Named(name)) => name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            Some(Client::Address(address)) => address.map_or("local".into(), |address| address.to_string()),
            Some(Client::Other) | None => OTHER.into(),
        }
    }
}

/// The limits of one member.
pub(super) struct Limiter {
    limits: ClientLimits,
    table: Mutex<Table>,
    limited: IntCounterVec,
}

impl Limiter {
    /// Creates the limiter, and registers its metrics.
    pub(super) fn new(limits: ClientLimits, context: &Context) -> Arc<Limiter> {
        const VALID: &str = "the names and labels are constants";
        let limited = Opts::new("evenkeel_client_limited_total", "Calls that --client-limits-file has rejected.");
        let limited = IntCounterVec::new(limited, &["client", "call"]).expect(VALID);
        let help = "1 while --client-limits-file cannot be used, so that the previous limits apply.";
        let invalid = IntGauge::new("evenkeel_client_limits_invalid", help).expect(VALID);
        context.metrics.register(Box::new(limited.clone()));
        context.metrics.register(Box::new(invalid.clone()));
        let current = limits.clone();
        context.metrics.before_each_scrape(move || invalid.set(current.is_outdated().into()));
        let limiter = Arc::new(Limiter { limits, table: Mutex::default(), limited });
        context.resources.track(&limiter, |limiter| {
            let table = limiter.table();
            [Usage::of("client_buckets", table.buckets.len()).at_most(BUCKETS_MAX + table.rules.len())]
        });
        limiter
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("not poisoned")
    }

    /// Counts `calls` calls with a request of `bytes`. Returns `None` if a limit rejects them.
    pub(super) fn admit(&self, requester: &Requester, call: &str, cost: [usize; 2], now: Duration) -> Option<Charge> {
        let mut table = self.table();
        let rules = self.limits.rules();
        if !Arc::ptr_eq(&table.rules, &rules) {
            (table.rules, table.generation) = (rules, table.generation + 1);
            table.buckets.clear();
        }
        let admitted = table.admit(requester, call, cost.map(|number| number as f64), now);
        admitted.map_err(|client| self.limited.with_label_values(&[&table.label(client), call]).inc()).ok()
    }

    /// Charges bytes of a response, in place of those that were expected.
    pub(super) fn sent(&self, charge: &mut Charge, bytes: usize) {
        if !charge.expected.is_empty() {
            self.table().sent(charge, bytes as f64);
        }
    }
}

impl Charge {
    /// Whether the call has been charged for a response that it has not sent.
    pub(super) fn is_unsettled(&self) -> bool {
        self.expected.iter().any(|(_, expected)| 0.0 < *expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> Table {
        let limits = ClientLimits::default();
        limits.replace(text).unwrap();
        Table { rules: limits.rules(), ..Table::default() }
    }

    fn from(user: Option<&str>, host: u32) -> Requester {
        Requester { user: user.map(Into::into), certificate: None, address: Some((host.to_be_bytes(), 1).into()) }
    }

    /// Sends a call each millisecond for ten seconds, and returns how many are admitted.
    fn admitted(table: &mut Table, requester: impl Fn(u32) -> Requester, call: &str) -> usize {
        let at = |millis: u32| Duration::from_millis(millis.into());
        (0..10_000).filter(|millis| table.admit(&requester(*millis), call, [1.0, 100.0], at(*millis)).is_ok()).count()
    }

    #[test]
    fn a_rule_limits_the_calls_that_it_names_and_no_others() {
        let ann = |_| from(Some("ann"), 1);
        for (rules, call, expected) in [
            ("user=ann calls-per-second=10", "Put", 109),
            ("user=* bytes-per-second=1000", "Put", 110),
            ("user=ann calls-per-second=0", "Put", 0),
            ("user=ann bytes-per-second=0", "Put", 0),
            ("address=0.0.0.0/30 call=Put calls-per-second=0", "Put", 0),
            ("address=* call=* calls-per-second=0", "Put", 0),
            ("call=Top calls-per-second=0", "Top", 0),
            ("calls-per-second=100\ncall=Put calls-per-second=1", "Put", 10),
            ("user=bob calls-per-second=0", "Put", 10_000),
            ("certificate=* calls-per-second=0", "Put", 10_000),
            ("user=ann address=0.0.0.2 calls-per-second=0", "Put", 10_000),
            ("call=Range calls-per-second=0", "Put", 10_000),
            ("calls-per-second=0", "LeaseKeepAlive", 10_000),
            ("calls-per-second=0", "Top", 10_000),
        ] {
            assert_eq!(admitted(&mut table(rules), ann, call), expected, "{rules}");
        }
    }

    #[test]
    fn a_user_has_one_limit_and_each_address_has_its_own() {
        let spread = |millis| from(Some("ann"), millis % 4);
        assert_eq!(admitted(&mut table("user=ann calls-per-second=10"), spread, "Put"), 109);
        assert_eq!(admitted(&mut table("address=0.0.0.0/0 calls-per-second=10"), spread, "Put"), 4 * 109);
    }

    #[test]
    fn large_responses_are_repaid_and_concurrent_calls_do_not_all_get_through() {
        let mut table = table("bytes-per-second=1MB");
        let ann = from(None, 1);
        let admit = |table: &mut Table, millis| table.admit(&ann, "Range", [1.0, 10.0], Duration::from_millis(millis));
        let mut first = admit(&mut table, 0).unwrap();
        table.sent(&mut first, 5e6);
        assert!(admit(&mut table, 3_900).is_err());
        let mut second = admit(&mut table, 4_100).unwrap();
        assert!(admit(&mut table, 4_100).is_err());
        table.sent(&mut second, 0.0);
        assert!(admit(&mut table, 4_100).is_ok(), "the expected bytes are refunded");
    }

    #[test]
    fn the_table_and_the_names_are_bounded_and_further_clients_are_still_limited() {
        let mut table = table("calls-per-second=1");
        let clients = 0..BUCKETS_MAX as u32 + 100;
        let rejected =
            clients.filter(|host| table.admit(&from(None, *host), "Put", [1.0, 0.0], Duration::ZERO).is_err());
        assert_eq!((rejected.count(), table.buckets.len()), (99, BUCKETS_MAX + 1));
        assert!(table.admit(&from(None, u32::MAX), "Put", [1.0, 0.0], 2 * SWEEP_INTERVAL).is_ok());
        assert_eq!(table.buckets.len(), 1);
        let labels = BTreeSet::from_iter((0..1_000).map(|name| table.label(Client::Named(format!("{name}").into()))));
        assert_eq!(labels.len(), NAMED_CLIENTS_MAX + 1);
    }
}
