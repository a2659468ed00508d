//! One client for each machine. It keeps writing and reading, whichever cluster the machine belongs to.

use std::time::Duration;

use evenkeel_check::lineage::History;
use evenkeel_client::raw::Channel;
use evenkeel_client::{Client, ConnectOptions, GetOptions};
use futures_util::future::join_all;

use super::site::{ELECTION, Site, client_url, name};

const PAUSE: Duration = Duration::from_millis(400);
const WRITES_PER_READ: u64 = 3;
/// How long a member may still accept writes once it can reach a recovery from its cluster.
pub const SPLIT_MAX: Duration = ELECTION.saturating_mul(5);

/// What a response is checked against.
struct Sent {
    at: Duration,
    /// Identifies the process.
    ready_since: Duration,
    history: usize,
    revision: i64,
}

impl Site<'_> {
    pub fn client(&self, machine: usize) -> Client {
        let options = ConnectOptions::new().with_connector(self.net.streams().connector(None, None));
        Channel::pinned(&client_url(machine), options.with_timeout(ELECTION)).into()
    }

    /// Never ends.
    pub async fn run_clients(&self) {
        join_all((0..=self.spare()).map(|machine| self.run_client(machine))).await;
    }

    async fn run_client(&self, machine: usize) {
        loop {
            for _ in 0..WRITES_PER_READ {
                self.sleep(PAUSE).await;
                self.check_exit(machine);
                self.write(machine).await;
            }
            self.read(machine).await;
        }
    }

    fn sending(&self, machine: usize) -> Option<Sent> {
        let ready_since = self.with(machine, |it| it.ready_since())?;
        let history = self.lineage(machine).history;
        Some(Sent { at: self.now(), ready_since, history, revision: self.state().histories.0[history].revision })
    }

    /// Checks a response, unless a later process may have sent it.
    fn check(&self, machine: usize, sent: &Sent, check: impl FnOnce(&mut History) -> Result<(), String>) {
        if self.with(machine, |it| it.ready_since()).is_none_or(|since| since == sent.ready_since) {
            let checked = check(&mut self.state().histories.0[sent.history]);
            self.report(machine, checked);
        }
    }

    /// Writes a new key, and returns whether that has succeeded.
    pub async fn write(&self, machine: usize) -> bool {
        let Some(sent) = self.sending(machine) else { return false };
        self.state().keys += 1;
        let key = format!("k{}", self.state().keys);
        let Ok(response) = self.client(machine).put(key.clone(), "v", None).await else { return false };
        let revision = response.header().map_or(0, |header| header.revision());
        self.check(machine, &sent, |it| {
            it.written(revision, key.as_bytes()).and(it.returned(revision, sent.revision + 1))
        });
        self.report(machine, self.check_split(machine, &sent));
        true
    }

    /// Reads all keys, and returns whether that has succeeded.
    pub async fn read(&self, machine: usize) -> bool {
        let Some(sent) = self.sending(machine) else { return false };
        let Ok(response) = self.client(machine).get("", Some(GetOptions::new().with_all_keys())).await else {
            return false;
        };
        let revision = response.header().map_or(0, |header| header.revision());
        let keys = response.kvs().iter().map(|kv| (kv.mod_revision(), kv.key().to_vec())).collect();
        self.check(machine, &sent, |it| it.read(revision, &keys).and(it.returned(revision, sent.revision)));
        true
    }

    fn check_split(&self, machine: usize, sent: &Sent) -> Result<(), String> {
        let state = self.state();
        let is_reachable =
            |at: usize| state.machines[at].reachable_since().is_some_and(|since| since + SPLIT_MAX < sent.at);
        let own = &state.machines[machine];
        let is_recovery = |peer: &usize| {
            let new = state.machines[*peer].directory.lineage.history;
            own.directory.lineage.overrules_below <= state.histories.incarnation(new)
                && state.histories.is_recovery(new, sent.history)
        };
        match own.listed(true).into_iter().filter(is_recovery).find(|peer| is_reachable(*peer) && is_reachable(machine))
        {
            Some(peer) => Err(format!(
                "still accepts writes {SPLIT_MAX:?} after it could reach the recovered cluster of {}",
                name(peer)
            )),
            None => Ok(()),
        }
    }
}
