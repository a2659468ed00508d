//! The `users` and `permit` steps. An operator adds the users, enables authentication, and then repeatedly changes users,
//! roles and permissions. When all faults end, users with random permissions get access to all keys, so that their
//! clients can be required to make progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_check::access::Fact;
use evenkeel_check::history::KeyRange;
use evenkeel_proto::authpb::permission::Type;
use evenkeel_proto::{authpb, etcdserverpb as pb};
use evenkeel_scenario::verb;
use evenkeel_types::error::RequestError;
use futures_util::future::join_all;

use super::steps::Nemesis;
use crate::cluster::connection::ROOT;
use crate::workload::keys;
use crate::workload::users::{Grant, ROLES, Users, password};

/// The interval at which the operator checks whether all faults have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A user's keys are divided into this many ranges for permissions, so that permissions often adjoin, overlap and
/// repeat.
const PLACES: u64 = 4;
/// The request timeout once all faults have ended. It is short because clients must be served soon, and their user may
/// just have been deleted and be waiting to be added again.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// What a request is about: a user, a role and the keys of a permission, as far as it names them.
#[derive(Clone, Copy, Default)]
struct Subject<'a>(&'a str, &'a str, Option<&'a KeyRange>);

impl Subject<'_> {
    /// Returns what an error says about the users and roles.
    fn fact(self, error: &str) -> Option<Fact> {
        let user = self.0.to_owned();
        let role = self.1.to_owned();
        Some(match RequestError::from_text(error)? {
            RequestError::UserNotFound => Fact::HasUser(user, false),
            RequestError::UserAlreadyExist => Fact::HasUser(user, true),
            RequestError::RoleNotFound => Fact::HasRole(role, false),
            RequestError::RoleAlreadyExist => Fact::HasRole(role, true),
            RequestError::RoleNotGranted => Fact::LacksRole(user, role),
            RequestError::PermissionNotGranted => Fact::LacksPermission(role, self.2?.clone()),
            RequestError::RootUserNotExist => Fact::HasUser(ROOT.into(), false),
            RequestError::RootRoleNotExist => Fact::LacksRole(ROOT.into(), ROOT.into()),
            _ => return None,
        })
    }
}

/// Retries a request until its outcome is known, the member has capacity for it, and the cluster supports
/// authentication. Other rejections mean that the change was already made or is not needed. The access checker verifies
/// that, and otherwise relies on the applied entries.
macro_rules! ask {
    ($nemesis:expr, $subject:expr, $call:ident, $request:expr) => {{
        let call = |connection: crate::cluster::connection::Connection| {
            let (request, sent) = ($request, $nemesis.run_log.now());
            async move {
                let outcome = tokio::select! {
                    biased;
                    outcome = connection.$call(request) => outcome,
                    () = $nemesis.overdue() => Err(tonic::Status::deadline_exceeded("no response although all faults have ended")),
                };
                let Err(status) = outcome else { return Ok(()) };
                $nemesis.run_log.stated(sent, $subject.fact(status.message()).ok_or(status)?);
                Ok(())
            }
        };
        $nemesis.ask_until_faults_end(call).await?
    }};
}

impl Nemesis {
    fn known_users(&self) -> &Users {
        &self.workload.users
    }

    pub(crate) async fn users(self: &Arc<Self>, step: &verb::Users, id: &str) {
        let outcome = async {
            self.run_log.lock().stats.begin_user_setup();
            self.set_up(id).await?;
            let now = self.run_log.now();
            self.run_log.lock().stats.finish_user_setup(now);
            let end = now + step.hold.unwrap_or_default().to_std();
            while self.run_log.now() < end && !self.is_quiesced() {
                self.change_users(id).await?;
                let gap = self.draws.with(|decisions| step.gap.draw(decisions, &format!("step/{id}/gap")));
                self.run_log.time().sleep(gap.to_std()).await;
            }
            Ok::<_, String>(())
        };
        self.ended(id, outcome.await.err().as_deref());
        let nemesis = Arc::clone(self);
        let id = id.to_owned();
        tokio::spawn(async move {
            while !nemesis.is_quiesced() {
                nemesis.run_log.time().sleep(POLL_INTERVAL).await;
            }
            if !nemesis.workload.has_stopped() {
                join_all(nemesis.known_users().groups.keys().map(|user| nemesis.heal_user(user, &id))).await;
            }
        });
    }

