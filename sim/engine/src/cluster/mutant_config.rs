//! Determines which mutants are enabled in each member and in the client library of balanced clients.

use evenkeel_client::{ConnectOptions, Mutant as InClient};
use evenkeel_raft::{Mutant, Mutants};
use evenkeel_scenario::Selector;
use evenkeel_scenario::cluster::{Cluster as Settings, MutantList};
use evenkeel_sim_base::catalog::mutants;
pub use evenkeel_sim_base::catalog::mutants::is_in_library;

/// Maps the client library's own type of mutants to the catalog's.
fn listed_as(mutant: InClient) -> Mutant {
    let listed = match mutant {
        InClient::StaysOnPartitionedMember => Mutant::ClientStaysOnPartitioned,
        InClient::NeverLeavesBlackHole => Mutant::ClientKeepsBlackHole,
        InClient::WatchHangsWithoutLeader => Mutant::ClientWatchHangs,
        InClient::RepeatsDoubtfulWrite => Mutant::ClientRepeatsWrite,
        InClient::LockSkipsRecheck => Mutant::LockSkipsRecheck,
        InClient::SessionIgnoresPause => Mutant::SessionIgnoresPause,
    };
    assert!(is_in_library(listed), "the catalog must know that {listed:?} belongs to the client library");
    listed
}

/// Returns the mutants that are enabled in the member with this number.
pub fn of(settings: &Settings, number: u64) -> Mutants {
    let selects_member = |on: &Selector| match on {
        Selector::Node(node) => *node == number,
        _ => true,
    };
    let MutantList(mutants) = &settings.mutants;
    let MutantList(switches) = &settings.switches;
    let enabled = mutants.iter().chain(switches).filter(|selection| selects_member(&selection.on));
    enabled.fold(Mutants::NONE, |all, selection| {
        mutants::find(&selection.name).map_or(all, |known| all.with(known.mutant))
    })
}

/// Adds the client library's mutants to `options`. A client is not a member, so it gets only the mutants that are not
/// restricted to one member.
pub fn in_clients(settings: &Settings, options: ConnectOptions) -> ConnectOptions {
    in_library(of(settings, 0), options)
}

/// Enables those of the mutants that belong to the client library.
pub fn in_library(enabled: Mutants, options: ConnectOptions) -> ConnectOptions {
    options.with_mutants(std::sync::Arc::new(move |mutant| enabled.on(listed_as(mutant))))
}
