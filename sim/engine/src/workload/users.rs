//! Clients that authenticate as users. They log in when the server requires it, and report to the access checker which
//! login each request uses. A balanced client leaves the logins to the client library.
//!
//! All other clients, and the operator, present a certificate for root ([`crate::cluster::connection::Credentials`]).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use evenkeel_check::access::{AuthEvent, Login};
use evenkeel_check::history::{Event, KeyRange, Outcome, Range, Rejection, Request, WatchRequest};
use evenkeel_check::{MemberId, Observation, OpId, WatchKey};
use evenkeel_client::ConnectOptions;
use evenkeel_proto::authpb::permission::Type;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::Resolved;
use evenkeel_scenario::client::ClientKnobs;
use evenkeel_scenario::cluster::Tokens;
use evenkeel_scenario::permissions::Permissions;
use evenkeel_sim_base::catalog::users::has_random_permissions;
use evenkeel_types::error::RequestError;

use super::client::Client;
use super::keys;
use crate::cluster::connection::{Connection, Credentials};

/// The fraction of logins that use the previous password.
const OLD_PASSWORDS: f64 = 0.25;
/// The roles of the users with random permissions.
pub const ROLES: [&str; 3] = ["red", "green", "blue"];
/// The access checker knows a watch by its key plus this, as if it were an operation.
const WATCH_OPS: u64 = 1 << 62;

/// A permission for a range of keys.
#[derive(Clone)]
pub struct Grant(pub Type, pub KeyRange);

impl Grant {
    /// Returns the permission to read and write all keys.
    pub fn everything() -> Grant {
        Grant(Type::Readwrite, KeyRange::all())
    }

    /// Converts the stated permissions of a group's user.
    pub fn all(group: &ClientKnobs, permissions: &Permissions) -> Vec<Grant> {
        Grant::merged(&[(group, permissions)])
    }

    /// Converts the permissions that several groups state for one user. Those for the same keys are merged, because a role
    /// has only one for each range.
    fn merged(stated: &[(&ClientKnobs, &Permissions)]) -> Vec<Grant> {
        let mut types: BTreeMap<KeyRange, (bool, bool)> = BTreeMap::new();
        for (group, permission) in stated.iter().flat_map(|(group, all)| all.0.iter().map(move |it| (group, it))) {
            let ranges = match permission.keys.clone() {
                None => vec![KeyRange::all()],
                Some(numbers) => keys::ranges(group.key_form, numbers.start..numbers.end.min(group.keys)),
            };
            for keys in ranges {
                let (reads, writes) = types.entry(keys).or_default();
                (*reads, *writes) = (*reads || permission.reads, *writes || permission.writes);
            }
        }
        let kind = |(reads, writes)| {
            if reads && writes {
                Type::Readwrite
            } else if reads {
                Type::Read
            } else {
                Type::Write
            }
        };
        types.into_iter().map(|(keys, allows)| Grant(kind(allows), keys)).collect()
    }
}

/// The users of a run.
#[derive(Default)]
pub struct Users {
    /// The settings of each user's client group, which determine the keys that the user accesses.
    pub groups: BTreeMap<String, ClientKnobs>,
    /// The permissions of the users that do not get random ones.
    pub stated: Mutex<BTreeMap<String, Vec<Grant>>>,
    /// The number of each user's newest password.
    pub(crate) passwords: Mutex<BTreeMap<String, u64>>,
    /// The time for which a token is guaranteed to be valid.
    token_time: Duration,
}

/// A token and the login that produced it.
pub type Session = (String, Login);

pub(crate) fn password(user: &str, number: u64) -> String {
    format!("password {number} of {user}")
}

impl Users {
    /// Collects the users that the scenario's client groups name.
    pub fn of(resolved: &Resolved) -> Users {
        let named =
            resolved.clients.iter().filter_map(|group| Some((group.knobs.user.clone()?.0, group.knobs.clone())));
        // A simple token is guaranteed for half its TTL, because clocks may run fast. A JWT has no guarantee, because
        // any change to users or roles, or a clock jump, can invalidate it.
        let token_time = if resolved.cluster.auth_token == Tokens::Jwt {
            Duration::ZERO
        } else {
            resolved.cluster.auth_token_ttl.to_std() / 2
        };
        let is_random = has_random_permissions(resolved);
        let mut stated: BTreeMap<String, Vec<Grant>> = BTreeMap::new();
        for (user, group) in named.clone().filter(|(_, group)| group.permissions.is_some()) {
            let sharing = resolved.clients.iter().map(|other| &other.knobs).filter(|other| other.user == group.user);
            let permissions = Vec::from_iter(sharing.filter_map(|other| Some((other, other.permissions.as_ref()?))));
            stated.insert(user, Grant::merged(&permissions));
        }
        for (user, _) in named.clone().filter(|_| !is_random) {
            stated.entry(user).or_insert_with(|| vec![Grant::everything()]);
        }
        Users { groups: named.collect(), stated: Mutex::new(stated), passwords: Mutex::default(), token_time }
    }

