//! Waits for the trigger of a step, and records the member that has caused it.

use evenkeel_scenario::WhenTrigger;
use evenkeel_scenario::expr::ExprNode;
use evenkeel_scenario::step::{Step, Trigger};
use tokio::sync::oneshot;

use super::{AFTER, Nemesis, POLL_INTERVAL};
use crate::observe::failpoints::{self, Arrived};

impl Nemesis {
    fn subject(&self, id: &str, node: Option<u64>) {
        if let Some(node) = node {
            self.subjects.lock().expect("one thread").insert(id.to_owned(), node);
        }
    }

    /// Waits for a member to reach the step's failpoint. Unless the trigger has a delay, the member stays paused until
    /// the step has begun.
    pub(super) async fn wait_for_arrival(&self, arrival: oneshot::Receiver<Arrived>, step: &Step) {
        let Ok(arrived) = arrival.await else { return std::future::pending().await };
        self.subject(&step.id, Some(arrived.node));
        let Trigger::When { delay, .. } = &step.trigger else { return };
        let time = self.run_log.time().clone();
        if delay.0 > 0 {
            drop(arrived);
            return time.sleep(delay.to_std()).await;
        }
        tokio::spawn(async move {
            time.sleep(failpoints::HOLD).await;
            drop(arrived);
        });
    }

    pub(super) async fn wait_for(&self, trigger: &Trigger, id: &str) {
        let time = self.run_log.time();
        match trigger {
            Trigger::At(at) => time.alarm(self.origin() + at.to_std()).await,
            Trigger::After(filter, delay) => {
                loop {
                    let found = self.run_log.lock().happenings.meant_by(&filter.name).find_map(|event| {
                        let meant = event.until.is_some()
                            && filter.matches(event, |selector| self.members(selector, AFTER, &[]));
                        meant.then_some(event.node)
                    });
                    if let Some(node) = found {
                        self.subject(id, node);
                        break;
                    }
                    time.sleep(POLL_INTERVAL).await;
                }
                time.sleep(delay.to_std()).await;
            }
            Trigger::When { condition: wanted, nth, delay } => {
                let mut watch = WhenTrigger::new(wanted, *nth);
                while !matches!(watch.observe(&self.view), Ok(true)) {
                    time.sleep(POLL_INTERVAL).await;
                }
                if let ExprNode::Event(filter) = &wanted.node {
                    self.subject(id, self.view.last_at(filter));
                }
                time.sleep(delay.to_std()).await;
            }
        }
    }
}