    pub(crate) async fn permit(&self, step: &verb::Permit, id: &str) {
        let user = step.user.0.as_str();
        let users = self.known_users();
        let grants = Grant::all(&users.groups[user], &step.permissions);
        let before = users.stated.lock().expect("one thread").insert(user.to_owned(), grants.clone());
        let outcome = async {
            self.provide(user, &grants).await?;
            for Grant(_, keys) in before.iter().flatten().filter(|old| grants.iter().all(|new| new.1 != old.1)) {
                self.revoke(&own_role(user), keys).await?;
            }
            Ok::<_, String>(())
        };
        self.ended(id, outcome.await.err().as_deref());
    }

    /// Gives a user with random permissions access to all keys. After a rollback, also adds the user again, and
    /// restores its password and its stated permissions.
    async fn heal_user(&self, user: &str, id: &str) -> Result<(), String> {
        let stated = self.known_users().stated.lock().expect("one thread").get(user).cloned();
        if 0 < self.workload.rollbacks.load(Ordering::Relaxed) {
            self.add_user(user, None, id).await?;
        } else if stated.is_some() {
            return Ok(());
        }
        self.provide(user, &stated.unwrap_or_else(|| vec![Grant::everything()])).await
    }

    /// Grants permissions to a user through a role of its own.
    async fn provide(&self, user: &str, grants: &[Grant]) -> Result<(), String> {
        let role = &own_role(user);
        ask!(self, Subject("", role, None), role_add, pb::AuthRoleAddRequest { name: role.clone() });
        for grant in grants {
            self.grant(role, grant).await?;
        }
        self.grant_role(user, role).await
    }

    /// Resolves when a request that is sent now should be retried.
    async fn overdue(&self) {
        while !self.is_quiesced() {
            self.run_log.time().sleep(SETTLE_TIME).await;
        }
        self.run_log.time().sleep(SETTLE_TIME).await;
    }

    async fn set_up(&self, id: &str) -> Result<(), String> {
        let users = self.known_users();
        let random = users.with_random_permissions();
        for role in ROLES.into_iter().filter(|_| !random.is_empty()) {
            self.add_role(role, id).await?;
        }
        for (user, role) in random.into_iter().zip(ROLES.into_iter().cycle()).chain([(ROOT, ROOT)]).collect::<Vec<_>>()
        {
            self.add_user(user, Some(role), id).await?;
        }
        let stated = users.stated.lock().expect("one thread").clone();
        for (user, grants) in &stated {
            self.add_user(user, None, id).await?;
            self.provide(user, grants).await?;
        }
        ask!(self, Subject::default(), auth_enable, pb::AuthEnableRequest {});
        Ok(())
    }

