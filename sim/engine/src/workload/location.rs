//! The processes in which clients run. A client with a location connects to the members over the network links of one
//! member's machine, unless it is located at their site. A group that is paused or at a site has processes of its own, and
//! all other groups share theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use evenkeel_check::MemberId;
use evenkeel_client::ConnectOptions;
use evenkeel_scenario::{Action, Resolved, Selector};

use super::client::Client;
use super::proxy::{Launcher, Sidecar};
use crate::cluster::connection::{Connection, ROOT};
use crate::cluster::mutant_config;
use crate::cluster::{ActiveCluster, Cluster, Location};
use crate::observe::run_log::RunLog;

/// The key of a client's location among its other choices of members. It is not a valid selector.
const CHOICE: &str = "(location)";

/// The connections that the clients of one process share.
struct Process {
    /// One connection per member, starting with n1.
    connections: Vec<Connection>,
    /// The same for the groups that use the JSON gateway, by the index of the group.
    gateways: BTreeMap<usize, Vec<Connection>>,
    /// The connection options of balanced clients: those of root, and those of users, who have no certificate.
    library: [ConnectOptions; 2],
    /// The proxies of the groups that use one, by the index of the group.
    proxies: Mutex<BTreeMap<usize, Arc<Sidecar>>>,
    launcher: Launcher,
}

/// All client processes.
pub struct Processes {
    /// By the index of the group if that has its own, and by the machine if it is a member's.
    all: BTreeMap<(Option<usize>, Option<u64>), Process>,
    /// The indexes of the groups that a step pauses.
    paused: BTreeSet<usize>,
}

impl Processes {
    /// Creates the processes that the scenario's groups need. They connect on first use. A program under test
    /// may create users of its own.
    pub fn new(resolved: &Resolved, cluster: &ActiveCluster, run_log: &RunLog, has_program: bool) -> Processes {
        let actions = || resolved.steps.iter().map(|step| &step.action);
        // Use client certificates only if the scenario has users, because calls with a certificate are not forwarded to
        // the leader.
        let has_users = has_program || actions().any(|action| matches!(action, Action::Users(_)));
        let numbers = || cluster.machines().iter().map(|machine| machine.number);
        let process = |location: Option<&Location>, first: Option<&Process>| {
            let options = |name: Option<&str>| match location {
                Some(location) => cluster.client_options_at(location, name.filter(|_| has_users)),
                None => cluster.client_options(name.filter(|_| has_users)),
            };
            let connection = |number: u64| {
                let pinned = Connection::pinned(&cluster.client_url(number), options, run_log.time().clone());
                match first {
                    Some(first) => first.connections[number as usize - 1].over(pinned),
                    None => pinned.observed_by(run_log, MemberId(number)),
                }
            };
            let library = [Some(ROOT), None].map(|name| mutant_config::in_clients(&resolved.cluster, options(name)));
            let proxies = Mutex::default();
            let launcher = Launcher::new(resolved, cluster);
            let connections = Vec::from_iter(numbers().map(connection));
            let gateways = resolved.clients.iter().enumerate().filter_map(|(index, group)| {
                let protocol = group.knobs.gateway?;
                let options =
                    |name: Option<&str>| cluster.gateway_options(protocol, location, name.filter(|_| has_users));
                let pinned = |number| Connection::pinned(&cluster.client_url(number), options, run_log.time().clone());
                Some((index, connections.iter().zip(numbers()).map(|(it, number)| it.over(pinned(number))).collect()))
            });
            Process { gateways: gateways.collect(), connections, library, proxies, launcher }
        };
        let mut all = BTreeMap::from([((None, None), process(None, None))]);
        let mut paused = BTreeSet::new();
        for (index, group) in resolved.clients.iter().enumerate() {
            if actions().any(|action| matches!(action, Action::PauseClients(it) if it.client.0 == group.id)) {
                paused.insert(index);
            }
            let site = match (&group.knobs.location, &resolved.cluster.sites) {
                (Some(Selector::Bound(bound)), Some(sites)) => {
                    sites.select(&bound.name, &Vec::from_iter(numbers()), None)
                }
                _ => None,
            };
            let owner = (paused.contains(&index) || site.is_some()).then_some(index);
            for machine in numbers().filter(|_| group.knobs.location.is_some()).map(Some).chain([None]) {
                let location = machine.map(|machine| Location { machine, site: site.clone().unwrap_or_default() });
                let new = process(location.as_ref(), all.get(&(None, None)));
                all.entry((owner, machine)).or_insert(new);
            }
        }
        Processes { all, paused }
    }

    /// Returns the connections that the operator and most clients use, starting with n1.
    pub fn connections(&self) -> &[Connection] {
        &self.all[&(None, None)].connections
    }

    /// Returns the options of root's balanced channels.
    pub fn library(&self) -> ConnectOptions {
        self.all[&(None, None)].library[0].clone()
    }

    /// Returns whether some clients reach the members over the links between them.
    pub fn has_located_clients(&self) -> bool {
        self.all.keys().any(|(_, machine)| machine.is_some())
    }

    /// Returns whether a step pauses the group with this index.
    pub fn is_paused(&self, group: usize) -> bool {
        self.paused.contains(&group)
    }
}

impl Client {
    /// Returns root's connection to `member`.
    pub(super) fn pinned(&self, member: MemberId) -> &Connection {
        &self.process().connections[member.0 as usize - 1]
    }

    /// Like [`Client::pinned`], but uses the JSON gateway if the group does.
    pub(super) fn pinned_for_group(&self, member: MemberId) -> &Connection {
        let process = self.process();
        &process.gateways.get(&self.group_index).unwrap_or(&process.connections)[member.0 as usize - 1]
    }

    /// Returns the options of this client's balanced channel, without a password.
    pub(super) fn library(&self) -> ConnectOptions {
        self.process().library[usize::from(self.group.knobs.user.is_some())].clone()
    }

    /// Returns the proxy of this client's group, if it uses one. The proxy starts with the endpoints `urls`.
    pub(super) fn proxy(&self, urls: &[String]) -> Option<Arc<Sidecar>> {
        let process = self.group.knobs.proxy.then(|| self.process())?;
        let start = || process.launcher.start(urls, process.library[1].clone(), &self.shared);
        Some(process.proxies.lock().expect("one thread").entry(self.group_index).or_insert_with(start).clone())
    }

    fn process(&self) -> &Process {
        let all = &self.shared.processes.all;
        let machine = self.location();
        all.get(&(Some(self.group_index), machine)).unwrap_or_else(|| &all[&(None, machine)])
    }

    /// Returns the client's location, which it chooses on first use and then keeps.
    fn location(&self) -> Option<u64> {
        let selector = self.group.knobs.location.as_ref()?;
        let chosen = self.choices.lock().expect("one thread").get(CHOICE).map(|chosen| chosen[0]);
        chosen.or_else(|| {
            let number = self.one_of(selector).0;
            self.choices.lock().expect("one thread").insert(CHOICE.to_owned(), vec![number]);
            Some(number)
        })
    }
}
