//! Statistics of the client groups: responses, gaps, latencies and errors. Probes such as `progress(c)` and `stall(c)`
//! read them.

mod totals;
mod watch_stall;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_check::history::{Body, Outcome, QuorumRequest, Rejection, Request, TxnOpReply, TxnReply, UnknownReason};
use evenkeel_check::{Observation, OpId, Revision, WatchKey};

pub use self::totals::Totals;
use self::watch_stall::{Changes, Watches};

/// The number of recent responses kept individually per group: about two minutes at 1,000 responses per second.
const ACKS_KEPT: usize = 1 << 17;

/// One successful response.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    /// The time at which it arrived.
    pub at: Duration,
    /// The request's latency.
    pub latency: Duration,
    /// Whether the request was a range request.
    pub read: bool,
    /// Whether the request could change a key.
    pub wrote: bool,
    /// Whether the request did change a key, as far as the response shows.
    pub changed: bool,
    /// Whether the request was serializable, so that one member served it from its local state.
    pub local: bool,
    /// Whether the request revoked a lease, which needs no permission if the lease has no keys.
    is_revocation: bool,
}

impl Ack {
    /// Returns whether this is a response of the kind `asked`, which requires a quorum.
    fn is(&self, asked: QuorumRequest) -> bool {
        match asked {
            QuorumRequest::Put => self.wrote && !self.is_revocation,
            QuorumRequest::Read => self.read && !self.local,
        }
    }
}

/// Returns the kind of error that `errors(c)` reports. It distinguishes only what a client can tell from the status, so
/// a stopping server and a broken connection are both `unavailable`.
fn unknown_error_kind(cause: UnknownReason) -> &'static str {
    match cause {
        UnknownReason::Timeout => "timeout",
        UnknownReason::Unavailable | UnknownReason::ConnectionReset | UnknownReason::Stopped => "unavailable",
        UnknownReason::LeaderChanged => "leader_changed",
        UnknownReason::Cancelled => "cancelled",
        UnknownReason::Other => "other",
    }
}

/// Returns the kind of error that `errors(c)` reports for a rejection. A rejection that follows from the stored state,
/// such as a compacted revision or a missing lease, is not an error.
fn rejection_error_kind(refusal: &Rejection) -> Option<&'static str> {
    match refusal {
        Rejection::Compacted | Rejection::FutureRevision | Rejection::LeaseNotFound | Rejection::LeaseExists => None,
        Rejection::Denied | Rejection::NotLoggedIn => None,
        Rejection::NotTaken => Some("unavailable"),
        Rejection::Overloaded => Some("overloaded"),
        Rejection::NoSpace => Some("no_space"),
        Rejection::Invalid => Some("invalid"),
        Rejection::NotAllowed => Some("not_allowed"),
    }
}

/// Whether an outcome counts as a failed call.
pub(super) fn is_failure(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok(..) => false,
        Outcome::Unknown(_) => true,
        Outcome::DefinitelyNot(rejection) => rejection_error_kind(rejection).is_some(),
    }
}

/// Whether a transaction changed a key, in the branch that it took.
fn has_changed(reply: &TxnReply) -> bool {
    reply.replies.iter().any(|part| match part {
        TxnOpReply::Put(_) => true,
        TxnOpReply::DeleteRange(reply) => 0 < reply.deleted,
        TxnOpReply::Range(_) => false,
        TxnOpReply::Txn(inner) => has_changed(inner),
    })
}

/// One group of clients.
#[derive(Clone, Debug, Default)]
pub struct Group {
    acks: Vec<Ack>,
    /// The number of successful responses dropped from `acks`. `older_until` is the time of the last one.
    older: u64,
    older_until: Option<Duration>,
    /// The longest gap between the dropped responses, including the gap from the start of the run.
    older_gap: Duration,
    errors: Vec<(Duration, &'static str)>,
    /// The time of the last error dropped from `errors`.
    older_errors_until: Option<Duration>,
    /// The most recent requests that were denied, each with the time of its response.
    denials: Vec<Ack>,
    /// The kinds of request that the group is certain to send.
    asks: Vec<QuorumRequest>,
    /// The time at which the group stopped sending requests.
    stopped: Option<Duration>,
    /// The time of the group's last request, if it is known in advance.
    last_request: Option<Duration>,
    /// The number of requests in flight.
    open: usize,
    watches: Watches,
    /// The totals of this group.
    pub totals: Totals,
}

impl Group {
    /// Returns the longest time that a watch waited for an event that was due to it, while the load was running.
    pub fn watch_stall(&self, now: Duration) -> Duration {
        self.watches.stall(self.load_time(now))
    }

