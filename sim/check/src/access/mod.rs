//! Users get what they were allowed at that revision, and are refused nothing else.
//!
//! Changes of users and roles divide a run into *eras*. A change is told when it is first applied, with the revision of that
//! moment: nobody outside could place one whose answer was lost. An operation is judged by the eras between its call and its
//! return; what a member may answer locally, by earlier ones too. Lease renewals are not among those: the leader authorizes them.
//!
//! | Outcome | Needs |
//! |---|---|
//! | answered, or applied | an era with its revision that allows it, and in which its token's password is the user's |
//! | an event of a watch | an era from its revision on in which the user may read it |
//! | denied | an era that does not allow it |
//! | told to log in | a reason: the password has changed, or the member or the token is of another time |
//! | a login | an era in which the password is right, or wrong, as it was told |

mod rights;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::history::{Body, KeyRange, Outcome, Refusal, Request};
use crate::ids::*;
use crate::model::Model;
use crate::observation::{Applied, Cause};
use crate::violation::{Related, Verdict, Violation};
use rights::Rights;

pub use rights::{Change, Right};

/// The oracle's name.
pub const NAME: &str = "access";

/// A login, and what a token stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// As whom.
    pub user: String,
    /// No password is given twice.
    pub password: String,
    /// From the question to the answer, in nanoseconds of the run.
    pub during: std::ops::Range<u64>,
    /// Its token does not end by itself before this.
    pub good_until: u64,
}

/// What is told about users.
#[derive(Clone, Debug, PartialEq)]
pub enum Told {
    /// A member applied this entry when the store had this revision.
    Changed(Index, Revision, Change),
    /// This operation, just called at this member, is not root's: it has the token of a login, or none.
    Calls(OpId, MemberId, Request, Option<Login>),
    /// A login has succeeded, or was told that its password is wrong.
    LoggedIn(Login, bool),
    /// A watch of this user, or of nobody, has shown a change of this key.
    Saw(Option<String>, Bytes, Revision),
}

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
    era: usize,
    revision: Revision,
}

/// The oracle.
#[derive(Clone, Debug)]
pub struct Access {
    white_box: bool,
    eras: Vec<Era>,
    /// Those in doubt stay: they may yet be applied.
    calls: BTreeMap<OpId, Call>,
    applied: Index,
    forgot: BTreeMap<MemberId, u64>,
}

impl Access {
    /// Without users. From outside, the keys of leases are known too late, and snapshots not at all: refusals are then believed.
    pub fn new(white_box: bool) -> Access {
        Access {
            white_box,
            eras: vec![Era::default()],
            calls: BTreeMap::new(),
            applied: Index(0),
            forgot: BTreeMap::new(),
        }
    }

    /// Takes what is told.
    pub fn told(&mut self, at: Moment, told: Told, truth: &Model) -> Verdict {
        let era = self.eras.len() - 1;
        let wrong = match told {
            Told::Changed(index, ..) if index <= self.eras[era].index => None,
            Told::Changed(index, revision, change) => {
                let mut rights = self.eras[era].rights.clone();
                rights.change(era + 1, change);
                self.eras.push(Era { index, since: at.nanos, revision, rights });
                None
            }
            Told::Calls(op, member, request, login) => {
                self.calls.insert(op, Call { member, request, login, era, revision: truth.head() });
                None
            }
            Told::LoggedIn(login, succeeded) => {
                let fits =
                    (self.era_at(login.during.start)..=era).any(|era| self.since(era, &login).is_some() == succeeded);
                let told = if succeeded { "logs in with a wrong" } else { "is refused with the right" };
                (!fits).then(|| format!("{} {told} password, {}", login.user, login.password))
            }
            Told::Saw(user, key, revision) => {
                let (user, key) = (user.unwrap_or_else(|| "nobody".to_owned()), KeyRange::one(key));
                let eras = &self.eras[self.eras.partition_point(|era| era.revision < revision).saturating_sub(1)..];
                let may = eras.iter().any(|era| !era.rights.enabled || era.rights.may(&user, Right::Read, &key));
                (!may).then(|| format!("a watch shows {revision} of {:?} to {user}, who may not read it", key.key))
            }
        };
        wrong.map_or(Ok(()), |message| Err(Violation::new(NAME, at, message)))
    }

