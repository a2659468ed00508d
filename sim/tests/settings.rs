//! Tests that the default search varies every setting, or that there is a stated reason why it does not.
#![cfg(madsim)]

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use evenkeel_client::ConnectOptions;
use evenkeel_scenario::{Decisions, MutantList};
use evenkeel_sim::catalog::limits;
use evenkeel_sim::cluster::settings::{self, Below};
use evenkeel_sim::cluster::simulated::members::config::base_config;
use evenkeel_sim::generate::{Profile, generate};

const SEEDS: u64 = 600;

/// Settings with one value in all generated runs, each group with its reason.
type Fixed = &'static [(&'static str, &'static str)];

const MEMBER: Fixed = &[
    (
        "name data_dir listen_client_urls listen_client_http_urls listen_peer_urls advertise_client_urls \
         initial_advertise_peer_urls initial_cluster_token",
        "They are names and addresses, which differ only between members",
    ),
    (
        "release initial_cluster initial_cluster_state replace checks.rejoin",
        "The steps that upgrade, add and replace members set them for each start",
    ),
    (
        "force_new_cluster force_new_cluster_unchecked campaign_at_start",
        "The steps `recover`, `operate` and `move` set them for one start",
    ),
    (
        "client_tls peer_tls cors host_whitelist listen_metrics_urls socket_reuse_port tracing \
         capacity.client_connections enable_grpc_gateway",
        "They configure real sockets, TLS and HTTP ports, which the tests with real processes cover",
    ),
    ("auth.bcrypt_cost auth.by_certificate", "Password hashing and certificates are simulated"),
    ("audit client_limits", "Every simulated member gets both. The step `limit_clients` sets the rules"),
    ("check_quorum", "No flag turns it off"),
    ("max_request_bytes max_txn_ops", "The workload's requests are valid, or invalid, by these defaults"),
    (
        "max_concurrent_streams",
        "A pinned client has one connection, so a low limit would stall it behind its own watches",
    ),
    (
        "strict_reconfig_check max_learners auto_promote_learners",
        "The simulated operator predicts each membership change from these defaults",
    ),
    ("metrics_key_prefixes feature_gates", "They only name series of the metrics"),
];

const PROXY: Fixed = &[
    ("name advertise_client_url resolver", "They only change how the proxy lists itself"),
    ("namespace", "The checkers would need the keys that the members see. A drill covers it"),
    ("auto_sync_interval", "It would replace the endpoints that the scenario gives to the clients"),
    ("request_bytes_max", "The workload's requests are valid by the members' default"),
    ("mutants", "`sim mutants` varies them"),
];

const CLIENT: Fixed = &[
    ("user has_token has_connector seed", "The scenario's users and the simulated network set them"),
    ("timeout require_leader", "The workload sets them for each call"),
];

const AGENT: Fixed = &[
    ("endpoints options", "The step sets them from the cluster"),
    ("retention", "It is an argument of the step, which the generator draws"),
    ("expiring", "It names timelines of unrelated clusters, which `scripts/backup-test` covers"),
];

/// Returns the value of each field. The fields of a nested struct have names such as `limits.inbox`.
fn fields(settings: &impl Debug) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::<String, String>::new();
    let mut outer = String::new();
    let mut current = String::new();
    for line in format!("{settings:#?}").lines().skip(1) {
        let depth = (line.len() - line.trim_start().len()) / 4;
        match (depth, line.trim().split_once(": ")) {
            (1, Some((name, value))) if value.ends_with('{') => outer = format!("{name}."),
            (1, Some((name, _))) => (outer, current) = (String::new(), name.to_owned()),
            (2, Some((name, _))) if !outer.is_empty() => current = format!("{outer}{name}"),
            _ => {}
        }
        if depth != 1 || outer.is_empty() {
            fields.entry(current.clone()).or_default().push_str(line);
        }
    }
    fields
}

/// Returns the settings that neither vary nor have a reason, and the reasons that are outdated.
fn unexplained(samples: impl Iterator<Item = impl Debug>, fixed: Fixed) -> Vec<String> {
    let mut values = BTreeMap::<String, BTreeSet<String>>::new();
    for (name, value) in samples.flat_map(|sample| fields(&sample)) {
        values.entry(name).or_default().insert(value);
    }
    values.retain(|_, values| values.len() == 1);
    let named = Vec::from_iter(fixed.iter().flat_map(|(names, _)| names.split_whitespace()));
    let covers = |name: &str, field: &str| field == name || field.starts_with(&format!("{name}."));
    let missing = values.keys().filter(|field| !named.iter().any(|name| covers(name, field)));
    let outdated = named.iter().filter(|name| !values.keys().any(|field| covers(name, field)));
    let missing = missing.map(|field| format!("draw {field}, or state why not"));
    missing.chain(outdated.map(|name| format!("remove the reason for {name}"))).collect()
}

fn drawn<T>(draw: impl Fn(Below<'_>) -> T) -> impl Iterator<Item = T> {
    (0..SEEDS).map(move |seed| {
        let decisions = RefCell::new(Decisions::new(seed));
        draw(&|label, limit| decisions.borrow_mut().range(label, 0, limit - 1))
    })
}

#[test]
fn every_setting_and_threshold_of_a_member_is_drawn_or_has_a_reason() {
    let clusters = Vec::from_iter((0..SEEDS).map(|seed| {
        let scenario = generate(&Profile::default(), seed, &MutantList::default());
        scenario.resolve(&scenario.cells()[0], &mut Decisions::new(seed)).cluster
    }));
    assert_eq!(unexplained(clusters.iter().map(|cluster| base_config(1, cluster)), MEMBER), [""; 0]);
    let is_drawn = |name: &&str| clusters.iter().any(|cluster| cluster.limits.iter().any(|(drawn, _)| drawn == *name));
    let never = Vec::from_iter(limits::all().iter().map(|limit| limit.name).filter(|name| !is_drawn(name)));
    assert_eq!(never, [""; 0], "the generator never sets these limits and thresholds");
}

#[test]
fn every_setting_of_the_proxy_the_client_and_the_backup_agent_is_drawn_or_has_a_reason() {
    assert_eq!(unexplained(drawn(settings::of_proxy), PROXY), [""; 0]);
    assert_eq!(unexplained(drawn(|below| settings::of_client(ConnectOptions::new(), below)), CLIENT), [""; 0]);
    assert_eq!(unexplained(drawn(settings::of_agent), AGENT), [""; 0]);
}

#[test]
fn a_setting_without_a_reason_and_a_reason_without_a_setting_are_reported() {
    let problems = unexplained(drawn(settings::of_agent), &[("endpoints options expiring interval", "")]);
    assert_eq!(problems, ["draw retention, or state why not", "remove the reason for interval"]);
}
