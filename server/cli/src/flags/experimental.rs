//! The `--experimental-…` flags of etcd 3.5 and 3.6. etcd 3.7 rejects them, but existing manifests still use them, so
//! each is translated to its current flag or feature gate. If both spellings are set, the current one wins.

use super::table::Kind::{self, Bool, Duration, Int, Text, Uint};
use super::table::{Effect, Flag, flag};
use super::values::Values;

/// An old flag and the feature gate that replaced it. Without a gate, the current flag is the old name without
/// `experimental-`.
type Old = (Flag, Option<&'static str>);

const fn renamed(name: &'static str, kind: Kind) -> Old {
    (flag(name, kind, "", Effect::Used, ""), None)
}

const fn gate(name: &'static str, gate: &'static str) -> Old {
    (renamed(name, Bool).0, Some(gate))
}

const OLD: &[Old] = &[
    renamed("experimental-bootstrap-defrag-threshold-megabytes", Uint),
    renamed("experimental-compact-hash-check-time", Duration),
    renamed("experimental-compaction-batch-limit", Int),
    renamed("experimental-compaction-sleep-interval", Duration),
    renamed("experimental-corrupt-check-time", Duration),
    renamed("experimental-distributed-tracing-address", Text),
    renamed("experimental-distributed-tracing-instance-id", Text),
    renamed("experimental-distributed-tracing-sampling-rate", Int),
    renamed("experimental-distributed-tracing-service-name", Text),
    renamed("experimental-downgrade-check-time", Duration),
    renamed("experimental-enable-distributed-tracing", Bool),
    renamed("experimental-max-learners", Int),
    renamed("experimental-memory-mlock", Bool),
    renamed("experimental-peer-skip-client-san-verification", Bool),
    renamed("experimental-snapshot-catchup-entries", Uint),
    renamed("experimental-warning-apply-duration", Duration),
    renamed("experimental-warning-unary-request-duration", Duration),
    renamed("experimental-watch-progress-notify-interval", Duration),
    gate("experimental-compact-hash-check-enabled", "CompactHashCheck"),
    gate("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    gate("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    gate("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    gate("experimental-set-member-localaddr", "SetMemberLocalAddr"),
    gate("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    gate("experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
];

pub(super) fn flags() -> impl Iterator<Item = &'static Flag> {
    OLD.iter().map(|(flag, _)| flag)
}

/// Sets the current flag or feature gate for each old flag that is set, and records a warning.
pub(super) fn translate(values: &mut Values) {
    for (old, gate) in OLD {
        let (Some(value), Some(source)) = (values.set(old.name), values.source(old.name)) else { continue };
        let name = if gate.is_some() { "feature-gates" } else { old.name.trim_start_matches("experimental-") };
        let (today, value) = match gate {
            Some(gate) => (format!("{gate}={value}"), format!("{gate}={value},{}", values.text(name))),
            None => (value.to_owned(), values.set(name).unwrap_or(value).to_owned()),
        };
        values.warnings.push(format!("{} is deprecated; write --{name}={today}", source.spell(old)));
        values.put(Flag::find(name).expect("in the table"), value, source);
    }
}
