//! Which planted bugs a member carries, and the library of balanced clients.

use evenkeel_client::{ConnectOptions, Mutant as InClient};
use evenkeel_raft::{Mutant, Mutants};
use evenkeel_scenario::Selector;
use evenkeel_scenario::cluster::{Cluster as Settings, Planted};

use super::mutants;

/// The bugs of one member.
pub fn of(settings: &Settings, number: u64) -> Mutants {
    let carries = |on: &Selector| match on {
        Selector::Node(node) => *node == number,
        _ => true,
    };
    let Planted(mutants) = &settings.mutants;
    let Planted(switches) = &settings.switches;
    let planted = mutants.iter().chain(switches).filter(|plant| carries(&plant.on));
    planted.fold(Mutants::NONE, |all, plant| mutants::find(&plant.name).map_or(all, |known| all.with(known.mutant)))
}

/// With the bugs of clients: they are no member, and have what is planted everywhere.
pub fn in_clients(settings: &Settings, options: ConnectOptions) -> ConnectOptions {
    let planted = of(settings, 0);
    options.with_mutants(std::sync::Arc::new(move |bug| {
        planted.on(match bug {
            InClient::StaysOnPartitionedMember => Mutant::ClientStaysOnPartitioned,
            InClient::NeverLeavesBlackHole => Mutant::ClientKeepsBlackHole,
            InClient::WatchHangsWithoutLeader => Mutant::ClientWatchHangs,
            InClient::RepeatsDoubtfulWrite => Mutant::ClientRepeatsWrite,
        })
    }))
}
