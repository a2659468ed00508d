//! Generates the `[[client]]` sections: the operations, the request rate and the number of keys. As part of swarm
//! testing, each seed omits some operations.

use evenkeel_scenario::Selector::{Any, Leader, Node};
use evenkeel_scenario::defaults;

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::knobs::Frame;
use super::profile::Profile;
use super::value::{Unit, Value, decimal, fraction, ms, secs};
use super::verb::Verb;

/// Each operation, with its usual weight and the probability that it is enabled.
const OPERATIONS: &[(&str, f64, f64)] = &[
    ("put", 4.0, 1.0),
    ("get", 3.0, 0.9),
    ("range", 1.5, 0.6),
    ("txn", 1.0, 0.5),
    ("txn_cas", 1.5, 0.5),
    ("txn_any", 1.5, 0.5),
    ("delete", 1.0, 0.6),
    ("delete_range", 0.2, 0.5),
    ("watch", 0.6, 0.6),
    ("lease", 0.5, 0.5),
    ("lease_any", 0.5, 0.4),
    ("compact", 0.4, 0.5),
    ("inspect", 0.4, 0.4),
    ("invalid", 0.2, 0.3),
];
/// The range of the total request rate per second, for a normal workload and for a light one.
const RATES: [(f64, f64); 2] = [(20.0, 140.0), (5.0, 25.0)];

/// The ranges of value sizes, each with its weight and its maximum in bytes.
fn sizes() -> [(Value, f64, f64); 4] {
    let large = Unit::KiB.of(1.0)..Unit::KiB.of(16.0);
    [
        ((8..16).into(), 2.0, 16.0),
        ((8..64).into(), 3.0, 64.0),
        ((100..1000).into(), 2.0, 1_000.0),
        (large.into(), 0.7, 16_384.0),
    ]
}

/// Returns the maximum number of bytes that these clients write per second.
pub(super) fn bytes_per_second(clients: &[Table]) -> f64 {
    clients.iter().filter_map(|client| Some(client.number("rate")? * largest_value(client)?)).sum()
}

/// Returns the size of a group's largest value, or `None` if its sizes are not among those that this module chooses.
pub(super) fn largest_value(client: &Table) -> Option<f64> {
    let sizes = sizes();
    let size = client.get("value_size").unwrap_or(&sizes[1].0);
    sizes.iter().find(|(known, ..)| known == size).map(|(_, _, largest)| *largest)
}

/// The operations that make the leader confirm its leadership without a write.
const READS: [&str; 4] = ["get", "range", "lease_any", "inspect"];
/// The fraction of seeds in which reads are rare. A leader can then be replaced between one read and the next.
const RARE_READS: f64 = 0.15;
/// The range of the total rate of those rare reads, per second.
const RARE_RATE: (f64, f64) = (1.0, 4.0);

/// The most requests of a small run's main workload until the faults end, multiplied by the number of members.
const MEMBER_REQUESTS_MAX: f64 = 500.0;

/// Lowers a rate in a small run, so that its clients send at most this `fraction` of what the main workload may send.
pub(super) fn limit_rate(rate: f64, fraction: f64, frame: &Frame) -> f64 {
    let most = fraction * MEMBER_REQUESTS_MAX / frame.nodes as f64 * 1_000.0 / frame.until_ms;
    let least = (10.0 / frame.time_scale).max(4.0);
    if frame.is_large { rate } else { rate.min(most.max(least).round()) }
}

/// Generates one or two client groups, and a separate group of readers if reads are rare.
pub(super) fn clients(profile: &Profile, frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let keys = choices.log_int("keys", 1, 64);
    let (low, high) = RATES[usize::from(frame.light_load)];
    let rate = limit_rate(choices.log("rate", low, high), 1.0, frame);
    let groups = if choices.chance("second", 0.3) { 2 } else { 1 };
    let of_all = rate / groups as f64;
    let reads = !(profile.swarm && choices.chance("rare-reads", RARE_READS));
    let mut clients: Vec<Table> =
        (0..groups).map(|number| group(number, of_all, keys, reads, profile, frame, choices)).collect();
    if !reads {
        let rate = choices.log("rare-reads/rate", RARE_RATE.0, RARE_RATE.1);
        let table = table! { id = "r", mix = table! { get = decimal(1.0, 2) }, keys = keys };
        let table = table.with("rate", decimal(rate, 1)).with("count", choices.log_int("rare-reads/count", 1, 8));
        let forms = clients[0].get("key_form").expect("every group has a key format").clone();
        let timeout = choices.log("rare-reads/timeout", frame.election_ms.max(500.0), 5_000.0);
        clients.push(table.with("key_form", forms).with("timeout", ms(timeout)));
    }
    clients
}

