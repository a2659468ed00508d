//! Clients that are users: they log in when they are told to, and tell the oracle with which token they call.
//!
//! All other clients, and the operator, show a certificate of root ([`crate::cluster::connection::Credentials`]).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel::error::RequestError;
use evenkeel_check::access::{Login, Told};
use evenkeel_check::history::{Outcome, Refusal, Request};
use evenkeel_check::{MemberId, Observation, OpId, Revision};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::Resolved;
use evenkeel_scenario::client::ClientKnobs;
use evenkeel_scenario::cluster::Tokens;

use super::client::Client;
use crate::cluster::connection::{Connection, Credentials};

/// Share of logins with the password before the newest.
const OLD_PASSWORDS: f64 = 0.25;
/// A user's watch lasts so long.
const WATCH_TIME: Duration = Duration::from_secs(4);

/// The users of a run.
#[derive(Default)]
pub struct Users {
    /// With the keys that each is after.
    pub groups: BTreeMap<String, ClientKnobs>,
    /// How many passwords each was given.
    pub(crate) passwords: Mutex<BTreeMap<String, u64>>,
    /// A token lasts so long for certain.
    token_time: Duration,
}

/// A token, and what it stands for.
pub type Session = (String, Login);

pub(crate) fn password(user: &str, number: u64) -> String {
    format!("password {number} of {user}")
}

impl Users {
    /// Those that the clients of a scenario name.
    pub fn of(resolved: &Resolved) -> Users {
        let named =
            resolved.clients.iter().filter_map(|group| Some((group.knobs.user.clone()?.0, group.knobs.clone())));
        // Half, for clocks that run fast. A signed one ends with any change, and with a clock that jumps.
        let token_time = if resolved.cluster.auth_token == Tokens::Jwt {
            Duration::ZERO
        } else {
            resolved.cluster.auth_token_ttl.to_std() / 2
        };
        Users { groups: named.collect(), passwords: Mutex::default(), token_time }
    }
}

impl Client {
    /// Its way to a member as its user.
    fn as_user(&self, member: MemberId) -> (Connection, Option<Login>) {
        let (token, login) = self.session.lock().expect("one thread").clone().unzip();
        (self.shared.connections[member.0 as usize - 1].with(Credentials::Token(token)), login)
    }

    /// The connection for an operation that was just called.
    pub(super) fn connection(&self, op: OpId, member: MemberId, request: &Request) -> Connection {
        if member == MemberId::ANY {
            return self.shared.connections[0].through(self.balancer());
        }
        if self.group.knobs.user.is_none() {
            return self.shared.connections[member.0 as usize - 1].clone();
        }
        let (connection, login) = self.as_user(member);
        self.tell(Told::Calls(op, member, request.clone(), login));
        connection
    }

    /// Logs in, at any member, if that is what an answer asks for.
    pub(super) async fn heed(&self, outcome: &Outcome) {
        match (outcome, &self.group.knobs.user) {
            (Outcome::DefinitelyNot(Refusal::NotLoggedIn), Some(user)) => Box::pin(self.log_in(&user.0)).await,
            (Outcome::DefinitelyNot(Refusal::Denied), _) => _ = self.shared.run_log.happened("denied", None),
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
                self.tell(Told::LoggedIn(login, true));
            }
            Some(Err(status)) if status.message() == RequestError::AuthFailed.text() => {
                self.tell(Told::LoggedIn(login, false))
            }
            _ => {}
        }
    }

    /// Watches for a while, for what it should not see. That nothing is missed, root's watches show.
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
                    self.tell(Told::Saw(login.clone().map(|login| login.user), kv.key, Revision(kv.mod_revision)));
                }
            }
            Some(())
        };
        connection.bounded(Box::pin(watching), WATCH_TIME).await;
        self.kept[0].fetch_sub(1, Ordering::Relaxed);
    }

    fn tell(&self, told: Told) {
        self.shared.run_log.observe(Observation::Users(Box::new(told)));
    }
}
