//! Checks authentication and RBAC: a request succeeds only if the user was authorized at that revision, and is denied
//! only if the user was not.
//!
//! Changes to users and roles divide a run into *eras*. Each change is reported when a member first applies it,
//! together with the revision at that moment, because a client cannot tell when a change took effect if its response
//! was lost. An operation is checked against the eras between its call and its return. A request that a member may
//! serve from local state is also checked against the eras since the one that the member had reached. Keep-alives are not such requests, because the leader
//! authorizes them.
//!
//! | Outcome | Requirement |
//! |---|---|
//! | Succeeded or applied | An era with its revision allows it, and the token's password is current then. |
//! | Succeeded with a token whose lifetime is fixed | The token had not expired when the request was sent. |
//! | Watch event | The user may read the key in some era from the event's revision on, and was not deleted between its login and that revision. |
//! | Permission denied | Some era does not allow the request. |
//! | Unauthenticated | The token is missing or expired, or predates a password change, restart or snapshot. |
//! | Login | In some era, the password is right if the login succeeded, or wrong if it failed. |
//! | Response or error of an Auth RPC | What it says is true in some era. |
//! | An administrative RPC was authorized for a caller other than root | Authentication is disabled in some era. |

mod rights;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::excuses::{self, Excuses, ONGOING, Scope};
use crate::history::{Body, KeyRange, Outcome, Rejection, Request};
use crate::ids::*;
use crate::model::Model;
use crate::observation::{Applied, Cause};
use crate::violation::{Related, Verdict, Violation};
use rights::Rights;

#[doc(hidden)]
pub use rights::Right;
pub use rights::{Change, Fact, PermissionType};

/// The checker's name.
pub const NAME: &str = "access";

/// How long a member may still forward requests after its excuse for doing so has ended.
const CATCH_UP_NANOS: u64 = 15 * NANOS_PER_SECOND;

/// An `Authenticate` call, which also identifies the token that it returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user name.
    pub user: String,
    /// The password. No password is used twice in a run.
    pub password: String,
    /// The interval from the request to the response, in nanoseconds since the run began.
    pub during: Range<u64>,
    /// The token does not expire before this time.
    pub good_until: u64,
}

