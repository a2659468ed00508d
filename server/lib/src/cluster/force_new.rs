//! `--force-new-cluster`: makes this member the only voter of the cluster, keeping its data.
//!
//! This recovers from permanent quorum loss. The Raft log is kept in full, because committed entries cannot be
//! distinguished from uncommitted ones, and it is safe to commit the latter. One entry is appended. Its configuration
//! has only this member, and it tells the state machine that all other members are removed and that this one is not,
//! whatever earlier entries say. The entry is written in one batch with a new term and a vote for this member, so it is
//! atomic across a crash. It is not written again if this member is already the only one.
//!
//! The new incarnation is recorded after the entry, so that it never exists with the old members. If a crash comes in
//! between, the next start records it, with or without the flag.

use evenkeel_proto::store::Member;
use evenkeel_proto::store::membership_change::Change;
use evenkeel_raft::{ConfigEntry, Configuration, Entry, HardState, Index, NodeId, Payload, mutant};
use evenkeel_storage::wal::Recovered;
use evenkeel_storage::{Batch, Wal};
use prost::Message;

use super::{MembershipChange, apply};
use crate::config::Config;
use crate::error::ServeError;
use crate::member::Ids;
use crate::state::State;

/// Makes this member the only member of the cluster.
pub async fn begin(
    ids: Ids,
    config: &Config,
    state: &State,
    wal: &mut Wal,
    recovered: &mut Recovered,
) -> Result<(), ServeError> {
    let own = NodeId(ids.member);
    let alone = Configuration { voters: [own].into(), ..Configuration::default() };
    let (applied, applied_term) = state.store.applied();
    let newest = newest_configuration(state, recovered);
    if newest.voters.is_empty() {
        return Err(ServeError::Data(
            "--force-new-cluster needs a member with data; this one has joined, but received nothing yet".into(),
        ));
    }
    tracing::warn!("--force-new-cluster drops all other members on every start; remove the flag after this start");
    if *newest == alone {
        return Ok(());
    }
    mutant!(config.mutants, ForceNewDropsLog => recovered.entries.retain(|(entry, _)| entry.index.0 <= applied));
    let last = recovered.entries.last().map_or(Index(applied), |(entry, _)| entry.index.max(Index(applied)));
    let term = recovered.hard_state.term.0.max(applied_term) + 1;
    let hard_state = HardState { term: evenkeel_raft::Term(term), vote: Some(own) };
    let record = record(ids.member, config, state, recovered);
    let told = MembershipChange { request_id: 0, change: Some(Change::ForceNew(record)) };
    let payload = ConfigEntry { configuration: alone, data: told.encode_to_vec().into() };
    let entry = Entry { term: hard_state.term, index: last.next(), payload: Payload::Config(payload.into()) };
    let batch = Batch { hard_state: Some(hard_state), entries: std::slice::from_ref(&entry), ..Batch::default() };
    let written = wal.commit(batch).await.map_err(|error| ServeError::Data(error.to_string()))?;
    tracing::warn!(member = %own, index = entry.index.0, "forcing a new cluster with only this member");
    recovered.hard_state = hard_state;
    recovered.entries.push((entry, written.places[0]));
    Ok(())
}

/// The term of the last entry, if this member has written it to force a new cluster.
pub fn just_forced(own: u64, recovered: &Recovered) -> Option<u64> {
    let (Entry { term, payload: Payload::Config(config), .. }, _) = recovered.entries.last()? else { return None };
    let change = MembershipChange::decode(&config.data[..]).ok()?.change?;
    matches!(change, Change::ForceNew(member) if member.id == own).then_some(term.0)
}

/// The latest configuration in the Raft log, committed or not.
pub fn newest_configuration<'a>(state: &'a State, recovered: &'a Recovered) -> &'a Configuration {
    let (applied, _) = state.store.applied();
    let mut configurations = recovered.entries.iter().filter_map(|(entry, _)| match &entry.payload {
        Payload::Config(config) if applied < entry.index.0 => Some(&config.configuration),
        _ => None,
    });
    configurations.next_back().unwrap_or(&state.cluster().configuration)
}

/// This member's latest record in the Raft log, even if later entries remove it. If there is none, builds one from the
/// flags.
fn record(own: u64, config: &Config, state: &State, recovered: &Recovered) -> Member {
    let log = recovered.entries.iter().map(|(entry, _)| entry);
    let newest = apply::logged(state.members(), log).filter_map(|mut cluster| cluster.members.remove(&own)).last();
    let by_flags = || Member {
        id: own,
        name: config.name.clone(),
        peer_urls: super::sorted(&config.initial_advertise_peer_urls),
        client_urls: config.advertise_client_urls.clone(),
        ..Member::default()
    };
    newest.map_or_else(by_flags, |info| info.to_proto(own))
}