    /// Returns whether a member has accepted a watch of this group.
    pub fn has_watched(&self) -> bool {
        self.watches.any_created
    }

    /// Returns `now`, or the end of the load if that is earlier.
    fn load_time(&self, now: Duration) -> Duration {
        self.stopped.unwrap_or(now)
    }

    /// Returns a kind of request that the group is certain to send but that got no response between `from` and `to`.
    pub fn unserved(&self, from: Duration, to: Duration) -> Option<QuorumRequest> {
        self.asks.iter().copied().find(|asked| !self.acks(from, to).iter().any(|ack| ack.is(*asked)))
    }

    /// Returns whether the group got at least one response in the window, including one for each kind of request that
    /// it is certain to send. Also true if the group had finished before the window.
    pub fn is_served(&self, from: Duration, to: Duration) -> bool {
        self.is_served_since(Duration::ZERO, from, to)
    }

    /// Works like [`Group::is_served`], but counts only the requests that were sent at `sent` or later.
    pub fn is_served_since(&self, sent: Duration, from: Duration, to: Duration) -> bool {
        let acks = || self.acks(from.max(sent), to).iter().filter(|ack| sent + ack.latency <= ack.at);
        (self.had_finished(from.max(sent)) || acks().next().is_some())
            && self.asks.iter().all(|asked| acks().any(|ack| ack.is(*asked)))
    }

    /// Returns whether the group got any response in the window, or had finished before it.
    pub fn is_partly_served(&self, from: Duration, to: Duration) -> bool {
        self.had_finished(from) || !self.acks(from, to).is_empty()
    }

    /// Returns whether a read or a write of keys has succeeded in the window.
    pub(crate) fn has_accessed_keys(&self, from: Duration, to: Duration) -> bool {
        self.acks(from, to).iter().any(|ack| ack.read || ack.is(QuorumRequest::Put))
    }

    /// Returns whether reads or writes were denied in the window, while none of that kind succeeded.
    pub(crate) fn is_denied(&self, from: Duration, to: Duration) -> bool {
        let denials = || self.denials.iter().rev().take_while(|it| from <= it.at).filter(|it| it.at <= to);
        let kinds: [fn(&Ack) -> bool; 2] = [|ack| ack.read, |ack| ack.is(QuorumRequest::Put)];
        kinds.into_iter().any(|kind| denials().any(kind) && !self.acks(from, to).iter().any(kind))
    }

    fn had_finished(&self, before: Duration) -> bool {
        self.open == 0 && self.last_request.is_some_and(|last| last < before)
    }

    fn forget(&mut self, count: usize) {
        for ack in self.acks.drain(..count) {
            let before = self.older_until.replace(ack.at).unwrap_or_default();
            self.older_gap = self.older_gap.max(ack.at.saturating_sub(before));
            self.older += 1;
        }
    }

    fn failed(&mut self, at: Duration, kind: &'static str) {
        self.errors.push((at, kind));
        if ACKS_KEPT < self.errors.len() {
            self.older_errors_until = self.errors.drain(..ACKS_KEPT / 4).next_back().map(|(at, _)| at);
        }
    }

    /// Returns whether all responses since `from` are still kept individually.
    pub fn knows_from(&self, from: Duration) -> bool {
        self.older_until.is_none_or(|until| until < from)
    }

    /// Returns whether all errors since `from` are still kept.
    pub fn knows_errors_from(&self, from: Duration) -> bool {
        self.older_errors_until.is_none_or(|until| until < from)
    }

    /// Returns the successful responses between `from` and `to` that are still kept individually.
    pub fn acks(&self, from: Duration, to: Duration) -> &[Ack] {
        let first = self.acks.partition_point(|ack| ack.at < from);
        let last = self.acks.partition_point(|ack| ack.at <= to);
        &self.acks[first..last.max(first)]
    }

