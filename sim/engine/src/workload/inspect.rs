//! The read-only RPCs that operators and monitoring use, each with a check of its response. They are sent as root, to
//! learners too, and are not part of the history.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_check::access::Fact;
use evenkeel_check::hash_kv::HashKv;
use evenkeel_check::history::{KeyRange, Put, Request};
use evenkeel_check::suite::INSPECTION;
use evenkeel_check::{MemberId, Observation, Revision, Term};
use evenkeel_client::{Permission, PermissionType};
use evenkeel_proto::{etcdserverpb as pb, health};
use evenkeel_raft::NodeId;
use tonic::Status;

use super::client::Client;
use super::invalid::MISSING;
use super::users::ROLES;
use crate::cluster::connection::{Connection, ROOT, typed};
use crate::cluster::convert::rights_of;

/// How far back a `HashKV` request may go.
const BACK_MAX: u64 = 20;
/// The probability that a client with a user instead makes a [privileged](super::privileged) call as that user.
const PRIVILEGED: f64 = 0.7;

impl Client {
    /// Sends one of these RPCs to a random member.
    pub(super) async fn inspect(self) {
        let present = self.shared.names.present();
        let member = MemberId(present[self.below("inspect", present.len() as u64) as usize]);
        let connection = self.pinned(member);
        let sent = self.shared.run_log.now();
        let is_user = self.group.knobs.user.as_ref().is_some_and(|user| user.0 != ROOT);
        if is_user && self.shared.is_white_box && self.chance("inspect", PRIVILEGED) {
            return Box::pin(self.call_privileged(member)).await;
        }
        let choice = self.below("inspect", 8);
        if choice == 6 {
            // The check of errors requires that a learner rejects this, and that a voter does not.
            self.call(member, Request::Put(Put { key: self.key(), value: self.value(), ..Put::default() })).await;
            return;
        }
        let inspection = async {
            match choice {
                0 => self.status(connection, member).await,
                1 => self.member_list(connection).await,
                2 => self.hashes(member).await,
                3 => self.health(connection).await,
                5 if self.shared.is_white_box => self.users_and_roles(connection).await,
                7 => self.odd_comparison(connection).await,
                _ => self.alarms(connection).await,
            }
        };
        let outcome = connection.bounded(Box::pin(inspection), self.group.knobs.timeout.to_std()).await;
        if let Some(Ok(Some(wrong))) = outcome.filter(|_| self.shared.run_log.is_checked(sent)) {
            self.shared.run_log.report(INSPECTION, format!("{member} {wrong}"));
        }
    }

    async fn status(&self, connection: &Connection, member: MemberId) -> Result<Option<String>, Status> {
        let status = connection.status(pb::StatusRequest {}).await?;
        let names = &self.shared.names;
        let header = typed::header(status.header());
        let elected = self.shared.run_log.lock().oracles.leader_of(Term(status.raft_term()));
        let is_wrong_leader =
            status.leader() != 0 && self.shared.is_white_box && elected != Some(names.member(status.leader()));
        let says_no_leader = status.errors().iter().any(|error| error.contains("no leader"));
        let is_wrong = names.responder(&header) != member
            || is_wrong_leader
            || says_no_leader != (status.leader() == 0)
            || status.db_size() <= 0;
        Ok(is_wrong.then(|| format!("reports {status:?}, but the leader of that term is {elected:?}")))
    }

    async fn member_list(&self, connection: &Connection) -> Result<Option<String>, Status> {
        let names = &self.shared.names;
        let linearizable = self.chance("inspect", 0.5);
        let since = if linearizable { names.configuration_index() } else { 0 };
        let members = connection.member_list(pb::MemberListRequest { linearizable }).await?;
        let members = members.members();
        let ids =
            |learners| members.iter().filter(|it| it.is_learner() == learners).map(|it| NodeId(it.id())).collect();
        let (voters, learners): (BTreeSet<NodeId>, BTreeSet<NodeId>) = (ids(false), ids(true));
        // During a joint configuration, a member that is being removed is still listed.
        let is_known = names
            .configurations_since(since)
            .iter()
            .any(|it| it.learners == learners && (it.voters == voters || &it.voters | &it.outgoing == voters));
        let message =
            || format!("lists the voters {voters:?} and the learners {learners:?}, but that was not the membership");
        Ok((!is_known && self.shared.is_white_box).then(message))
    }