    async fn change_users(&self, id: &str) -> Result<(), String> {
        let Some(user) = self.one_of(id, self.known_users().with_random_permissions().into_iter()) else {
            return Ok(());
        };
        let role = self.one_of(id, ROLES.into_iter()).expect("there are roles");
        let subject = Subject(user, role, None);
        match self.one_of(id, 0..20).expect("the range is not empty") {
            0..6 => self.grant(role, &self.some_grant(id)).await?,
            6..10 => self.revoke(role, &self.some_keys(id)).await?,
            10..13 => self.grant_role(user, role).await?,
            13..15 => {
                ask!(
                    self,
                    subject,
                    user_revoke_role,
                    pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() }
                )
            }
            15..17 => self.change_password(user, id).await?,
            17 => {
                ask!(self, subject, role_delete, pb::AuthRoleDeleteRequest { role: role.into() });
                self.add_role(role, id).await?;
            }
            18 => {
                ask!(self, subject, user_delete, pb::AuthUserDeleteRequest { name: user.into() });
                self.add_user(user, Some(role), id).await?;
            }
            _ => {
                ask!(self, subject, auth_disable, pb::AuthDisableRequest {});
                ask!(self, subject, auth_enable, pb::AuthEnableRequest {});
            }
        }
        Ok(())
    }

    async fn add_role(&self, role: &str, id: &str) -> Result<(), String> {
        ask!(self, Subject("", role, None), role_add, pb::AuthRoleAddRequest { name: role.into() });
        self.grant(role, &self.some_grant(id)).await
    }

    async fn add_user(&self, user: &str, role: Option<&str>, id: &str) -> Result<(), String> {
        // Root has a certificate, and needs no password.
        let no_password = user == ROOT && self.is_rare(id);
        ask!(self, Subject(user, "", None), user_add, {
            let (password, hashed_password) =
                if no_password { Default::default() } else { self.new_password(user, id) };
            let options = no_password.then_some(authpb::UserAddOptions { no_password });
            pb::AuthUserAddRequest { name: user.into(), password, hashed_password, options }
        });
        if let Some(role) = role {
            self.grant_role(user, role).await?;
        }
        // Each attempt used another password, and it is unknown which one added the user, so set a new one.
        if no_password { Ok(()) } else { self.change_password(user, id).await }
    }

    async fn change_password(&self, user: &str, id: &str) -> Result<(), String> {
        ask!(self, Subject(user, "", None), user_change_password, {
            let (password, hashed_password) = self.new_password(user, id);
            pb::AuthUserChangePasswordRequest { name: user.into(), password, hashed_password }
        });
        Ok(())
    }

    async fn grant_role(&self, user: &str, role: &str) -> Result<(), String> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        ask!(self, Subject(user, role, None), user_grant_role, request.clone());
        Ok(())
    }

    async fn grant(&self, role: &str, Grant(kind, keys): &Grant) -> Result<(), String> {
        let perm = authpb::Permission { perm_type: *kind as i32, key: keys.key.clone(), range_end: keys.end.clone() };
        let request = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) };
        ask!(self, Subject("", role, None), role_grant_permission, request.clone());
        Ok(())
    }

    async fn revoke(&self, role: &str, keys: &KeyRange) -> Result<(), String> {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.into(),
            key: keys.key.clone(),
            range_end: keys.end.clone(),
        };
        ask!(self, Subject("", role, Some(keys)), role_revoke_permission, request.clone());
        Ok(())
    }

    fn is_rare(&self, id: &str) -> bool {
        let share = self.known_users().groups.values().map(|group| group.rare_options.0).fold(0.0, f64::max);
        0.0 < share && self.draws.chance(self.draws.label(&format!("step/{id}/rare")), share)
    }

    /// Returns the user's next password, either as text or already hashed. A simulated hash is its password.
    fn new_password(&self, user: &str, id: &str) -> (String, String) {
        let mut numbers = self.known_users().passwords.lock().expect("one thread");
        let password = password(user, *numbers.entry(user.to_owned()).and_modify(|count| *count += 1).or_default());
        if self.is_rare(id) { (String::new(), BASE64_STANDARD.encode(password)) } else { (password, String::new()) }
    }

    fn some_grant(&self, id: &str) -> Grant {
        let kind = self.one_of(id, [Type::Readwrite, Type::Readwrite, Type::Read, Type::Write].into_iter());
        Grant(kind.expect("there are types"), self.some_keys(id))
    }

    fn some_keys(&self, id: &str) -> KeyRange {
        let Some(group) = self.one_of(id, self.known_users().groups.values()) else { return KeyRange::all() };
        let place = self.one_of(id, 0..PLACES as u32).map_or(0, u64::from);
        let [from, to] = [place, place + 1].map(|place| place * group.keys.div_ceil(PLACES));
        match self.one_of(id, 0..6) {
            Some(0) => KeyRange::all(),
            Some(1) => KeyRange::one(keys::name(group.key_form, from)),
            Some(2) => KeyRange::span(keys::name(group.key_form, from), KeyRange::all().end),
            _ => keys::between(group.key_form, from, to),
        }
    }

    fn one_of<T>(&self, id: &str, mut all: impl ExactSizeIterator<Item = T>) -> Option<T> {
        all.nth(self.draws.below(self.draws.label(&format!("step/{id}/change")), all.len().max(1) as u64) as usize)
    }
}

fn own_role(user: &str) -> String {
    format!("role of {user}")
}