    /// Returns the longest gap between successful responses in the window, including the gaps at its two ends.
    pub fn longest_gap(&self, from: Duration, to: Duration) -> Duration {
        let ended = self.stopped.or(self.last_request.filter(|_| self.open == 0));
        let last = ended.map_or(to, |ended| to.min(ended));
        // For a window that starts at zero, `older_gap` covers the dropped responses.
        let forgotten = self.older_until.filter(|_| from.is_zero());
        let (mut before, mut longest) = forgotten.map_or((from, Duration::ZERO), |until| (until, self.older_gap));
        for at in self.acks(from, to).iter().map(|ack| ack.at).chain([last]) {
            longest = longest.max(at.saturating_sub(before));
            before = at;
        }
        longest
    }

    /// Returns the latency quantile `share` of the responses in the window.
    pub fn latency(&self, share: f64, from: Duration, to: Duration) -> Option<Duration> {
        let mut sorted: Vec<Duration> = self.acks(from, to).iter().map(|ack| ack.latency).collect();
        sorted.sort_unstable();
        let last = sorted.len().checked_sub(1)?;
        sorted.get((share.clamp(0.0, 1.0) * last as f64).round() as usize).copied()
    }

    /// The kinds of errors in the window.
    pub fn errors(&self, from: Duration, to: Duration) -> BTreeSet<&'static str> {
        self.errors.iter().filter(|(at, _)| from <= *at && *at <= to).map(|(_, kind)| *kind).collect()
    }
}

/// All groups, in the order of the scenario.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    groups: Vec<Group>,
    /// For each request in flight, its group and a provisional `Ack` whose time is the time of sending.
    open: BTreeMap<OpId, (usize, Ack)>,
    /// The key of each put in flight.
    puts: BTreeMap<OpId, Bytes>,
    changes: Changes,
    /// The openings of the watches on the newest stream, which its group has yet to claim with `watched`.
    opened: Vec<Observation>,
    authentication: Authentication,
    /// The time of the first successful response.
    started: Option<Duration>,
    /// The totals of all groups together.
    pub totals: Totals,
}

/// How far the first `users` step has got.
#[derive(Clone, Copy, Debug, Default)]
enum Authentication {
    #[default]
    Off,
    Enabling,
    OnSince(Duration),
}

impl Stats {
    /// Creates empty statistics for `groups` client groups.
    pub fn new(groups: usize) -> Stats {
        Stats { groups: vec![Group::default(); groups], ..Stats::default() }
    }

    /// Declares the kinds of request that a group is certain to send.
    pub fn will_ask(&mut self, group: usize, asks: Vec<QuorumRequest>) {
        self.groups[group].asks = asks;
    }

    /// Declares that a group sends its last request at `at`, or as soon as the previous one has completed.
    pub fn will_stop(&mut self, group: usize, at: Duration) {
        self.groups[group].last_request = Some(at);
    }

    /// Records that the load has ended. Later time without responses does not count as a gap.
    pub fn stopped(&mut self, now: Duration) {
        for group in &mut self.groups {
            group.stopped.get_or_insert(now);
        }
    }

    /// Records that a step begins to add the users.
    pub fn begin_user_setup(&mut self) {
        if let Authentication::Off = self.authentication {
            self.authentication = Authentication::Enabling;
        }
    }

    /// Records that a step has enabled authentication.
    pub fn finish_user_setup(&mut self, now: Duration) {
        if let Authentication::Enabling = self.authentication {
            self.authentication = Authentication::OnSince(now);
        }
    }

    /// Returns the time from which requests need a permission, as seen by a window that ends at `to`.
    pub fn authenticated_from(&self, to: Duration, now: Duration) -> Duration {
        match self.authentication {
            Authentication::Enabling if now <= to => now,
            Authentication::OnSince(since) if since <= to => since,
            _ => Duration::ZERO,
        }
    }

    /// Returns a group's statistics.
    pub fn group(&self, index: usize) -> &Group {
        &self.groups[index]
    }

    /// Returns the number of successful responses in all groups.
    pub fn acks(&self) -> u64 {
        self.groups.iter().map(|group| group.older + group.acks.len() as u64).sum()
    }

