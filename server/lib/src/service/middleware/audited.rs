//! Decides which calls the [audit log](crate::member::audit) records when they end, and what it says about them.

use std::any::Any;

use evenkeel_auth::{Keys, Operation};
use evenkeel_proto::etcdserverpb as pb;
use smallvec::SmallVec;

use super::tracked::{Outcome, Tracked};
use crate::member::audit::{AuditLog, Record, Requester};

/// Calls that need the root role, but that programs repeat constantly in order to read.
const POLLED_CALLS: [&str; 2] = ["Top", "Backup"];
/// Changes whose permissions name no keys.
const KEYLESS_CHANGES: [&str; 3] = ["LeaseGrant", "LeaseRevoke", "Compact"];
/// Calls that say nothing about the data, and are recorded only if they are denied.
const ROUTINE_CALLS: [&str; 2] = ["Health", "LeaseKeepAlive"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Its success is recorded when its entry is applied.
    Change,
    Administration,
    Login,
    Read,
    Routine,
}

/// A value in a record that says what a call concerns.
enum Detail {
    Text(String),
    Id(i64),
}

/// The access, the key and the range's end. A usual put needs no allocation for them.
type KeyAccess = (&'static str, SmallVec<u8, 96>, Box<[u8]>);

/// What a call concerns. It is taken from the request, which no longer exists when the call ends.
pub(super) struct Subject {
    kind: Kind,
    keys: SmallVec<KeyAccess, 1>,
    details: Vec<(&'static str, Detail)>,
}

impl Subject {
    /// `is_stream` tells a snapshot from the polls of the backup agent.
    pub(super) fn of(call: &str, is_stream: bool, request: &impl Tracked) -> Subject {
        let operation = request.needs();
        let mut subject = Subject { kind: Kind::Read, keys: SmallVec::new(), details: Vec::new() };
        subject.add_keys(&operation);
        if subject.keys.is_empty() {
            subject.details = details(request);
        }
        subject.kind = match operation {
            _ if subject.keys.iter().any(|(access, ..)| *access == "write") => Kind::Change,
            _ if KEYLESS_CHANGES.contains(&call) => Kind::Change,
            _ if ROUTINE_CALLS.contains(&call) => Kind::Routine,
            _ if call == "Authenticate" => Kind::Login,
            Operation::Admin if is_stream || !POLLED_CALLS.contains(&call) => Kind::Administration,
            _ => Kind::Read,
        };
        subject
    }

    fn add_keys(&mut self, operation: &Operation<'_>) {
        let mut add = |access, Keys { key, range_end }| self.keys.push((access, key.into(), range_end.into()));
        match operation {
            Operation::Read(keys) => add("read", *keys),
            Operation::Write(keys) => add("write", *keys),
            Operation::All(all) => all.iter().for_each(|operation| self.add_keys(operation)),
            _ => {}
        }
    }

    /// Records the call if the settings ask for that. `is_forwarded` says that another member has applied its entry first.
    pub(super) fn record(
        &self,
        log: &AuditLog,
        (requester, call): (&Requester, &str),
        (outcome, is_forwarded): (Outcome<'_>, bool),
        revision: impl FnOnce() -> i64,
    ) {
        let is_chosen = || log.has_all_keys() || self.keys.iter().any(|(_, key, end)| log.covers(key, end));
        let is_recorded = match (self.kind, outcome) {
            // A flood would push all other records out.
            (_, Outcome::Limited) => false,
            (_, Outcome::Denied(..)) | (Kind::Administration, _) => true,
            (Kind::Change, Outcome::Ok) => is_forwarded && is_chosen(),
            (Kind::Change, Outcome::Failed(..)) => is_chosen(),
            (Kind::Login, Outcome::Ok) => log.has_reads(),
            (Kind::Login, Outcome::Failed(..)) => true,
            (Kind::Read, _) => log.has_reads() && is_chosen(),
            (Kind::Routine, _) => false,
        };
        if is_recorded {
            log.write(requester, call, |record| {
                self.fill(record, outcome);
                record.number("revision", revision());
                true
            });
        }
    }

    fn fill(&self, record: &mut Record, outcome: Outcome<'_>) {
        self.keys.iter().for_each(|(access, key, range_end)| _ = record.key(access, key, range_end));
        for (name, detail) in &self.details {
            match detail {
                Detail::Text(text) => record.text(name, text),
                Detail::Id(id) => record.id(name, *id),
            };
        }
        record.text("result", outcome.code_name());
        if let Outcome::Denied(_, error) | Outcome::Failed(_, error) = outcome {
            record.text("error", error);
        }
    }
}

/// Returns the names and IDs in a request. Only the fields in this list can reach the log, so no password does.
fn details(request: &dyn Any) -> Vec<(&'static str, Detail)> {
    let text = |text: &str| Detail::Text(text.to_owned());
    let member = |id: u64| Detail::Id(id.cast_signed());
    let bytes = |bytes: &[u8]| Detail::Text(String::from_utf8_lossy(bytes).into_owned());
    macro_rules! list {
        ($it:ident: $($request:ident { $($name:literal: $value:expr),+ })*) => {$(
            if let Some($it) = request.downcast_ref::<pb::$request>() {
                return vec![$(($name, $value)),+];
            }
        )*};
    }
    if let Some(pb::AuthRoleGrantPermissionRequest { name, perm: Some(it) }) = request.downcast_ref() {
        let access = text(it.perm_type().as_str_name());
        return vec![
            ("role", text(name)),
            ("access", access),
            ("key", bytes(&it.key)),
            ("rangeEnd", bytes(&it.range_end)),
        ];
    }
    list! { it:
        AuthenticateRequest { "targetUser": text(&it.name) }
        AuthUserAddRequest { "targetUser": text(&it.name) }
        AuthUserGetRequest { "targetUser": text(&it.name) }
        AuthUserDeleteRequest { "targetUser": text(&it.name) }
        AuthUserChangePasswordRequest { "targetUser": text(&it.name) }
        AuthUserGrantRoleRequest { "targetUser": text(&it.user), "role": text(&it.role) }
        AuthUserRevokeRoleRequest { "targetUser": text(&it.name), "role": text(&it.role) }
        AuthRoleAddRequest { "role": text(&it.name) }
        AuthRoleGetRequest { "role": text(&it.role) }
        AuthRoleDeleteRequest { "role": text(&it.role) }
        AuthRoleRevokePermissionRequest { "role": text(&it.role), "key": bytes(&it.key), "rangeEnd": bytes(&it.range_end) }
        MemberAddRequest { "peerURLs": text(&it.peer_urls.join(",")) }
        MemberRemoveRequest { "targetMember": member(it.id) }
        MemberPromoteRequest { "targetMember": member(it.id) }
        MemberUpdateRequest { "targetMember": member(it.id), "peerURLs": text(&it.peer_urls.join(",")) }
        MoveLeaderRequest { "targetMember": member(it.target_id) }
        AlarmRequest { "action": text(it.action().as_str_name()), "alarm": text(it.alarm().as_str_name()) }
        DowngradeRequest { "action": text(it.action().as_str_name()), "version": text(&it.version) }
        LeaseRevokeRequest { "lease": Detail::Id(it.id) }
        LeaseKeepAliveRequest { "lease": Detail::Id(it.id) }
        LeaseTimeToLiveRequest { "lease": Detail::Id(it.id) }
    }
    Vec::new()
}
