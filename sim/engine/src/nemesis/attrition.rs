//! The `attrition` step, which restarts randomly chosen members repeatedly.

use std::sync::Arc;

use evenkeel_scenario::verb::{Attrition, Boot, Restart};
use evenkeel_scenario::{Nanos, Selector, Spread};

use super::steps::Nemesis;

/// How long each member stays down.
const DOWN: Spread<Nanos> = Spread { low: Nanos::from_millis(10), high: Nanos::from_secs(1) };

impl Nemesis {
    pub(super) fn gap(&self, id: &str, gap: &Spread<Nanos>) -> std::time::Duration {
        self.draws.with(|d| gap.draw(d, &format!("step/{id}/gap"))).to_std()
    }

    /// Restarts members until the step's duration has passed.
    pub(super) async fn attrition(self: &Arc<Self>, step: &Attrition, id: &str) {
        let until = self.run_log.now() + step.hold.to_std();
        loop {
            self.run_log.time().sleep(self.gap(id, &step.gap)).await;
            if until <= self.run_log.now() || self.is_quiesced() {
                return;
            }
            let Some(number) = self.members(&step.node, id, &[]).first().copied() else { continue };
            let node = Selector::Node(number);
            let stagger = Spread::fixed(Nanos::ZERO);
            let restart = Restart { node, kind: step.kind, down: DOWN, stagger, boot: Boot::Same, build: None };
            self.restart(&restart, id).await;
        }
    }
}