    /// Returns the sorted times of the successful writes of all groups, up to `until`.
    pub fn writes(&self, until: Duration) -> Vec<Duration> {
        let acks = self.groups.iter().flat_map(|group| group.acks(Duration::ZERO, until));
        let mut writes: Vec<Duration> = acks.filter(|ack| ack.wrote).map(|ack| ack.at).collect();
        writes.sort_unstable();
        writes
    }

    /// Assigns a watch stream to a group. `goes_on` is true right after the stream's watches were opened, and false when
    /// it ends permanently. Streams that no group claims are not measured.
    pub(crate) fn watched(&mut self, group: usize, first: WatchKey, now: Duration, goes_on: bool) {
        let group = &mut self.groups[group];
        let now = group.load_time(now);
        if !goes_on {
            group.watches.end(first, now);
        } else if group.watches.begin(first) {
            self.opened.drain(..).for_each(|opened| group.watches.observe(&opened, &self.changes, now));
        }
    }

    /// Records the committed changes and the watch responses from which `watch_stall` is measured.
    pub(crate) fn observe(&mut self, now: Duration, observation: &Observation) {
        match observation {
            Observation::Call { op, request: Request::Put(put), .. } => _ = self.puts.insert(*op, put.key.clone()),
            Observation::Return { op, outcome } => {
                if let (Some(key), Outcome::Ok(header, _)) = (self.puts.remove(op), outcome) {
                    self.changed(header.revision, &key, false, now);
                }
            }
            Observation::Applied { applied, .. } => {
                for write in applied.writes.iter().flatten() {
                    self.changed(applied.revision, &write.key, write.live.is_none(), now);
                }
            }
            Observation::WatchEvents { events, .. } => {
                events.iter().for_each(|event| self.changed(event.kv.modified, &event.kv.key, event.deleted, now));
            }
            Observation::WatchOpen { stream, .. } => {
                self.opened
                    .retain(|other| matches!(other, Observation::WatchOpen { stream: its, .. } if its == stream));
                self.opened.push(observation.clone());
            }
            Observation::WatchCreated { .. } | Observation::WatchCancel { .. } | Observation::WatchCanceled { .. } => {}
            _ => return,
        }
        for group in &mut self.groups {
            group.watches.observe(observation, &self.changes, group.load_time(now));
        }
    }

    fn changed(&mut self, revision: Revision, key: &Bytes, deleted: bool, now: Duration) {
        if let Some(change) = self.changes.add(revision, key, deleted) {
            self.groups.iter_mut().for_each(|group| group.watches.changed(&change, group.load_time(now)));
        }
    }

    pub(crate) fn called(&mut self, group: usize, op: OpId, now: Duration, request: &Request) {
        let read = matches!(request, Request::Range(_));
        let wrote = request.may_write();
        let local = request.is_serializable();
        let is_revocation = matches!(request, Request::LeaseRevoke { .. });
        self.open.insert(
            op,
            (group, Ack { at: now, latency: Duration::ZERO, read, wrote, changed: wrote, local, is_revocation }),
        );
        let figures = &mut self.groups[group];
        figures.open += 1;
        figures.last_request = figures.last_request.map(|last| last.max(now));
        if wrote {
            self.update_totals(group, |totals| totals.write_sent(now));
        }
    }

    fn update_totals(&mut self, group: usize, update: impl Fn(&mut Totals)) {
        update(&mut self.totals);
        update(&mut self.groups[group].totals);
    }

    fn count_success(&mut self, group: usize, call: &Ack, now: Duration) {
        if self.started.is_none() {
            self.started = Some(now);
            self.totals.startup_ended(now);
            self.groups.iter_mut().for_each(|group| group.totals.startup_ended(now));
        }
        if call.wrote {
            let at = self.groups[group].load_time(now);
            self.update_totals(group, |totals| totals.write_succeeded(at));
        }
    }

    fn count_failure(&mut self, group: usize, call: &Ack, now: Duration, kind: &'static str) {
        self.groups[group].failed(now, kind);
        if self.started.is_none_or(|started| started <= call.at) {
            self.update_totals(group, |totals| totals.failed_calls += 1);
        }
        if call.wrote {
            self.update_totals(group, Totals::write_failed);
        }
    }

