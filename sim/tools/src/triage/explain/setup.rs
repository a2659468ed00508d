//! What an explanation needs to know about the scenario: its client groups, its mutants and its own expectations.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_scenario::{MutantSelection, Resolved, Selector};
use evenkeel_sim_base::catalog::mutants::{self, Origin};
use evenkeel_sim_base::catalog::users::has_random_permissions;
use evenkeel_sim_base::record::CLIENT_ID_STRIDE;
use evenkeel_sim_base::record::trace_reader::Line;

use crate::triage::settings;

/// More settings than this are only counted.
const SETTINGS_MAX: usize = 12;

/// The names and settings of a run that its trace does not contain.
#[derive(Debug, Default)]
pub struct Setup {
    /// The ID of each client group, and the members that it uses.
    pub(super) groups: Vec<(String, Selector)>,
    /// The `start` of the client groups that have one, by their ID.
    pub(super) starts_ns: BTreeMap<String, u64>,
    /// The `location` of the client groups that have one, by their ID.
    pub(super) locations: BTreeMap<String, Selector>,
    /// A sentence about the user of each client group that has one, by the group's ID.
    pub(super) users: BTreeMap<String, String>,
    /// The index of each client's group, by client number.
    clients: BTreeMap<u64, usize>,
    /// The program and the name of each instance of a program under test, by client number.
    pub(super) instances: BTreeMap<u64, (String, String)>,
    mutants: Vec<MutantSelection>,
    switches: Vec<MutantSelection>,
    /// The settings that differ from the defaults.
    settings: Vec<String>,
    /// The IDs of the scenario's own expectations.
    pub(super) expectations: BTreeSet<String>,
    /// The IDs of the steps whose effect lasts until all faults end.
    pub(super) lasting_steps: BTreeSet<String>,
    /// The IDs of the steps that act on a program under test.
    pub(super) program_steps: BTreeSet<String>,
    /// The keys of `[cluster]` that limit a bandwidth, with their bytes per second.
    pub(super) bandwidths: Vec<(&'static str, u64)>,
    /// The IDs of the steps that must not be called a cause, because no run without them has passed.
    pub(super) cleared_steps: BTreeSet<String>,
    /// Whether the run is repeated without each suspect, so that only steps and mutants can be suspects.
    pub(super) tests_causes: bool,
    /// Whether the run also fails without the mutants.
    pub(super) mutants_are_cleared: bool,
    /// The number of initial members, or 0 if it is unknown.
    pub(super) members: u64,
    /// The size of the largest value of the random workloads.
    pub(super) value_bytes_max: u64,
}

impl Setup {
    /// Collects the setup of the run of `resolved` that produced `trace`.
    pub fn of(resolved: &Resolved, trace: &[Line]) -> Setup {
        // Clients are numbered in the order of their groups. A request also names its group, but a watch does not.
        let sizes = resolved.clients.iter().map(|group| match group.knobs.ops.0.len() {
            0 => group.knobs.count as usize,
            operations => operations,
        });
        let groups = sizes.enumerate().flat_map(|(group, size)| std::iter::repeat_n(group, size));
        let mut clients: BTreeMap<u64, usize> = (1..).zip(groups).collect();
        for call in trace.iter().filter(|line| line.kind() == "call" && line.number("client") != 0) {
            clients.insert(call.number("client") % CLIENT_ID_STRIDE, call.number("group") as usize);
        }
        let has_program = trace.iter().any(|line| line.kind() == evenkeel_sim_base::record::INSTANCE);
        clients.retain(|_, group| *group < resolved.clients.len() && !has_program);
        let lasting = resolved.steps.iter().filter(|step| step.action.lasts_until_quiesce());
        let net = &resolved.cluster.net;
        let disk = &resolved.cluster.disk;
        let bandwidths = [
            ("net.bandwidth", net.bandwidth),
            ("net.client_bandwidth", net.client_bandwidth),
            ("disk.bandwidth", disk.bandwidth),
        ];
        Setup {
            bandwidths: bandwidths.into_iter().filter_map(|(key, bytes)| Some((key, bytes?.0))).collect(),
            cleared_steps: BTreeSet::new(),
            tests_causes: false,
            mutants_are_cleared: false,
            members: resolved.cluster.nodes,
            value_bytes_max: resolved.clients.iter().map(|group| group.knobs.value_size.high.0).max().unwrap_or(0),
            groups: resolved.clients.iter().map(|group| (group.id.clone(), group.knobs.on.clone())).collect(),
            starts_ns: (resolved.clients.iter())
                .filter_map(|group| Some((group.id.clone(), group.knobs.start?.0 as u64)))
                .collect(),
            locations: (resolved.clients.iter())
                .filter_map(|group| Some((group.id.clone(), group.knobs.location.clone()?)))
                .collect(),
            users: (resolved.clients.iter())
                .filter_map(|group| Some((group.id.clone(), describe_user(resolved, &group.knobs.user.as_ref()?.0))))
                .collect(),
            clients,
            instances: (trace.iter().filter(|line| line.kind() == evenkeel_sim_base::record::INSTANCE))
                .map(|line| (line.number("client"), (line.text("program").to_owned(), line.text("name").to_owned())))
                .collect(),
            mutants: resolved.cluster.mutants.0.clone(),
            switches: resolved.cluster.switches.0.clone(),
            settings: settings::changed(resolved),
            expectations: resolved.expects.iter().map(|expect| expect.id.clone()).collect(),
            program_steps: resolved
                .steps
                .iter()
                .filter(|it| it.action.instance().is_some())
                .map(|it| it.id.clone())
                .collect(),
            lasting_steps: lasting.map(|step| step.id.clone()).collect(),
        }
    }

