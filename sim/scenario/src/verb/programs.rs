//! The arguments of the steps that act on a program under test: on its calls, and on its instances.

use serde_json::{Value, json};

use super::{Name, Way};
use crate::field::{Plain, plain_fields, quote, words};
use crate::read::Cx;
use crate::section::{needed, section, unset};
use crate::time::Nanos;
use crate::tree::Node;

words! {
    /// A kind of call that a program makes.
    pub enum CallKind, "kind of call" {
        /// Every kind.
        Any = "any",
        /// A put, a delete, or a transaction that contains one.
        Write = "write",
        /// A put.
        Put = "put",
        /// A range request.
        Get = "get",
        /// A delete.
        Delete = "delete",
        /// A transaction.
        Txn = "txn",
        /// A request to create a watch.
        Watch = "watch",
        /// A lease grant.
        LeaseGrant = "lease_grant",
        /// A lease revocation.
        LeaseRevoke = "lease_revoke",
        /// A keep-alive.
        KeepAlive = "keep_alive",
        /// A `Lock` or `Campaign` call.
        Lock = "lock",
        /// Any call of another kind.
        Other = "other",
    }
}

/// The beginning of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPrefix(pub String);

impl Plain for KeyPrefix {
    const KIND: &'static str = "a key prefix";
    fn plain_schema() -> Value {
        json!({ "type": "string" })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<KeyPrefix> {
        cx.text(node, Self::KIND).map(|text| KeyPrefix(text.to_owned()))
    }
    fn toml_plain(&self) -> Option<String> {
        Some(quote(&self.0))
    }
}
plain_fields!(KeyPrefix);

section! {
    /// The arguments of `lose_response`.
    LoseResponseSpec => LoseResponse, "the step `lose_response`" {
        /// The instance or the program that makes the call. By default, any.
        instance: Option<Name> = unset(),
        /// The kind of call.
        call: CallKind = Some(CallKind::Write),
        /// The call must read or write a key with this prefix. Comparisons count only if it does neither.
        key: Option<KeyPrefix> = unset(),
        /// Number of matching calls that pass first.
        skip: u64 = Some(0),
        /// Number of responses that the call's stream delivers first. A watch's first one confirms its creation.
        responses: Option<u64> = unset(),
        /// If false, the connection breaks before the request reaches the member.
        executed: Option<bool> = unset(),
    }
}
section! {
    /// The arguments of `delay_request`.
    DelayRequestSpec => DelayRequest, "the step `delay_request`" {
        /// The instance or the program that makes the call. By default, any.
        instance: Option<Name> = unset(),
        /// The kind of call.
        call: CallKind = Some(CallKind::Any),
        /// The call must read or write a key with this prefix. Comparisons count only if it does neither.
        key: Option<KeyPrefix> = unset(),
        /// Number of matching calls that pass first.
        skip: u64 = Some(0),
        /// The delay. Later requests on the same connection wait too, as they do with TCP.
        by: Nanos = Some(Nanos::from_secs(2)),
        /// Whether the leases of the instance are revoked while the request is delayed.
        end_lease: bool = Some(false),
    }
}
section! {
    /// The arguments of `end_lease`.
    EndLeaseSpec => EndLease, "the step `end_lease`" {
        /// The instance or the program that was granted the lease. By default, any.
        instance: Option<Name> = unset(),
        /// A key with this prefix must be attached to the lease.
        key: Option<KeyPrefix> = unset(),
    }
}
section! {
    /// The arguments of `end_watch`.
    EndWatchSpec => EndWatch, "the step `end_watch`" {
        /// The instance or the program that has the watch. By default, any.
        instance: Option<Name> = unset(),
        /// The first key of the watch must have this prefix.
        key: Option<KeyPrefix> = unset(),
        /// How long the watch's connection delivers nothing before the watch ends.
        silence: Nanos = Some(Nanos::ZERO),
        /// Whether the history is compacted at the end of the silence.
        compact: bool = Some(false),
    }
}
section! {
    /// The arguments of `cut_instance`.
    CutInstanceSpec => CutInstance, "the step `cut_instance`" {
        /// The instance, or a program of which one instance is chosen at random. By default, any.
        instance: Option<Name> = unset(),
        /// The blocked direction.
        way: Way = Some(Way::Both),
        /// Duration of the fault. By default, it lasts until `quiesce`.
        hold as "for": Option<Nanos> = unset(),
    }
}
section! {
    /// The arguments of `pause_instance`.
    PauseInstanceSpec => PauseInstance, "the step `pause_instance`" {
        /// The instance, or a program of which one instance is chosen at random. By default, any.
        instance: Option<Name> = unset(),
        /// Duration of the pause.
        hold as "for": Nanos = needed(),
    }
}
section! {
    /// The arguments of `restart_instance`.
    RestartInstanceSpec => RestartInstance, "the step `restart_instance`" {
        /// The instance, or a program of which one instance is chosen at random. By default, any.
        instance: Option<Name> = unset(),
        /// Downtime.
        down: Nanos = Some(Nanos::from_millis(100)),
    }
}

impl super::Action {
    /// For a step that needs a program under test, returns its `instance` argument.
    pub fn instance(&self) -> Option<Option<&Name>> {
        match self {
            Self::LoseResponse(LoseResponse { instance, .. })
            | Self::DelayRequest(DelayRequest { instance, .. })
            | Self::EndLease(EndLease { instance, .. })
            | Self::EndWatch(EndWatch { instance, .. })
            | Self::CutInstance(CutInstance { instance, .. })
            | Self::PauseInstance(PauseInstance { instance, .. })
            | Self::RestartInstance(RestartInstance { instance, .. }) => Some(instance.as_ref()),
            _ => None,
        }
    }
}