    /// Returns the users whose permissions are chosen and changed at random.
    pub fn with_random_permissions(&self) -> Vec<&str> {
        let stated = self.stated.lock().expect("one thread");
        self.groups.keys().filter(|user| !stated.contains_key(*user)).map(String::as_str).collect()
    }

    /// Returns false if the user's stated permissions allow none of the wanted kinds of access, for any key.
    pub(crate) fn may_access(&self, user: &str, reads: bool, writes: bool) -> bool {
        let allows = |Grant(kind, _): &Grant| match kind {
            Type::Read => reads,
            Type::Write => writes,
            Type::Readwrite => true,
        };
        self.stated.lock().expect("one thread").get(user).is_none_or(|grants| grants.iter().any(allows))
    }

    fn newest_password(&self, user: &str) -> u64 {
        self.passwords.lock().expect("one thread").get(user).copied().unwrap_or(0)
    }
}

impl Client {
    /// Returns the password that the operator has set last, or the one before it. An earlier change that has timed out can still
    /// replace the last one, and the operator then hands out the password that works.
    fn password_of(&self, user: &str, is_previous: bool) -> String {
        let chosen = password(user, self.shared.users.newest_password(user).saturating_sub(is_previous.into()));
        let log = self.shared.run_log.lock();
        let replacement = log.oracles.replacement_of_password(user, &chosen).filter(|_| !is_previous);
        replacement.map_or(chosen, str::to_owned)
    }

    /// Returns the options of a new balanced channel, and the password with which it logs in, if any.
    pub(super) fn library_options(&self) -> (ConnectOptions, Option<String>) {
        let Some(user) = &self.group.knobs.user else { return (self.library(), None) };
        let password = self.password_of(&user.0, false);
        (self.library().with_user(user.0.clone(), password.clone()), Some(password))
    }

    /// Whether this client's user has a newer password.
    pub(super) fn is_outdated(&self, used: &str) -> bool {
        self.group.knobs.user.iter().any(|user| used != self.password_of(&user.0, false))
    }

    /// Resolves after a request timeout at which the library has an outdated password. A member throttles repeated logins
    /// with a wrong password, and the library retries a throttled login, so it may take long to report the rejection.
    pub(super) async fn library_password_outdated(&self) {
        let (Some(_), Some(used)) = (&self.group.knobs.user, self.library_password()) else {
            return std::future::pending().await;
        };
        loop {
            self.shared.run_log.time().sleep(self.group.knobs.timeout.to_std()).await;
            if self.is_outdated(&used) {
                return;
            }
        }
    }

    /// Returns this client's connection to `member`, and the login that its requests use.
    pub(super) fn credentials(&self, member: MemberId) -> (Connection, Option<Login>) {
        let user = self.group.knobs.user.as_ref().map(|user| user.0.clone());
        if member == MemberId::ANY {
            let connection = self.pinned(MemberId(1)).through(self.balancer(), user.is_some());
            // The library may log in at any time during the call, and renews its token as needed.
            let now = self.shared.run_log.now();
            let since = self.library_created_before_rollback().unwrap_or(now);
            let during = since.as_nanos() as u64..(now + self.group.knobs.timeout.to_std()).as_nanos() as u64;
            let login = user.zip(self.library_password());
            return (connection, login.map(|(user, password)| Login { user, password, during, good_until: 0 }));
        }
        if user.is_none() {
            return (self.pinned_for_group(member).clone(), None);
        }
        let (token, login) = self.session.lock().expect("one thread").clone().unzip();
        (self.pinned_for_group(member).with(Credentials::Token(token)), login)
    }

    /// Returns the connection for an operation that was just recorded. Reports a user's request to the access checker.
    pub(super) fn connection(&self, op: OpId, member: MemberId, request: &Request) -> (Connection, Option<Login>) {
        let (connection, login) = self.credentials(member);
        if self.group.knobs.user.is_some() {
            self.tell(AuthEvent::Calls(op, member, request.clone(), login.clone()));
        }
        (connection, login)
    }