/// An authentication or authorization event that is reported to the checker.
#[derive(Clone, Debug, PartialEq)]
pub enum AuthEvent {
    /// A member applied a change to users or roles, at this log index and store revision.
    Changed(Index, Revision, Change),
    /// A client other than root has just sent this operation to this member, with the token of a login or without one.
    Calls(OpId, MemberId, Request, Option<Login>),
    /// A login succeeded (`true`) or was rejected because of a wrong password (`false`).
    LoggedIn(Login, bool),
    /// A watch delivered an event for this key and revision to this user, or to an unauthenticated client.
    Saw(Option<String>, Bytes, Revision),
    /// A watch has ended, for this reason if the member rejected it. It was reported with `Calls` as a read of its keys.
    WatchEnded(OpId, Option<Rejection>),
    /// The response to an Auth RPC that was sent at this time, in nanoseconds, states a fact.
    Stated(u64, Fact),
    /// A call of this RPC, which the caller may use only while authentication is disabled, has ended. The flag says whether the member
    /// authorized it. It was reported with `Calls` as a read, which is serializable if the member may use its own copy of the users.
    Privileged(OpId, &'static str, bool),
    /// Such a call has ended with "user name not found". As in etcd, that error rejects a caller whose own user does not exist, so it
    /// proves that the call was authorized only if the caller is anonymous or its user exists.
    UserNotFound(OpId, &'static str),
    /// A watch that was reported with `Calls`, and that has used the same token since, delivered an event of this revision.
    WatchDelivered(OpId, Revision),
}

#[doc(hidden)]
pub use self::AuthEvent as Told;

#[derive(Clone, Debug, Default)]
struct Era {
    index: Index,
    since: u64,
    revision: Revision,
    rights: Rights,
}

#[derive(Clone, Debug)]
struct Call {
    member: MemberId,
    request: Request,
    login: Option<Login>,
    sent: u64,
    era: usize,
    /// The era that the member had reached when the request was sent.
    local_era: usize,
    /// Whether the member had not applied all committed entries then.
    lags: bool,
    revision: Revision,
}

/// The access control checker.
#[derive(Clone, Debug)]
pub struct Access {
    white_box: bool,
    eras: Vec<Era>,
    /// Operations in flight. Those with an unknown outcome stay here, because they may still be applied.
    calls: BTreeMap<OpId, Call>,
    applied: Index,
    forgot: BTreeMap<MemberId, u64>,
    /// The newest entry that each member has applied since it started.
    applied_by: BTreeMap<MemberId, Index>,
    pub(crate) excuses: Excuses,
    /// When the cluster was last rolled back. A signed token from before then may outlive its password.
    rolled_back: Option<u64>,
    /// How long a token lives after its login, unless use extends that.
    token_nanos: Option<u64>,
    /// By how much the members' clocks may disagree about the age of a token.
    clock_error_nanos: u64,
}

impl Access {
    /// Creates the checker, with no users. In black-box mode it does not check rejected requests, because it learns the
    /// keys of leases too late and does not see Raft snapshots at all.
    pub fn new(white_box: bool) -> Access {
        Access {
            white_box,
            eras: vec![Era::default()],
            calls: BTreeMap::new(),
            applied: Index(0),
            forgot: BTreeMap::new(),
            applied_by: BTreeMap::new(),
            excuses: Excuses::default(),
            rolled_back: None,
            token_nanos: None,
            clock_error_nanos: 0,
        }
    }

    /// Discards the changes after entry `index`, because the cluster was rolled back. With `is_new_log`, log indexes
    /// start over.
    pub fn roll_back(&mut self, at: Moment, index: Index, is_new_log: bool) {
        self.eras.retain(|era| era.index <= index);
        if is_new_log {
            self.eras.iter_mut().for_each(|era| era.index = Index(0));
        }
        self.applied = self.eras.last().map_or(Index(0), |era| era.index);
        self.calls.clear();
        self.applied_by.clear();
        self.rolled_back = Some(at.nanos);
    }

    /// Records that members may now forward requests to the leader, whose tokens then count instead of their own.
    pub fn may_forward(&mut self) {
        self.excuses.grant(excuses::Cause::FullDisk, Scope::Cluster, ONGOING);
    }

    /// Requires that tokens expire this long after their login, even if they are in use.
    pub fn expire_tokens_after(&mut self, nanos: u64) {
        self.token_nanos = Some(nanos);
    }

    /// Records that the wall clocks of two members may differ by this much more.
    pub fn add_clock_error(&mut self, nanos: u64) {
        self.clock_error_nanos = self.clock_error_nanos.saturating_add(nanos);
    }

    /// Returns whether a call's token had expired when the call was sent, by every clock.
    fn has_expired_token(&mut self, call: &Call) -> bool {
        let Some((login, lifetime)) = call.login.as_ref().zip(self.token_nanos) else { return false };
        // A keep-alive stream is authenticated only when it is opened.
        if matches!(call.request, Request::LeaseKeepAlive { .. }) {
            return false;
        }
        self.excuses.judges("access: token expiry", None);
        lifetime.saturating_add(self.clock_error_nanos) < call.sent.saturating_sub(login.during.end)
    }

    /// Returns why the leader may have served a call instead of its member.
    fn forwarding(&self, call: &Call) -> Option<excuses::Cause> {
        let find = |causes| self.excuses.find(causes, call.member.into(), call.sent.saturating_sub(CATCH_UP_NANOS));
        let is_forwardable = match &call.request {
            Request::Range(range) => !range.serializable,
            Request::LeaseLeases | Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => false,
            _ => true,
        };
        find(&[excuses::Cause::FullDisk, excuses::Cause::Corruption])
            .or(find(&[excuses::Cause::Forwarding]).filter(|_| is_forwardable))
    }

    /// Records and checks an event.
    pub fn told(&mut self, at: Moment, told: AuthEvent, truth: &Model) -> Verdict {
        let era = self.eras.len() - 1;
        let wrong = match told {
            AuthEvent::Changed(index, ..) if index <= self.eras[era].index => None,
            AuthEvent::Changed(index, revision, change) => {
                let mut rights = self.eras[era].rights.clone();
                rights.change(era + 1, change);
                self.eras.push(Era { index, since: at.nanos, revision, rights });
                None
            }
            AuthEvent::Calls(op, member, request, login) => {
                let applied = self.applied_by.get(&member).copied().unwrap_or_default();
                let local_era = self.eras.partition_point(|era| era.index <= applied) - 1;
                let sent = at.nanos;
                let revision = truth.head();
                let lags = applied < self.applied;
                self.calls.insert(op, Call { member, request, login, sent, era, local_era, lags, revision });
                None
            }
            AuthEvent::WatchEnded(op, None) => {
                self.calls.remove(&op);
                None
            }
            AuthEvent::Privileged(op, rpc, is_authorized) => self.privileged(op, rpc, |_, _| is_authorized),
            AuthEvent::UserNotFound(op, rpc) => self.privileged(op, rpc, |call, rights| {
                call.login.as_ref().is_none_or(|login| rights.is_true(&Fact::HasUser(login.user.clone(), true)))
            }),
            AuthEvent::WatchEnded(op, Some(rejection)) => {
                return self.returned(at, op, &Outcome::DefinitelyNot(rejection), truth);
            }
            AuthEvent::Stated(since, _) | AuthEvent::LoggedIn(Login { during: Range { start: since, .. }, .. }, _)
                if self.precedes_rollback(since) =>
            {
                None
            }
            AuthEvent::Stated(since, fact) => {
                let is_true = self.eras[self.era_at(since)..].iter().any(|era| era.rights.is_true(&fact));
                (!is_true).then(|| format!("an Auth RPC reported {fact:?}, but that was not true during the call"))
            }
            AuthEvent::LoggedIn(login, succeeded) => {
                let fits =
                    (self.era_at(login.during.start)..=era).any(|era| self.since(era, &login).is_some() == succeeded);
                let told = if succeeded { "was authenticated with a wrong" } else { "was rejected with the correct" };
                (!fits).then(|| format!("user {} {told} password ({})", login.user, login.password))
            }
            AuthEvent::WatchDelivered(op, revision) => self.outlived_user(op, revision),
            AuthEvent::Saw(user, key, revision) => {
                let user = user.unwrap_or_else(|| "nobody".to_owned());
                let key = KeyRange::one(key);
                let eras = &self.eras[self.eras.partition_point(|era| era.revision < revision).saturating_sub(1)..];
                let may =
                    eras.iter().any(|era| !era.rights.enabled || era.rights.may(&user, PermissionType::Read, &key));
                (!may).then(|| format!("a watch sent {revision} of {:?} to {user}, who may not read it", key.key))
            }
        };
        wrong.map_or(Ok(()), |message| Err(Violation::new(NAME, at, message)))
    }

    /// Describes the violation if, in every era that may have decided the call, authentication is enabled and the outcome means that
    /// the call was authorized.
    fn privileged(&mut self, op: OpId, rpc: &str, is_authorized: impl Fn(&Call, &Rights) -> bool) -> Option<String> {
        let call = self.calls.remove(&op)?;
        let is_local = matches!(&call.request, Request::Range(range) if range.serializable);
        let eras = &self.eras[if is_local { self.local_era(&call) } else { call.era }..];
        (eras.iter().all(|era| era.rights.enabled && is_authorized(&call, &era.rights)))
            .then(|| format!("{} authorized {rpc} for a caller who may not use it", call.member))
    }

    /// Describes the violation if the user of a watch was deleted before `revision`. A new user of the same name does not inherit
    /// the watch.
    fn outlived_user(&self, op: OpId, revision: Revision) -> Option<String> {
        let login = self.calls.get(&op)?.login.as_ref().filter(|login| !self.precedes_rollback(login.during.start))?;
        let eras = &self.eras[self.era_at(login.during.end + 1)..];
        let deleted = 1 + eras.windows(2).position(|pair| {
            pair[0].rights.passwords.contains_key(&login.user) && !pair[1].rights.passwords.contains_key(&login.user)
        })?;
        (eras[deleted].revision < revision && eras[deleted..].iter().all(|era| era.rights.enabled))
            .then(|| format!("a watch sent {revision} to {}, who was deleted after logging in", login.user))
    }

    /// Records that the member has started or installed a Raft snapshot, after which it may reject earlier tokens.
    pub fn forgot(&mut self, at: Moment, member: MemberId) {
        self.forgot.insert(member, at.nanos);
        self.applied_by.remove(&member);
    }

    /// Records that the member has finished its startup. Until then, it judges the age of a token by its wall clock, which may differ
    /// from that of the member that issued the token.
    pub fn started(&mut self, at: Moment, member: MemberId) {
        self.forgot.insert(member, at.nanos);
    }

    /// Records that the member has applied the entry at `index`.
    pub fn reached(&mut self, member: MemberId, index: Index) {
        self.applied_by.insert(member, index);
    }

    /// Checks that an applied operation was authorized, even if its client never receives a response.
    pub fn applied(&mut self, at: Moment, applied: &Applied, truth: &Model) -> Verdict {
        let is_first = self.applied < applied.index;
        self.applied = self.applied.max(applied.index);
        match applied.cause {
            Cause::Operation(op) if is_first && let Some(call) = self.calls.get(&op) => {
                let holds = self.allows(self.eras.len() - 1, call, Some(Revision(applied.revision.0 - 1)), truth);
                call.verdict(at, op, holds, "was applied, but the user was not authorized")
            }
            _ => Ok(()),
        }
    }

    /// Checks the outcome of an operation.
    pub fn returned(&mut self, at: Moment, op: OpId, outcome: &Outcome, truth: &Model) -> Verdict {
        let is_known = !matches!(outcome, Outcome::Unknown(_));
        let Some(call) = is_known.then(|| self.calls.remove(&op)).flatten() else { return Ok(()) };
        let is_local = call.request.is_serializable() || call.request == Request::LeaseLeases;
        let mut eras = if is_local { self.local_era(&call) } else { call.era }..self.eras.len();
        let forwarding = self.forwarding(&call);
        self.excuses.judges("access: current permissions", forwarding.filter(|_| is_local));
        if matches!(outcome, Outcome::Ok(..)) && self.has_expired_token(&call) {
            let needs_no_token = self.eras[eras].iter().any(|era| !era.rights.enabled);
            return call.verdict(at, op, needs_no_token, "succeeded, but its token had expired");
        }
        // The revisions at which the call may have been authorized, if its response names none.
        let revisions =
            || (if is_local { truth.oldest() } else { call.revision }.0..=truth.head().0).rev().map(Revision);
        let (holds, what) = match outcome {
            Outcome::Ok(header, body) => {
                let before = |wrote: bool| Some(Revision(header.revision.0 - i64::from(wrote)));
                let (mut eras, revision, shown) = match body {
                    Body::Put(_) => (eras, before(true), &[][..]),
                    Body::Range(_) => (eras, before(false), &[][..]),
                    Body::DeleteRange(reply) => (eras, before(0 < reply.deleted), &[][..]),
                    Body::Txn(reply) => (eras, before(reply.wrote()), &[][..]),
                    Body::LeaseTimeToLive { keys, .. } => (eras, None, &keys[..]),
                    _ => (eras, None, &[][..]),
                };
                let shows = |rights: &Rights| {
                    !rights.enabled
                        || shown
                            .iter()
                            .all(|key| rights.may(call.user(), PermissionType::Read, &KeyRange::one(key.clone())))
                };
                let allows_at =
                    |era, revision| self.spans(era, revision) && self.allows(era, &call, Some(revision), truth);
                let allows = |era| match revision {
                    Some(revision) => allows_at(era, revision),
                    None if self.white_box => revisions().any(|revision| allows_at(era, revision)),
                    None => self.allows(era, &call, None, truth),
                };
                let fits = |era| allows(era) && shows(&self.eras[era].rights);
                (eras.any(fits), "succeeded, but the user was not authorized")
            }
            Outcome::DefinitelyNot(Rejection::Denied) if self.white_box => {
                // The leader may read the keys of a lease before or after this member checks the permissions for them.
                let reads_remotely = matches!(call.request, Request::LeaseTimeToLive { keys: true, .. });
                let denies_at = |era, revision| {
                    (reads_remotely || self.spans(era, revision)) && !self.allows(era, &call, Some(revision), truth)
                };
                let denies = |era| revisions().any(|revision| denies_at(era, revision));
                (eras.rev().any(denies), "was denied, but the user was authorized")
            }
            Outcome::DefinitelyNot(Rejection::NotLoggedIn) if self.white_box => {
                // A token that was issued elsewhere is unknown to a member until it has applied the login.
                let excuse = (is_local && call.lags).then_some(excuses::Cause::UnappliedEntry);
                if !self.excuses.judges("access: rejected token", excuse) {
                    return Ok(());
                }
                let served = |member: &MemberId| forwarding.is_some() || *member == call.member;
                let forgot = self.forgot.iter().filter(|(member, _)| served(member)).map(|(_, at)| *at).max();
                let is_over = |era| {
                    call.login.as_ref().is_none_or(|login| {
                        login.good_until <= at.nanos
                            || forgot.is_some_and(|forgot| login.during.start <= forgot)
                            || self.since(era, login).is_none_or(|since| self.era_at(login.during.start) < since)
                    })
                };
                (
                    eras.any(|era| self.eras[era].rights.enabled && is_over(era)),
                    "was rejected as unauthenticated, but its token was valid or authentication was disabled",
                )
            }
            _ => return Ok(()),
        };
        call.verdict(at, op, holds, what)
    }

    /// Returns the oldest era from which a member may serve a call locally. After a restart, that can be any era.
    fn local_era(&self, call: &Call) -> usize {
        let has_restarted = self.forgot.get(&call.member).is_some_and(|forgot| call.sent <= *forgot);
        if has_restarted || self.forwarding(call).is_some() { 0 } else { call.local_era }
    }

    fn precedes_rollback(&self, nanos: u64) -> bool {
        self.rolled_back.is_some_and(|rolled_back| nanos <= rolled_back)
    }

    fn era_at(&self, nanos: u64) -> usize {
        self.eras.partition_point(|era| era.since < nanos).saturating_sub(1)
    }

    /// Returns whether the store was at this revision during this era.
    fn spans(&self, era: usize, revision: Revision) -> bool {
        self.eras[era].revision <= revision && self.eras.get(era + 1).is_none_or(|next| revision <= next.revision)
    }

    /// Returns the user's current password, if that has replaced `password`.
    pub fn replacement_of(&self, user: &str, password: &str) -> Option<&str> {
        let mut passwords = self.eras.iter().rev().filter_map(|era| Some(era.rights.passwords.get(user)?.0.as_str()));
        passwords.next().filter(|current| *current != password && passwords.any(|earlier| earlier == password))
    }

    /// Returns the era since which tokens for the login's password are valid, or `None` if it is not the user's
    /// password in `era`.
    fn since(&self, era: usize, login: &Login) -> Option<usize> {
        let (password, since) = self.eras[era].rights.passwords.get(&login.user)?;
        (*password == login.password).then_some(*since)
    }

    /// Returns whether `era` allows the call, given the keys that were attached to leases at `revision`, if known.
    fn allows(&self, era: usize, call: &Call, revision: Option<Revision>, truth: &Model) -> bool {
        let attached = |lease: Option<LeaseId>| {
            let Some(at) = revision.filter(|it| (truth.oldest()..=truth.head()).contains(it)) else {
                return Vec::new();
            };
            let leases = lease.map_or_else(|| truth.attached_leases(at).collect(), |one| vec![one]);
            leases.into_iter().flat_map(|lease| truth.attached(lease, at)).cloned().collect()
        };
        let counts =
            |login: &Login| self.since(era, login).is_some_and(|since| self.eras[since].since <= login.during.end);
        // A lagging member may receive a token that was issued in an era that it has not reached yet.
        let is_early =
            |login: &Login| era < self.era_at(login.during.end) || self.precedes_rollback(login.during.start);
        let rights = &self.eras[era].rights;
        !rights.enabled
            || call.login.as_ref().is_some_and(|login| counts(login) || is_early(login))
                && rights.allow(call.user(), &call.request, &attached)
    }
}

impl Call {
    fn user(&self) -> &str {
        self.login.as_ref().map_or("nobody", |login| &login.user)
    }

    fn verdict(&self, at: Moment, op: OpId, holds: bool, what: &str) -> Verdict {
        if holds {
            return Ok(());
        }
        let message = format!("{op} of user {} {what}: {}", self.user(), self.request);
        Err(Violation::new(NAME, at, message).with([Related::Op(op), Related::Member(self.member)]))
    }
}