    /// Returns the ID of the group of the client that a trace line names.
    pub(super) fn group_of(&self, line: &Line) -> Option<&str> {
        let group = self.clients.get(&(line.number("client") % CLIENT_ID_STRIDE))?;
        Some(&self.groups[*group].0)
    }

    /// Returns the group and the name of each client, by client number. The name is the ID of the group, followed by a
    /// number if the group has several clients.
    pub fn client_names(&self) -> BTreeMap<u64, (&str, String)> {
        let instances =
            self.instances.iter().map(|(client, (program, name))| (*client, (program.as_str(), name.clone())));
        let mut names: BTreeMap<_, _> = instances.collect();
        for (index, (id, _)) in self.groups.iter().enumerate() {
            let own: Vec<u64> = self.clients.iter().filter(|(_, group)| **group == index).map(|it| *it.0).collect();
            for (place, client) in (1..).zip(&own) {
                let name = if own.len() == 1 { id.clone() } else { format!("{id} {place}") };
                names.insert(*client, (id.as_str(), name));
            }
        }
        names
    }

    /// Returns one sentence for each mutant and for each mechanism that is switched off.
    pub(super) fn deviations(&self) -> Vec<String> {
        let on = |it: &MutantSelection| if it.on == Selector::All { String::new() } else { format!(" on {}", it.on) };
        let mutants = self.mutants.iter().map(|it| {
            let about = mutants::find(&it.name).map_or_else(String::new, |info| format!(": {}", info.about));
            format!("The mutant `{}` is enabled{}{about}.", it.name, on(it))
        });
        let switches = self.switches.iter().map(|it| format!("The switch `{}` is set{}.", it.name, on(it)));
        mutants.chain(switches).collect()
    }

    /// Returns a sentence about the settings that differ from the defaults, if there are any.
    pub(super) fn settings(&self) -> Option<String> {
        match self.settings.len() {
            0 => None,
            1..=SETTINGS_MAX => Some(format!("These settings differ from the defaults: {}.", self.settings.join(", "))),
            count => Some(format!(
                "{count} settings differ from the defaults; shrinking keeps those that the failure needs."
            )),
        }
    }

    /// Returns the mutants that can cause a failure, each as a noun phrase.
    pub(super) fn harmful_mutants(&self, counters: &BTreeMap<String, u64>) -> impl Iterator<Item = String> {
        // A mutant that was never reached has no counter.
        let changed_nothing = |it: &MutantSelection| {
            let name = mutants::find(&it.name).map_or(it.name.as_str(), |info| info.name);
            counters.get(&mutants::diverged_counter(name)).is_none_or(|count| *count == 0)
        };
        let is_benign = |it: &MutantSelection| mutants::find(&it.name).is_some_and(|it| it.origin == Origin::Benign);
        self.mutants
            .iter()
            .filter(move |it| {
                !self.mutants_are_cleared && !is_benign(it) && (self.tests_causes || !changed_nothing(it))
            })
            .map(|it| format!("the mutant `{}`", it.name))
    }
}

/// Says which permissions a user has before any `permit` step.
fn describe_user(resolved: &Resolved, user: &str) -> String {
    let groups = resolved.clients.iter().filter(|group| group.knobs.user.as_ref().is_some_and(|name| name.0 == user));
    let lists = Vec::from_iter(groups.filter_map(|group| group.knobs.permissions.as_ref()));
    let stated = Vec::from_iter(lists.iter().flat_map(|list| &list.0).map(|permission| format!("`{permission}`")));
    let permissions = if lists.is_empty() && has_random_permissions(resolved) {
        "random permissions".to_owned()
    } else if lists.is_empty() {
        "access to all keys".to_owned()
    } else if stated.is_empty() {
        "no permissions".to_owned()
    } else {
        format!("the permissions {}", stated.join(", "))
    };
    format!("Their user `{user}` starts with {permissions}.")
}
