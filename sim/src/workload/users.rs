//! Clients that authenticate as users. They log in when the server requires it, and report to the access checker which
//! login each request uses.
//!
//! All other clients, and the operator, present a certificate for root ([`crate::cluster::connection::Credentials`]).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel::error::RequestError;
use evenkeel_check::access::{AuthEvent, Login};
use evenkeel_check::history::{Outcome, Rejection, Request};
use evenkeel_check::{MemberId, Observation, OpId, Revision};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::Resolved;
use evenkeel_scenario::client::ClientKnobs;
use evenkeel_scenario::cluster::Tokens;

use super::client::Client;
use crate::cluster::connection::{Connection, Credentials};

/// The fraction of logins that use the previous password.
const OLD_PASSWORDS: f64 = 0.25;
/// The duration of a user's watch.
const WATCH_TIME: Duration = Duration::from_secs(4);

/// The users of a run.
#[derive(Default)]
pub struct Users {
    /// The settings of each user's client group, which determine the keys that the user accesses.
    pub groups: BTreeMap<String, ClientKnobs>,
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
        Users { groups: named.collect(), passwords: Mutex::default(), token_time }
    }
}

impl Client {
    /// Returns a connection to `member` that uses this client's token, and the login that produced the token.
    fn as_user(&self, member: MemberId) -> (Connection, Option<Login>) {
        let (token, login) = self.session.lock().expect("one thread").clone().unzip();
        (self.shared.connections[member.0 as usize - 1].with(Credentials::Token(token)), login)
    }

    /// Returns the connection for an operation that was just recorded. Reports a user's request to the access checker.
    pub(super) fn connection(&self, op: OpId, member: MemberId, request: &Request) -> Connection {
        if member == MemberId::ANY {
            return self.shared.connections[0].through(self.balancer());
        }
        if self.group.knobs.user.is_none() {
            return self.shared.connections[member.0 as usize - 1].clone();
        }
        let (connection, login) = self.as_user(member);
        self.tell(AuthEvent::Calls(op, member, request.clone(), login));
        connection
    }

    /// Logs in if the outcome says that a login is required, and records denied requests.
    pub(super) async fn log_in_if_required(&self, outcome: &Outcome) {
        match (outcome, &self.group.knobs.user) {
            (Outcome::DefinitelyNot(Rejection::NotLoggedIn), Some(user)) => Box::pin(self.log_in(&user.0)).await,
            (Outcome::DefinitelyNot(Rejection::Denied), _) => _ = self.shared.run_log.happened("denied", None),
            _ => {}
        }
    }

    async fn log_in(&self, user: &str) {
        let (users, run_log, member) = (&self.shared.users, &self.shared.run_log, self.member());
        let newest = users.passwords.lock().expect("one thread").get(user).copied().unwrap_or(0);
        let password = password(user, newest.saturating_sub(self.chance("old password", OLD_PASSWORDS).into()));
        let (connection, asked) = (self.as_user(member).0, run_log.now().as_nanos() as u64);
        let request = pb::AuthenticateRequest { name: user.to_owned(), password: password.clone() };
        let answer =
            connection.bounded(Box::pin(connection.authenticate(request)), self.group.knobs.timeout.to_std()).await;
        let (during, good_until) = (asked..run_log.now().as_nanos() as u64, asked + users.token_time.as_nanos() as u64);
        let login = Login { user: user.to_owned(), password, during, good_until };
        match answer {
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

    /// Runs a watch for a while to detect events that the user must not see. Missing events are detected by the watches
    /// of root.
    pub(super) async fn watch_as_user(self, member: MemberId) {
        let ((connection, login), keys) = (self.as_user(member), self.keys());
        let create = pb::WatchCreateRequest { key: keys.key, range_end: keys.end, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        let watching = async {
            let (requests, mut answers) = connection.watch().await.ok()?;
            requests.send(&request).ok()?;
            requests.finish();
            while let Some(answer) =
                answers.message::<pb::WatchResponse>().await.ok()?.filter(|answer| !answer.canceled)
            {
                for kv in answer.events.into_iter().filter_map(|event| event.kv) {
                    self.tell(AuthEvent::Saw(login.clone().map(|login| login.user), kv.key, Revision(kv.mod_revision)));
                }
            }
            Some(())
        };
        connection.bounded(Box::pin(watching), WATCH_TIME).await;
        self.kept[0].fetch_sub(1, Ordering::Relaxed);
    }

    fn tell(&self, event: AuthEvent) {
        self.shared.run_log.observe(Observation::Users(Box::new(event)));
    }
}
