//! The record of members that have started but whose names are not applied here yet.
//!
//! A member's name in the log is the lasting proof that its ID has been used. But a member votes and acknowledges
//! entries before its name is committed, and often the name cannot be committed without that. So a new member first
//! reports its start ([`super::first_start`]), and each recipient creates the empty file `started-ID` before it
//! responds. The file is outside the Raft log: it needs no leader, and no leader can truncate it. It is removed once
//! the name or the removal of the member is applied.
//!
//! If the member dies before it has published its name, the voters may change while the record is still needed. So each
//! holder of a record passes it on to every member, including those that are added later.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use evenkeel_proto::peer::Query;
use evenkeel_raft::mutant;
use evenkeel_storage::{Disk, OpenMode};
use futures_util::future::join_all;

use super::query;
use crate::member::Context;
use crate::state::Cluster;
use crate::state::shared::Shared;

const PREFIX: &str = "started-";
/// With this many files, no more are created for IDs that the log does not list. Each dropped `MemberAdd` can leave
/// one.
const FILES_MAX: usize = 64;

fn file(id: u64) -> String {
    format!("{PREFIX}{id:x}")
}

/// The members whose start is recorded in the data directory.
pub async fn recorded(context: &Context) -> io::Result<BTreeSet<u64>> {
    recorded_on(&*context.env.disk).await
}

pub(crate) async fn recorded_on(disk: &dyn Disk) -> io::Result<BTreeSet<u64>> {
    let names = disk.list("").await?;
    Ok(names.iter().filter_map(|name| u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()).collect())
}

/// Durably creates the records of those of `ids` that still need one, in a directory whose member is not running.
pub(crate) async fn restore(disk: &dyn Disk, cluster: &Cluster, ids: &[u64]) -> io::Result<()> {
    for id in ids.iter().filter(|id| !is_applied(cluster, **id)) {
        disk.open(&file(*id), OpenMode::Create).await?;
        disk.sync_dir("").await?;
    }
    Ok(())
}

/// Removes all records from a directory whose member is not running.
pub(crate) async fn forget_all(disk: &dyn Disk) -> io::Result<()> {
    for id in recorded_on(disk).await? {
        disk.remove(&file(id)).await?;
    }
    Ok(())
}

/// Whether the applied state has the member's name or its removal, so that no file is needed.
pub fn is_applied(cluster: &Cluster, id: u64) -> bool {
    // Until its first snapshot, a joining member has no configuration and only an unconfirmed member list.
    // etcdutl sets names too, but no client URLs.
    let is_named = cluster.members.get(&id).is_some_and(|info| info.has_started() && !info.client_urls.is_empty());
    cluster.removed.contains(&id) || is_named && !cluster.configuration.voters.is_empty()
}

/// Durably records that a member runs under `id`. `is_listed` says whether this member's log has that ID.
pub async fn record(context: &Arc<Context>, shared: &Arc<Shared>, id: u64, is_listed: bool) -> io::Result<()> {
    if is_applied(shared.state().cluster(), id) {
        return Ok(());
    }
    mutant!(context.config.mutants, StartNotRecorded => return Ok(()));
    let disk = &context.env.disk;
    let known = recorded(context).await?;
    if !known.contains(&id) {
        if !is_listed && FILES_MAX <= known.len() {
            return Err(io::Error::other(format!("there are already {FILES_MAX} files named {PREFIX}*")));
        }
        disk.open(&file(id), OpenMode::Create).await?;
        tokio::spawn(keep_until_applied(context.clone(), shared.clone(), id));
    }
    // An existing file may come from a request that is still waiting for its own sync.
    disk.sync_dir("").await.inspect_err(|error| {
        if error.kind() != io::ErrorKind::StorageFull {
            context.fail(format!("syncing the data directory failed: {error}"));
        }
    })
}

/// Takes over the files that an earlier process left, and removes each when it is no longer needed.
pub async fn clean_up(context: Arc<Context>, shared: Arc<Shared>) {
    for id in recorded(&context).await.unwrap_or_default() {
        tokio::spawn(keep_until_applied(context.clone(), shared.clone(), id));
    }
}

/// Passes the record on until the name or the removal of the member is applied, and then removes it.
async fn keep_until_applied(context: Arc<Context>, shared: Arc<Shared>, id: u64) {
    let mut holders = BTreeSet::from([context.ids.member, id]);
    while !is_applied(shared.state().cluster(), id) {
        let Ok(()) = context.sleep(context.config.election_timeout).await else { return };
        mutant!(context.config.mutants, StartNotPassedOn => continue);
        let urls = urls_without_record(shared.state().cluster(), id, &holders);
        holders.extend(join_all(urls.iter().map(|url| pass_on(&context, url, id))).await.into_iter().flatten());
    }
    // A file that stays does no harm, and the next process tries again.
    let _ = context.env.disk.remove(&file(id)).await;
}

/// The URLs of the members that still need the record of `id`. Nobody needs the record of an ID that was never added.
fn urls_without_record(cluster: &Cluster, id: u64, holders: &BTreeSet<u64>) -> Vec<String> {
    if is_applied(cluster, id) || !cluster.members.contains_key(&id) {
        return Vec::new();
    }
    let others = cluster.members.iter().filter(|(member, _)| !holders.contains(member));
    others.flat_map(|(_, info)| info.peer_urls.clone()).collect()
}

/// Reports the start of `id` to the member at `url`, and returns the ID of the member that has recorded it.
async fn pass_on(context: &Context, url: &str, id: u64) -> Option<u64> {
    let report = Query { from: id, ..query::from_member(context) };
    let response = query::ask_within(&context.env, url, &report, context.config.election_timeout).await;
    response.ok().filter(|response| response.started.contains(&id)).map(|response| response.from)
}
