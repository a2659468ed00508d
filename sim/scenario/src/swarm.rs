//! The `[swarm]` section: the families of random faults that may be injected in addition to the scenario's steps.
//! Without this section, only the steps run.

use crate::field::{Plain, Share, Word, plain_fields, quote, words};
use crate::read::Cx;
use crate::section::section;
use crate::tree::Node;
use serde_json::{Value, json};

words! {
    /// A group of related faults.
    pub enum FaultFamily, "fault family" {
        /// Partitions, delays and message loss.
        Network = "network",
        /// Process kills and graceful restarts.
        Crash = "crash",
        /// Power losses.
        Power = "power",
        /// Process pauses and stalls.
        Pause = "pause",
        /// Slow and failing disks.
        Disk = "disk",
        /// Clock jumps and clock drift.
        Clock = "clock",
        /// Leadership transfers.
        Leadership = "leadership",
        /// Compactions and defragmentations.
        Maintenance = "maintenance",
    }
}

/// Fault families, in a fixed order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Families(pub Vec<FaultFamily>);

impl Plain for Families {
    const KIND: &'static str = "a list of fault families";
    fn plain_schema() -> Value {
        let family = json!({ "enum": FaultFamily::ALL.iter().map(|(name, _)| name).collect::<Vec<_>>() });
        json!({ "anyOf": [family, { "type": "array", "items": family }] })
    }
    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Families> {
        let mut families = Vec::new();
        for (text, node) in cx.texts(node, Self::KIND)? {
            match FaultFamily::find(text) {
                Ok(family) => families.push(family),
                Err(message) => cx.problem(node.span.clone(), message),
            }
        }
        families.sort_unstable();
        families.dedup();
        Some(Families(families))
    }
    fn toml_plain(&self) -> Option<String> {
        Some(format!("[{}]", self.0.iter().map(|family| quote(family.name())).collect::<Vec<_>>().join(", ")))
    }
}

plain_fields!(Families);

section! {
    /// The settings for random fault injection.
    SwarmSpec => Swarm, "[swarm]" {
        /// The fault families to inject. Each family is enabled or disabled at random for each seed.
        faults: Families = Some(Families(FaultFamily::ALL.iter().map(|(_, family)| *family).collect())),
        /// Fault intensity: 0 injects almost no faults, and 1 injects twice as many as a generated scenario has.
        strength: Share = Some(Share(0.5)),
        /// Whether cluster settings that the file leaves at their defaults are also randomized, using small values.
        knobs: bool = Some(false),
        /// Fraction of seeds that run a light workload, at one fifth of each client group's `rate`.
        calm: Share = Some(Share(0.33)),
    }
}
