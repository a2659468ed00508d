//! Parses `--feature-gates`, with etcd's gates and stages. A gate that is set by name overrides `AllAlpha` and
//! `AllBeta`, regardless of the order.

use std::collections::BTreeMap;

use super::values::Values;
use super::{ConfigError, go};

const ALPHA: &str = "ALPHA";
const BETA: &str = "BETA";

/// For each gate: its name, its stage, its default, and the reason if it has no effect in Evenkeel.
pub(super) const GATES: &[(&str, &str, bool, Option<&str>)] = &[
    ("AllAlpha", ALPHA, false, None),
    ("AllBeta", BETA, false, None),
    ("CompactHashCheck", ALPHA, true, None),
    ("FastLeaseKeepAlive", BETA, true, Some("lease keep-alives never go through the Raft log")),
    ("InitialCorruptCheck", ALPHA, true, None),
    ("LeaseCheckpoint", ALPHA, true, None),
    ("LeaseCheckpointPersist", ALPHA, false, Some("the cluster version determines what is persisted for leases")),
    ("PriorityRequest", ALPHA, false, Some("--max-apply-backlog determines when requests are rejected")),
    ("SetMemberLocalAddr", ALPHA, false, Some("the routing table determines the source address of peer connections")),
    ("StopGRPCServiceOnDefrag", ALPHA, false, Some("there is nothing to defragment")),
    ("TxnModeWriteWithSharedBuffer", BETA, true, Some("transactions do not copy a buffer")),
];

/// Every gate: name, stage, and whether it is on.
pub(super) struct Gates(pub(super) Vec<(&'static str, &'static str, bool)>);

impl Gates {
    pub(super) fn read(values: &Values, warnings: &mut Vec<String>) -> Result<Gates, ConfigError> {
        let mut said = BTreeMap::new();
        for gate in values.list("feature-gates") {
            let wrong = |why| ConfigError::usage(format!("invalid value {gate:?} for flag -feature-gates: {why}"));
            let (name, value) = gate.split_once('=').unwrap_or((&gate, ""));
            let Some((name, ..)) = GATES.iter().find(|(known, ..)| *known == name.trim()) else {
                let known: Vec<_> = GATES.iter().map(|(name, ..)| *name).collect();
                return Err(wrong(format!(
                    "unrecognized feature gate: {name}; the known gates are {}",
                    known.join(", ")
                )));
            };
            let no_truth = || wrong(format!("invalid value of {name}: write {name}=true or {name}=false"));
            said.insert(*name, go::boolean(value.trim()).ok_or_else(no_truth)?);
        }
        let mut gates = Vec::new();
        for &(name, stage, usual, idle) in GATES {
            if let Some(why) = idle.filter(|_| said.contains_key(name)) {
                warnings.push(format!("the feature gate {name} has no effect: {why}"));
            }
            let all = if stage == ALPHA { "AllAlpha" } else { "AllBeta" };
            gates.push((name, stage, *said.get(name).or(said.get(all)).unwrap_or(&usual)));
        }
        Ok(Gates(gates))
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.0.iter().find(|(gate, ..)| *gate == name).expect("in the table").2
    }
}
