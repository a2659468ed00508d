//! The `users` step. An operator adds the users, enables authentication, and then repeatedly changes users, roles and
//! permissions.

use std::time::Duration;

use evenkeel_check::history::KeyRange;
use evenkeel_proto::authpb::permission::Type;
use evenkeel_proto::{authpb, etcdserverpb as pb};
use evenkeel_scenario::verb;

use super::steps::Nemesis;
use crate::cluster::connection::ROOT;
use crate::workload::keys;
use crate::workload::users::password;

const ROLES: [&str; 3] = ["red", "green", "blue"];
/// A user's keys are divided into this many ranges for permissions, so that permissions often adjoin, overlap and
/// repeat.
const PLACES: u64 = 4;
/// The request timeout once all faults have ended. It is short because clients must be served soon, and their user may
/// just have been deleted and be waiting to be added again.
const CALM_TIMEOUT: Duration = Duration::from_secs(1);

/// Retries a request until its outcome is known, the member has capacity for it, and the cluster supports
/// authentication. Other rejections are ignored: the change was already made or is not needed, and the checker relies
/// on the applied entries.
macro_rules! ask {
    ($stage:expr, $call:ident, $request:expr) => {{
        let call = |connection: crate::cluster::connection::Connection| {
            let request = $request;
            async move {
                let outcome = tokio::select! {
                    biased;
                    outcome = connection.$call(request) => outcome,
                    () = $stage.overdue() => Err(tonic::Status::deadline_exceeded("no response although all faults have ended")),
                };
                match outcome {
                    Err(status)
                        if !status.message().starts_with("etcdserver: ")
                            || matches!(status.code(), tonic::Code::Unavailable | tonic::Code::ResourceExhausted) =>
                    {
                        Err(status)
                    }
                    _ => Ok(()),
                }
            }
        };
        $stage.ask(true, call).await.0?
    }};
}

impl Nemesis {
    pub(crate) async fn users(&self, step: &verb::Users, id: &str) {
        let outcome = async {
            self.set_up(id).await?;
            let end = self.run_log.now() + step.hold.unwrap_or_default().to_std();
            while self.run_log.now() < end && !self.is_quiesced() {
                self.change_users(id).await?;
                let gap = self.draws.with(|decisions| step.gap.draw(decisions, &format!("step/{id}/gap")));
                self.run_log.time().sleep(gap.to_std()).await;
            }
            Ok::<_, String>(())
        };
        self.ended(id, outcome.await.err().as_deref());
    }

    /// Resolves when a request that is sent now should be retried.
    async fn overdue(&self) {
        while !self.is_quiesced() {
            self.run_log.time().sleep(CALM_TIMEOUT).await;
        }
        self.run_log.time().sleep(CALM_TIMEOUT).await;
    }

    async fn set_up(&self, id: &str) -> Result<(), String> {
        for role in ROLES {
            self.add_role(role, id).await?;
        }
        let others = self.users.groups.keys().map(String::as_str).zip(ROLES.into_iter().cycle());
        for (user, role) in others.chain([(ROOT, ROOT)]).collect::<Vec<_>>() {
            self.add_user(user, role).await?;
        }
        ask!(self, auth_enable, pb::AuthEnableRequest {});
        Ok(())
    }

    async fn change_users(&self, id: &str) -> Result<(), String> {
        let Some(user) = self.one_of(id, self.users.groups.keys()) else { return Ok(()) };
        let role = self.one_of(id, ROLES.into_iter()).expect("there are roles");
        match self.one_of(id, 0..20).expect("the range is not empty") {
            0..6 => self.grant(role, id).await?,
            6..10 => {
                let KeyRange { key, end } = self.some_keys(id);
                ask!(
                    self,
                    role_revoke_permission,
                    pb::AuthRoleRevokePermissionRequest { role: role.into(), key: key.clone(), range_end: end.clone() }
                );
            }
            10..13 => {
                ask!(self, user_grant_role, pb::AuthUserGrantRoleRequest { user: user.clone(), role: role.into() })
            }
            13..15 => {
                ask!(self, user_revoke_role, pb::AuthUserRevokeRoleRequest { name: user.clone(), role: role.into() })
            }
            15..17 => self.change_password(user).await?,
            17 => {
                ask!(self, role_delete, pb::AuthRoleDeleteRequest { role: role.into() });
                self.add_role(role, id).await?;
            }
            18 => {
                ask!(self, user_delete, pb::AuthUserDeleteRequest { name: user.clone() });
                self.add_user(user, role).await?;
            }
            _ => {
                ask!(self, auth_disable, pb::AuthDisableRequest {});
                ask!(self, auth_enable, pb::AuthEnableRequest {});
            }
        }
        Ok(())
    }

    async fn add_role(&self, role: &str, id: &str) -> Result<(), String> {
        ask!(self, role_add, pb::AuthRoleAddRequest { name: role.into() });
        self.grant(role, id).await
    }

    async fn add_user(&self, user: &str, role: &str) -> Result<(), String> {
        ask!(
            self,
            user_add,
            pb::AuthUserAddRequest { name: user.into(), password: self.next_password(user), ..Default::default() }
        );
        ask!(self, user_grant_role, pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() });
        // Each attempt used another password, and it is unknown which one added the user, so set a new one.
        self.change_password(user).await
    }

    async fn change_password(&self, user: &str) -> Result<(), String> {
        ask!(
            self,
            user_change_password,
            pb::AuthUserChangePasswordRequest {
                name: user.into(),
                password: self.next_password(user),
                ..Default::default()
            }
        );
        Ok(())
    }

    async fn grant(&self, role: &str, id: &str) -> Result<(), String> {
        let kind = self
            .one_of(id, [Type::Readwrite, Type::Readwrite, Type::Read, Type::Write].into_iter())
            .expect("there are types");
        let KeyRange { key, end: range_end } = self.some_keys(id);
        let perm = Some(authpb::Permission { perm_type: kind as i32, key, range_end });
        ask!(self, role_grant_permission, pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: perm.clone() });
        Ok(())
    }

    fn next_password(&self, user: &str) -> String {
        password(
            user,
            *self
                .users
                .passwords
                .lock()
                .expect("one thread")
                .entry(user.to_owned())
                .and_modify(|count| *count += 1)
                .or_default(),
        )
    }

    fn some_keys(&self, id: &str) -> KeyRange {
        let Some(group) = self.one_of(id, self.users.groups.values()) else { return KeyRange::all() };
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