fn group(
    number: usize,
    rate: f64,
    keys: u64,
    reads: bool,
    profile: &Profile,
    frame: &Frame,
    choices: &mut Choices,
) -> Table {
    let id = ["w", "v"][number];
    let at = |what: &str| format!("client/{id}/{what}");
    let mut mix = Table::new();
    for (operation, weight, probability) in OPERATIONS {
        if !reads && READS.contains(operation) {
            continue;
        }
        let factor = profile.factor(operation);
        let probability = if profile.swarm { (probability * factor.sqrt()).min(1.0) } else { 1.0 };
        if choices.chance(&at(operation), probability) {
            let spread = if profile.swarm { 3.0 } else { 1.0 };
            let weight = weight * factor * choices.log(&at(&format!("{operation}/weight")), 1.0 / spread, spread);
            mix.set(operation, decimal(weight, 2));
        }
    }
    let shapes = [("uniform", 2.0), ("skewed", 1.0), ("sequential", 1.0), ("clustered", 1.0)];
    let ttl = choices.pick(&at("ttl"), &[secs(1.0)..secs(1.0), secs(1.0)..secs(3.0), secs(2.0)..secs(5.0)]);
    let timeout = choices.log(&at("timeout"), (frame.election_ms).max(500.0), 5_000.0);
    let mut table = Table::new()
        .with("id", id)
        .with("mix", mix)
        .with("keys", keys)
        .with("key_shape", choices.weighted(&at("shape"), &shapes))
        .with("value_size", choices.weighted(&at("size"), &sizes().map(|(size, weight, _)| (size, weight))))
        .with("rate", decimal(rate, 1))
        .with("count", choices.log_int(&at("count"), 1, 8))
        .with("timeout", ms(timeout))
        .with("lease_ttl", ttl)
        .with("lease_renewals", choices.pick(&at("renewals"), &[0.0..3.0, 2.0..10.0]))
        .with("lease_renew_at", choices.pick(&at("renew_at"), &[0.2..0.5, 0.3..1.0, 0.9..1.1]))
        .with("leases", choices.log_int(&at("leases"), 1, 8))
        .with("watch_ahead", choices.pick(&at("ahead"), &[1.0..5.0, 5.0..60.0]));
    if choices.chance(&at("lease_names"), 0.5) {
        table.set("lease_names", choices.log_int(&at("lease_names/count"), 1, 6));
    }
    for (key, probability, high) in
        [("attach", 0.5, 0.5), ("txn_spans", 0.5, 0.7), ("watch_cancels", 0.5, 0.4), ("rare_options", 0.4, 0.6)]
    {
        if choices.chance(&at(key), probability) {
            table.set(key, fraction(choices.log(&at(&format!("{key}/share")), 0.05, high)));
        }
    }
    if choices.chance(&at("serializable"), 0.3) {
        table.set("serializable", fraction(choices.log(&at("serializable/share"), 0.05, 1.0)));
    }
    let forms = [("plain", 4.0), ("nested", 1.5), ("bytes", 1.0), ("long", 0.5)];
    table.set("key_form", choices.weighted("key_form", &forms));
    if choices.chance(&at("value_form"), 0.3) {
        table.set("value_form", "bytes");
    }
    if choices.chance(&at("retry"), 0.4) {
        table.set("retry", true);
    }
    let on = choices.weighted(&at("on"), &[(Any, 6.0), (Leader, 1.0), (Node(1), 0.5)]);
    table.set("on", on.clone());
    if on == Any && choices.chance(&at("balanced"), 0.3) {
        table.set("balanced", true);
    }
    table
}

/// Lowers the rates of the groups that a stretched run has for one feature, so that they do not dominate its cost.
pub(super) fn thin_out(draft: &mut Draft, frame: &Frame) {
    for group in draft.clients.iter_mut().filter(|_| 1.0 < frame.time_scale) {
        if let Some(rate) = group.number("rate").filter(|_| group.is("id", "l") || group.is("id", "n")) {
            group.set("rate", limit_rate(rate, 0.5, frame));
        }
    }
}

/// The probability that a group of any kind is paused once, and that it reads its watches slowly.
const SLOW: (f64, f64) = (0.1, 0.05);

/// Makes some client groups slow.
pub(super) fn slow_clients(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    for group in &mut draft.clients {
        if let Some(id) = group.get("id").filter(|_| choices.chance("slow/paused", SLOW.0)) {
            let at = frame.moment("slow/at", choices);
            let lasts = frame.stretched(at, choices.log("slow/for", 200.0, 5_000.0));
            draft
                .steps
                .insert(0, Table::step(at, Verb::PauseClients).with("client", id.clone()).with("for", ms(lasts)));
        }
        if choices.chance("slow/reader", SLOW.1) {
            group.set("watch_pause", ms(1.0)..ms(choices.log("slow/pause", 10.0, 500.0)));
        }
    }
}