    /// Logs in if the outcome says that a login is required, and records denied requests.
    pub(super) async fn log_in_if_required(&self, member: MemberId, outcome: &Outcome) {
        match outcome {
            Outcome::DefinitelyNot(Rejection::NotLoggedIn) if member != MemberId::ANY => Box::pin(self.log_in()).await,
            Outcome::DefinitelyNot(Rejection::Denied) => _ = self.record_event("denied"),
            _ => {}
        }
    }

    /// Handles the rejection of the client library's password as an application would, by reading its secret again.
    pub(super) fn password_rejected(&self, login: Option<Login>) {
        let Some(mut login) = login else { return };
        if self.library_password().as_ref() == Some(&login.password) {
            self.balancer.lock().expect("one thread").take();
        }
        // The library may have joined a login that an earlier call began.
        login.during.start = login.during.start.saturating_sub(login.during.end - login.during.start);
        self.tell(AuthEvent::LoggedIn(login, false));
    }

    /// Logs in, if the client has a user.
    pub(super) async fn log_in(&self) {
        let Some(user) = self.group.knobs.user.as_ref().map(|user| user.0.as_str()) else { return };
        let users = &self.shared.users;
        let run_log = &self.shared.run_log;
        let member = self.one_of(&self.group.knobs.on);
        let password = self.password_of(user, self.chance("old password", OLD_PASSWORDS));
        let connection = self.credentials(member).0;
        let sent = run_log.now();
        let request = pb::AuthenticateRequest { name: user.to_owned(), password: password.clone() };
        let answer =
            connection.bounded(Box::pin(connection.authenticate(request)), self.group.knobs.timeout.to_std()).await;
        let asked = sent.as_nanos() as u64;
        let during = asked..run_log.now().as_nanos() as u64;
        let good_until = asked + users.token_time.as_nanos() as u64;
        let login = Login { user: user.to_owned(), password, during, good_until };
        match answer {
            _ if run_log.divergence().excuses(sent) => {}
            Some(Ok(answer)) => {
                *self.session.lock().expect("one thread") = Some((answer.token, login.clone()));
                run_log.happened("login", Some(member.0));
                self.tell(AuthEvent::LoggedIn(login, true));
            }
            Some(Err(status)) if status.message() == RequestError::AuthFailed.text() => {
                self.tell(AuthEvent::LoggedIn(login, false))
            }
            _ => {}
        }
    }

    /// Reports a user's new watch to the access checker, for which it is a read of the watched keys.
    pub(super) fn watch_opened(&self, watch: WatchKey, member: MemberId, request: &WatchRequest, login: Option<Login>) {
        if self.group.knobs.user.is_some() {
            let read = Request::Range(Range::of(request.keys.clone()));
            self.tell(AuthEvent::Calls(OpId(WATCH_OPS + watch.0), member, read, login));
        }
    }

    /// Reports the events that a user has received on a watch that was opened at `opened`.
    pub(super) fn watch_delivered(&self, opened: Duration, events: &[Event]) {
        let Some(user) = self.group.knobs.user.as_ref() else { return };
        for event in events.iter().filter(|_| !self.shared.run_log.was_rolled_back_since(opened)) {
            self.tell(AuthEvent::Saw(Some(user.0.clone()), event.kv.key.clone(), event.kv.modified));
        }
    }

    /// Reports the newest revision that a user has received on a watch. A resumed watch has a new key and its own login.
    pub(super) fn watch_reached(&self, watch: WatchKey, events: &[Event]) {
        if let Some(last) = events.last().filter(|_| self.group.knobs.user.is_some()) {
            self.tell(AuthEvent::WatchDelivered(OpId(WATCH_OPS + watch.0), last.kv.modified));
        }
    }

    /// Reports the end of a user's watch. Returns the rejection if `reason` says that the user may not watch.
    pub(super) fn watch_ended(&self, watch: WatchKey, reason: &str) -> Option<Rejection> {
        self.group.knobs.user.as_ref()?;
        let error = RequestError::from_text(reason.rsplit(" desc = ").next()?).filter(|it| it.is_about_the_caller());
        let is_denied = error == Some(RequestError::PermissionDenied);
        let rejection = error.map(|_| if is_denied { Rejection::Denied } else { Rejection::NotLoggedIn });
        self.tell(AuthEvent::WatchEnded(OpId(WATCH_OPS + watch.0), rejection));
        if is_denied {
            self.record_event("denied");
        }
        rejection
    }

    pub(super) fn tell(&self, event: AuthEvent) {
        self.shared.run_log.observe(Observation::Users(Box::new(event)));
    }
}
