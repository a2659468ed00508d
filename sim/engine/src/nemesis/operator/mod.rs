//! The `operate` step: an operator who performs any action at any time, among faults, on machines of its own.
//!
//! Such actions create several clusters on the same machines, whereas the scenario's own cluster has one history at a time.
//! No action has an expected outcome. Instead, [`histories`] tracks which history each directory belongs to, without using
//! the server's own record of it, and the same rules apply to every sequence of actions:
//!
//! - Each history is linearizable, and begins with the data of its source. Its members agree on every state.
//! - A directory with data never stores an entry of another history, or votes for one of its members.
//! - A history stops serving soon after it can reach a recovery from it, and for no other reason ([`clients`]).
//! - A start is refused if a reachable member can tell that it would split the cluster ([`site`]).
//! - In the end, each directory has all that it has applied, and each history with a quorum serves ([`final_checks`]).
//!
//! The clients use only puts and ranges. A rollback to old copies happens only in a healthy cluster, and affects all
//! members except one.

mod actions;
mod clients;
mod final_checks;
mod network;
mod observer;
mod site;

use std::collections::VecDeque;
use std::sync::Mutex;

use evenkeel_scenario::verb::Operate;
use madsim::runtime::NodeHandle;

use super::steps::Nemesis;
use site::Site;

/// What the `operate` steps of a run share.
#[derive(Default)]
pub(super) struct Operations {
    /// The steps that have started and wait for their turn, with their IDs.
    queue: Mutex<VecDeque<(String, Operate)>>,
    /// The machines, which are created on first use.
    nodes: Mutex<Vec<NodeHandle>>,
}

impl Nemesis {
    pub(super) async fn operate(&self, step: &Operate, id: &str) {
        let next = || self.operations.queue.lock().expect("one thread").pop_front();
        self.operations.queue.lock().expect("one thread").push_back((id.to_owned(), step.clone()));
        // The step that gets the lock first also performs those that queue up behind it.
        let _turn = self.cluster.side_machines.lock().await;
        if let Some(first) = next() {
            let site = Site::new(self, if first.1.five { 5 } else { 3 });
            let operator = async {
                site.start_all(&site.machines()).await;
                site.sleep(3 * site::ELECTION).await;
                let mut pending = Some(first);
                while let Some((id, step)) = pending {
                    site.state().step = id;
                    Box::pin(site.perform(&step)).await;
                    site.sleep(step.wait.to_std()).await;
                    pending = next();
                }
                Box::pin(site.check_end()).await;
            };
            tokio::select! {
                biased;
                () = operator => {}
                () = site.run_clients() => {}
            }
            (0..=site.spare()).for_each(|machine| site.kill(machine));
        }
        self.ended(id, None);
    }
}