    pub(crate) fn returned(&mut self, op: OpId, now: Duration, outcome: &Outcome) {
        let Some((group, called)) = self.open.remove(&op) else { return };
        let figures = &mut self.groups[group];
        figures.open -= 1;
        match outcome {
            Outcome::Ok(_, body) => {
                let latency = now.saturating_sub(called.at);
                let changed = match body {
                    Body::Txn(reply) => has_changed(reply),
                    Body::DeleteRange(reply) => 0 < reply.deleted,
                    _ => called.wrote,
                };
                figures.acks.push(Ack { at: now, latency, changed, ..called });
                if ACKS_KEPT < figures.acks.len() {
                    figures.forget(ACKS_KEPT / 4);
                }
                self.count_success(group, &called, now);
            }
            Outcome::Unknown(cause) => self.count_failure(group, &called, now, unknown_error_kind(*cause)),
            Outcome::DefinitelyNot(Rejection::Denied) => {
                figures.denials.push(Ack { at: now, ..called });
                if ACKS_KEPT < figures.denials.len() {
                    figures.denials.drain(..ACKS_KEPT / 4);
                }
            }
            Outcome::DefinitelyNot(refusal) => {
                if let Some(kind) = rejection_error_kind(refusal) {
                    self.count_failure(group, &called, now, kind);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_check::history::{DeleteReply, Header, KeyRange, Put, PutReply, Range, RangeReply, Txn, TxnOp};

    #[test]
    fn silence_after_the_load_is_no_gap() {
        let mut stats = Stats::new(1);
        let second = Duration::from_secs;
        for (at, op) in [(1, OpId(1)), (4, OpId(2))] {
            stats.called(0, op, second(at), &Request::Put(Put::default()));
            stats.returned(op, second(at), &Outcome::Ok(Header::default(), Body::Put(PutReply::default())));
        }
        assert_eq!(stats.group(0).longest_gap(second(0), second(60)), second(56));
        stats.stopped(second(5));
        assert_eq!(stats.group(0).longest_gap(second(0), second(60)), second(3));
        assert_eq!(stats.group(0).longest_gap(second(4), second(60)), second(1));
    }

    #[test]
    fn a_request_that_was_sent_before_authentication_does_not_show_a_permission() {
        let mut stats = Stats::new(1);
        let second = Duration::from_secs;
        stats.begin_user_setup();
        stats.finish_user_setup(second(2));
        let since = stats.authenticated_from(second(9), second(9));
        for (sent, is_served) in [(1, false), (3, true)] {
            stats.called(0, OpId(sent), second(sent), &Request::Put(Put::default()));
            stats.returned(
                OpId(sent),
                second(sent + 2),
                &Outcome::Ok(Header::default(), Body::Put(PutReply::default())),
            );
            assert_eq!(stats.group(0).is_served_since(since, second(0), second(9)), is_served);
        }
    }

    #[test]
    fn a_transaction_changed_what_its_branch_did() {
        let mut stats = Stats::new(1);
        let second = Duration::from_secs;
        let txn = Txn { success: vec![TxnOp::Put(Put::default())], ..Txn::default() };
        let deleted = |deleted| TxnOpReply::DeleteRange(DeleteReply { deleted, ..DeleteReply::default() });
        for (op, replies) in (1..).zip([
            vec![TxnOpReply::Put(PutReply::default())],
            vec![TxnOpReply::Range(RangeReply::default())],
            vec![deleted(0)],
            vec![deleted(1)],
            vec![],
        ]) {
            stats.called(0, OpId(op), second(op), &Request::Txn(txn.clone()));
            let body = Body::Txn(TxnReply { replies, ..TxnReply::default() });
            stats.returned(OpId(op), second(op), &Outcome::Ok(Header::default(), body));
        }
        let changed: Vec<bool> = stats.group(0).acks(second(0), second(9)).iter().map(|ack| ack.changed).collect();
        assert_eq!(changed, [true, false, false, true, false]);
    }

    #[test]
    fn a_denied_request_does_not_count_as_served() {
        let second = Duration::from_secs;
        let mut stats = Stats::new(1);
        stats.groups[0].asks = vec![QuorumRequest::Read, QuorumRequest::Put];
        for (op, request) in (1..).zip([Request::Range(Range::default()), Request::Put(Put::default())]) {
            stats.called(0, OpId(op), second(op), &request);
            stats.returned(OpId(op), second(op), &Outcome::DefinitelyNot(Rejection::Denied));
            let group = stats.group(0);
            let from = second(0);
            let to = second(9);
            assert_eq!((group.unserved(from, to), group.is_served(from, to)), (Some(QuorumRequest::Read), false));
        }
    }

    #[test]
    fn who_asks_for_nothing_is_served() {
        let second = Duration::from_secs;
        let mut stats = Stats::new(1);
        assert!(!stats.group(0).is_served(second(6), second(60)));
        stats.will_stop(0, second(5));
        assert!(stats.group(0).is_served(second(6), second(60)));
        assert!(!stats.group(0).is_served(second(5), second(60)));
        // The last request was delayed by the previous one, and then waits for its response.
        stats.called(0, OpId(1), second(7), &Request::Put(Put::default()));
        assert!(!stats.group(0).is_served(second(9), second(60)));
        assert_eq!(stats.group(0).longest_gap(second(0), second(60)), second(60));
        stats.returned(OpId(1), second(8), &Outcome::Ok(Header::default(), Body::Put(PutReply::default())));
        assert!(stats.group(0).is_served(second(9), second(60)));
        assert_eq!(stats.group(0).longest_gap(second(0), second(60)), second(8));
    }

    #[test]
    fn a_gap_is_not_forgotten_with_the_answers_around_it() {
        let at = Duration::from_secs;
        let ack = |second| Ack {
            is_revocation: false,
            at: at(second),
            latency: Duration::ZERO,
            read: true,
            wrote: false,
            changed: false,
            local: false,
        };
        let mut group = Group { acks: [1, 2, 12, 13, 14, 15].map(ack).to_vec(), ..Group::default() };
        for forgotten in [0, 1, 2, 1] {
            group.forget(forgotten);
            assert_eq!(group.longest_gap(Duration::ZERO, at(16)), at(10));
        }
        assert!(!group.knows_from(at(13)) && group.knows_from(at(14)));
        assert_eq!(group.longest_gap(at(14), at(16)), at(1));
    }

    #[test]
    fn errors_are_bounded_and_who_asks_for_forgotten_ones_is_told() {
        let mut group = Group::default();
        (0..=ACKS_KEPT as u64).for_each(|second| group.failed(Duration::from_secs(second), "timeout"));
        let forgotten = ACKS_KEPT as u64 / 4;
        assert_eq!(group.errors.len() as u64, ACKS_KEPT as u64 + 1 - forgotten);
        assert!(!group.knows_errors_from(Duration::from_secs(forgotten - 1)));
        assert!(group.knows_errors_from(Duration::from_secs(forgotten)));
    }

    #[test]
    fn what_one_member_answers_alone_heals_nobody() {
        let read = |serializable| Request::Range(Range { serializable, ..Range::of(KeyRange::one("k")) });
        let put = Request::Put(Put::default());
        let alone = read(true);
        let together = read(false);
        let served = |requests: &[&Request], asks: Vec<QuorumRequest>| {
            let mut stats = Stats::new(1);
            stats.will_ask(0, asks);
            for (second, request) in (1..).zip(requests) {
                let op = OpId(second);
                let at = Duration::from_secs(second);
                let body = match request {
                    Request::Put(_) => Body::Put(PutReply::default()),
                    _ => Body::Range(RangeReply::default()),
                };
                stats.called(0, op, at, request);
                stats.returned(op, at, &Outcome::Ok(Header::default(), body));
            }
            stats.group(0).is_served(Duration::ZERO, Duration::from_secs(60))
        };
        let both = || QuorumRequest::ALL.to_vec();
        assert!(!served(&[&alone, &alone, &put], both()));
        assert!(!served(&[&alone, &together], both()));
        assert!(served(&[&put, &together], both()));
        assert!(served(&[&put], vec![QuorumRequest::Put]));
        assert!(served(&[&alone], Vec::new()) && !served(&[], Vec::new()));
    }
}