    /// The member has started, or taken a snapshot: it need not know earlier tokens.
    pub fn forgot(&mut self, at: Moment, member: MemberId) {
        self.forgot.insert(member, at.nanos);
    }

    /// A member applied an entry, whether or not its client ever hears of it.
    pub fn applied(&mut self, at: Moment, applied: &Applied, truth: &Model) -> Verdict {
        let is_first = self.applied < applied.index;
        self.applied = self.applied.max(applied.index);
        match applied.cause {
            Cause::Operation(op) if is_first && let Some(call) = self.calls.get(&op) => {
                let holds = self.allows(self.eras.len() - 1, call, Some(Revision(applied.revision.0 - 1)), truth);
                call.verdict(at, op, holds, "is applied, and was not allowed")
            }
            _ => Ok(()),
        }
    }

    /// An operation has ended.
    pub fn returned(&mut self, at: Moment, op: OpId, outcome: &Outcome, truth: &Model) -> Verdict {
        let is_known = !matches!(outcome, Outcome::Unknown(_));
        let Some(call) = is_known.then(|| self.calls.remove(&op)).flatten() else { return Ok(()) };
        let is_local = call.request.is_serializable() || call.request == Request::LeaseLeases;
        let mut eras = if is_local { 0 } else { call.era }..self.eras.len();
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
                        || shown.iter().all(|key| rights.may(call.user(), Right::Read, &KeyRange::one(key.clone())))
                };
                let fits = |era| {
                    revision.is_none_or(|it| self.spans(era, it))
                        && self.allows(era, &call, revision, truth)
                        && shows(&self.eras[era].rights)
                };
                (eras.any(fits), "is answered, and was not allowed")
            }
            Outcome::DefinitelyNot(Refusal::Denied) if self.white_box => {
                let revisions = || (if is_local { truth.oldest() } else { call.revision }.0..=truth.head().0).rev();
                let denies = |era| {
                    revisions().any(|revision| {
                        self.spans(era, Revision(revision)) && !self.allows(era, &call, Some(Revision(revision)), truth)
                    })
                };
                // Nobody says as of which revision the leader has listed the keys of a lease.
                (
                    eras.rev().any(denies) || matches!(call.request, Request::LeaseTimeToLive { keys: true, .. }),
                    "is denied, and was allowed",
                )
            }
            Outcome::DefinitelyNot(Refusal::NotLoggedIn) if self.white_box && !is_local => {
                let is_over = |era| {
                    call.login.as_ref().is_none_or(|login| {
                        login.good_until <= at.nanos
                            || self.forgot.get(&call.member).is_some_and(|forgot| login.during.start <= *forgot)
                            || self.since(era, login).is_none_or(|since| self.era_at(login.during.start) < since)
                    })
                };
                (eras.any(|era| self.eras[era].rights.enabled && is_over(era)), "is told to log in for no reason")
            }
            _ => return Ok(()),
        };
        call.verdict(at, op, holds, what)
    }

    fn era_at(&self, nanos: u64) -> usize {
        self.eras.partition_point(|era| era.since < nanos).saturating_sub(1)
    }

    /// The store had this revision in this era.
    fn spans(&self, era: usize, revision: Revision) -> bool {
        self.eras[era].revision <= revision && self.eras.get(era + 1).is_none_or(|next| revision <= next.revision)
    }

    /// Since which era tokens for this password count; none when it is not the user's.
    fn since(&self, era: usize, login: &Login) -> Option<usize> {
        let (password, since) = self.eras[era].rights.passwords.get(&login.user)?;
        (*password == login.password).then_some(*since)
    }

    /// With the keys that leases had at `revision`, where that is known.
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
        // A member that lags may be shown a token of its future.
        let is_early = |login: &Login| era < self.era_at(login.during.end);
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
        let message = format!("{op} of {} {what}: {}", self.user(), self.request);
        Err(Violation::new(NAME, at, message).with([Related::Op(op), Related::Member(self.member)]))
    }
}