/// Lets each client of a group send one request per second while the cluster has recovered, if that is less than before.
pub(super) fn slow_down_after_recovery(group: &mut Table) {
    let count = group.number("count").unwrap_or(1.0);
    if group.number("rate").is_some_and(|rate| count < rate) {
        group.set("recovered_rate", count);
    }
}

/// The minimum number of acknowledged operations in a run.
const ACKS_MIN: f64 = 15.0;
/// The minimum fraction of the requests in the fault phase that must be acknowledged.
const ACKS_SHARE_MIN: f64 = 0.1;
/// The additional operations required for the fault-free phase, in milliseconds of workload.
const ACKS_RECOVERY_MS: f64 = 1_000.0;

/// An upper bound on the length of a generated run.
const RUN_MAX: Value = secs(3_600.0);

/// Returns the time that the default expectation allows for the slowest clients to be served.
pub(super) fn slowest_calls_ms(clients: &[Table]) -> f64 {
    let calls = clients.iter().filter_map(|client| {
        let count = client.number("count").unwrap_or(1.0);
        Some(defaults::calls_seconds(count, client.number("rate")?))
    });
    calls.fold(0.0, f64::max) * 1_000.0
}

/// Returns the expectation that the run did enough work to be meaningful: it elected a leader, fired one of `verbs` if
/// there are any, and acknowledged a number of operations proportional to the request rate. The faults end at
/// `until_ms`. The fault-free phase then continues until the expectation is met or `within_ms` expires, so a working
/// cluster can make up for the faults and a broken one cannot.
pub(super) fn minimum(clients: &[Table], cluster: &Table, verbs: &[Verb], until_ms: f64, within_ms: f64) -> Table {
    let worth_ms = ACKS_RECOVERY_MS + ACKS_SHARE_MIN * until_ms;
    // A client waits for each response, so the latency limits its rate. A working cluster must be able to meet the
    // expectation in half of the fault-free phase.
    let per_client = |client: &Table| {
        let Some((least, most)) = latency_ms(cluster) else { return f64::INFINITY };
        let reachable = within_ms.round() / 2.0 / (round_trips(client, cluster) * (least + most));
        (1_000.0 / (2.0 * least)).min(reachable * 1_000.0 / worth_ms)
    };
    let rate =
        |client: &Table| Some(client.number("rate")?.min(client.number("count").unwrap_or(1.0) * per_client(client)));
    let rates = clients.iter().filter_map(rate);
    let acks_min = (rates.sum::<f64>() * worth_ms / 1_000.0).max(ACKS_MIN).round();
    let acks: Vec<String> =
        clients.iter().filter_map(|client| client.get("id")).map(|id| format!("acks({id})")).collect();
    let mut parts = vec![format!("{} >= {acks_min}", acks.join(" + ")), "count(elected) >= 1".to_owned()];
    if !verbs.is_empty() {
        let counts: Vec<String> = verbs.iter().map(|verb| format!("count({verb})")).collect();
        parts.push(format!("{} >= 1", counts.join(" + ")));
    }
    let table = table! { id = super::scenario::IDLE, after = "quiesce" };
    // Count over the whole run, not only the fault-free phase.
    table.with("within", ms(within_ms)).with("that", format!("({}) in 0s..{RUN_MAX}", parts.join(" && ")))
}

/// Returns the most round trips that a request of this group needs: one to its member, one from there to the leader, and
/// one from the leader to a quorum.
fn round_trips(client: &Table, cluster: &Table) -> f64 {
    match (cluster.is("nodes", 1), client.members("on")) {
        (true, _) => 1.0,
        (_, Some(Leader)) => 2.0,
        _ => 3.0,
    }
}

/// Returns the minimum and the maximum network latency, or `None` for a fast network, whose latency is set in microseconds.
pub(super) fn latency_ms(cluster: &Table) -> Option<(f64, f64)> {
    cluster.inner("net", "latency")?.bounds(Unit::Millis)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::value::ms_range;

    #[test]
    fn the_minimum_work_depends_on_the_rate_and_the_latency() {
        let cluster = table! { net = table! { latency = ms_range(8.0, 31.0), loss = 0.01 } };
        for (rate, count, on, acks) in
            [(2.0, 1, Any, 15), (50.0, 4, Any, 100), (500.0, 1, Any, 34), (500.0, 1, Leader, 51)]
        {
            let client = table! { id = "w", rate = rate, count = count, on = on };
            let expect = minimum(&[client], &cluster, &[Verb::Cut, Verb::Restart], 10_000.0, 8_000.0);
            let faults = "count(elected) >= 1 && count(cut) + count(restart) >= 1";
            assert_eq!(expect.get("that"), Some(&format!("(acks(w) >= {acks} && {faults}) in 0s..3600s").into()));
        }
    }
}