    /// Asks two members for the hash of the same revision.
    async fn hashes(&self, first: MemberId) -> Result<Option<String>, Status> {
        let run_log = &self.shared.run_log;
        let newest = self.shared.newest.load(std::sync::atomic::Ordering::Relaxed);
        let sent = run_log.now();
        let revision = (newest - self.below("inspect", BACK_MAX) as i64).max(1);
        self.pinned(first).hash(pb::HashRequest {}).await?;
        for member in [first, self.one_of(&evenkeel_scenario::Selector::Any)] {
            // A member with a wrong state still reports its hash, which is how an operator finds it.
            let was_wrong = run_log.divergence().is_wrong(member.0);
            let response = match self.pinned(member).hash_kv_at(pb::HashKvRequest { revision }).await {
                Err(status) if status.message().contains("compacted") => {
                    let is_wrong = run_log.lock().oracles.possibly_compacted().0 < revision;
                    return Ok(is_wrong
                        .then(|| format!("or {member} rejects HashKV at r{revision} as compacted, but it is not")));
                }
                response => response?,
            };
            let revision = Revision(response.hash_revision());
            let compacted = Revision(response.compact_version());
            // A compaction can remove a difference before it is detected, but the cached hash of that compaction still shows it.
            let may_be_cached = revision <= run_log.lock().oracles.possibly_compacted();
            let was_wrong = was_wrong || may_be_cached && run_log.divergence().has_ever_diverged(member.0);
            if !was_wrong && run_log.is_checked(sent) {
                run_log.observe(Observation::Hashed(HashKv { member, revision, compacted, hash: response.hash() }));
            }
        }
        Ok(None)
    }

    async fn health(&self, connection: &Connection) -> Result<Option<String>, Status> {
        let serving = health::health_check_response::ServingStatus::Serving as i32;
        let statuses = match self.below("inspect", 4) {
            0 => vec![connection.health_check(health::HealthCheckRequest::default()).await?.status],
            1 => connection
                .health_list(health::HealthListRequest {})
                .await?
                .statuses
                .values()
                .map(|it| it.status)
                .collect(),
            2 => Vec::from_iter(connection.health_watch().await?.map(|it| it.status)),
            _ => {
                let unknown = connection.health_check(health::HealthCheckRequest { service: "unknown".into() }).await;
                return Ok(unknown.ok().map(|_| "reports the health of a service that does not exist".to_owned()));
            }
        };
        Ok((statuses != [serving]).then(|| format!("serves clients, but its health service reports {statuses:?}")))
    }

    /// Compares a key that does not exist, without an operand and possibly with enum values that the API does not define. As in etcd,
    /// a missing operand is zero, an unknown target compares as equal, an unknown result holds, and no comparison of the value holds.
    async fn odd_comparison(&self, connection: &Connection) -> Result<Option<String>, Status> {
        use pb::compare::{CompareResult, CompareTarget};
        let result = self.below("inspect", 5) as i32;
        let target = self.below("inspect", 6) as i32;
        let expected = target != CompareTarget::Value as i32
            && matches!(CompareResult::try_from(result), Ok(CompareResult::Equal) | Err(_));
        let compare = vec![pb::Compare { key: MISSING, result, target, ..Default::default() }];
        let succeeded = connection.txn(pb::TxnRequest { compare, ..Default::default() }).await?.succeeded;
        Ok((succeeded != expected).then(|| {
            format!("evaluates the comparison of a missing key with result {result} and target {target} as {succeeded}")
        }))
    }

    /// A listed NOSPACE alarm needs the same cause as a write that it rejects.
    async fn alarms(&self, connection: &Connection) -> Result<Option<String>, Status> {
        let sent = self.shared.run_log.now();
        let alarms = connection.alarm(pb::AlarmRequest::default()).await?;
        if alarms.alarms().iter().any(|alarm| alarm.alarm() == pb::AlarmType::Nospace) {
            let error = evenkeel_client::Error::Refused(evenkeel_types::error::RequestError::NoSpace.into());
            connection.failed("Alarm", sent, None, &error);
        }
        Ok(None)
    }

    async fn users_and_roles(&self, connection: &Connection) -> Result<Option<String>, Status> {
        let sent = self.shared.run_log.now();
        let users: Vec<&str> = self.shared.users.groups.keys().map(String::as_str).chain([ROOT]).collect();
        let user = users[self.below("inspect", users.len() as u64) as usize].to_owned();
        let role = ROLES[self.below("inspect", ROLES.len() as u64) as usize].to_owned();
        let fact = match self.below("inspect", 5) {
            0 => Fact::Enabled(connection.auth_status(pb::AuthStatusRequest {}).await?.enabled()),
            1 => Fact::Users(connection.user_list(pb::AuthUserListRequest {}).await?.users().iter().cloned().collect()),
            2 => Fact::Roles(connection.role_list(pb::AuthRoleListRequest {}).await?.roles().iter().cloned().collect()),
            3 => match connection.user_get(pb::AuthUserGetRequest { name: user.clone() }).await {
                Err(status) if status.message().contains("user name not found") => Fact::HasUser(user, false),
                response => Fact::RolesOf(user, response?.roles().iter().cloned().collect()),
            },
            _ => match connection.role_get(pb::AuthRoleGetRequest { role: role.clone() }).await {
                Err(status) if status.message().contains("role name not found") => Fact::HasRole(role, false),
                response => {
                    let entry = |it: &Permission| {
                        let kind = PermissionType::try_from(it.get_type()).unwrap_or_default();
                        (KeyRange::span(it.key().to_vec(), it.range_end().to_vec()), rights_of(kind))
                    };
                    Fact::PermissionsOf(role, response?.permissions().iter().map(entry).collect::<BTreeMap<_, _>>())
                }
            },
        };
        self.shared.run_log.stated(sent, fact);
        Ok(None)
    }
}
