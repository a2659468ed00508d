//! The features of a run's scenario, whose shares `sim fuzz` reports.

use evenkeel_scenario::client::Mix;
use evenkeel_scenario::cluster::Transport;
use evenkeel_scenario::verb::Liveness;
use evenkeel_scenario::{Action, Nanos, Resolved};

/// A fault of this length outlasts the request timeout, and the timeouts for stalled disks and replication.
const LONG: Nanos = Nanos::from_secs(10);
/// A fault of this length also outlasts those for stalled clients.
const VERY_LONG: Nanos = Nanos::from_secs(60);

/// No run reaches a larger quota.
const SMALL_QUOTA_BYTES: u64 = 1 << 30;

/// Returns the names of the scenario's features, given the liveness check that ran. A name may occur more than once.
pub(super) fn of(resolved: &Resolved, liveness: Option<Liveness>) -> impl Iterator<Item = &'static str> {
    let cluster = [
        (resolved.cluster.transport.is_some_and(|it| it != Transport::Messages), "peer transport"),
        (resolved.cluster.transport == Some(Transport::Proxied), "peer proxies"),
        ((1..SMALL_QUOTA_BYTES).contains(&resolved.cluster.quota.0), "a small quota"),
        (0.0 < resolved.cluster.net.loss.0, "lossy network"),
        (liveness == Some(Liveness::LastingFaults), "lasting faults"),
        (liveness.is_some_and(|it| it != Liveness::LastingFaults), "loss of a minority"),
    ];
    let clients = resolved.clients.iter().map(|group| &group.knobs).flat_map(|group| {
        [
            (group.balanced, "balanced clients"),
            (group.proxy, "proxy"),
            (group.gateway.is_some(), "gateway"),
            (group.mix.includes(Mix::LOCKING), "locks"),
            (Nanos::ZERO < group.watch_pause.high, "slow readers"),
        ]
    });
    let actions = || resolved.steps.iter().map(|step| &step.action);
    let faults = actions().filter(|action| !matches!(action, Action::Mark(_))).flat_map(|action| {
        [(LONG <= action.busy(), "a fault of 10 s"), (VERY_LONG <= action.busy(), "a fault of 60 s")]
    });
    let present = cluster.into_iter().chain(clients).chain(faults).filter_map(|(has, name)| has.then_some(name));
    present.chain(actions().filter_map(of_step))
}

fn of_step(action: &Action) -> Option<&'static str> {
    Some(match action {
        Action::Cut(cut) if cut.larger_than.is_some() => "only small messages",
        Action::Cut(cut) if cut.connections.is_some() => "hung connections",
        Action::DiskStep(disk) if disk.hangs == Some(true) => "a hung disk",
        Action::Slow(slow) if slow.hold.is_none() => "a link that stays slow",
        Action::Member(_) => "membership changes",
        Action::Users(_) => "users",
        Action::Move(_) => "moves to etcd",
        Action::Roll(_) => "upgrades",
        Action::Backup(_) => "backup",
        Action::Archive(_) => "continuous backup",
        Action::Restore(_) => "restore",
        Action::Recover(_) => "offline recovery",
        Action::Corrupt(_) => "corruption",
        Action::Operate(_) => "operator mistakes",
        Action::LimitClients(_) => "limits on clients",
        Action::Misbehave(_) => "misbehaving clients",
        _ => return None,
    })
}
