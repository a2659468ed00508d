//! The membership and the cluster version as etcd stores and changes them.
//!
//! From etcd 3.6 on, they are in the database file. Earlier releases keep a copy there that can be wrong, for example
//! after a restore. They rely on the *v2 store*, a JSON tree in the `.snap` files.

use std::collections::BTreeMap;

use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use serde_json::{Map, Value, json};

use super::messages::{ConfChange, ConfState, SnapFile, Snapshot, SnapshotMetadata};
use super::{Files, SNAP_DIR, numbers_in};
use crate::disk::backup::read::Contents;
use crate::disk::backup::schema;
use crate::state::{Cluster, MemberInfo};

/// The limit for a `.snap` file. Without v2 data, it has a few hundred bytes for each member.
const SNAP_BYTES_MAX: u64 = 256 << 20;

/// Reads a member, or the part of it that `member` has.
pub fn from_json(member: &Value) -> MemberInfo {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let list = |name: &str| member[name].as_array().into_iter().flatten().map(text).collect();
    MemberInfo {
        name: text(&member["name"]),
        peer_urls: list("peerURLs"),
        client_urls: list("clientURLs"),
        is_learner: member["isLearner"] == true,
        ..MemberInfo::default()
    }
}

fn id_of(hex: &[u8]) -> Result<u64, String> {
    let id = str::from_utf8(hex).ok().and_then(|hex| u64::from_str_radix(hex, 16).ok());
    id.filter(|id| *id != 0).ok_or_else(|| format!("the member ID \"{}\" is invalid", hex.escape_ascii()))
}

/// The cluster metadata in a database file, without the Raft configuration.
pub fn of_database(contents: &Contents) -> Result<Cluster, String> {
    let rows = |bucket| contents.other.get(bucket).into_iter().flatten();
    let setting = |name: &[u8]| contents.other.get(schema::CLUSTER)?.get(name);
    let member = |(id, json): (&Vec<u8>, &Vec<u8>)| {
        let json = serde_json::from_slice(json).map_err(|error| format!("a member is malformed: {error}"))?;
        Ok((id_of(id)?, from_json(&json)))
    };
    let downgrade = setting(schema::DOWNGRADE).and_then(|json| serde_json::from_slice::<Value>(json).ok());
    Ok(Cluster {
        members: rows(schema::MEMBERS).map(member).collect::<Result<_, String>>()?,
        removed: rows(schema::REMOVED).map(|(id, _)| id_of(id)).collect::<Result<_, _>>()?,
        version: setting(schema::CLUSTER_VERSION).and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
        downgrade: downgrade
            .filter(|it| it["enabled"] == true)
            .and_then(|it| it["target-version"].as_str()?.parse().ok()),
        alarms: contents.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect(),
        ..Cluster::default()
    })
}

/// The contents of a `.snap` file.
pub struct Snap {
    pub metadata: SnapshotMetadata,
    store: Value,
}

/// Reads the newest `.snap` file whose index and term `is_usable` accepts. Like etcd, this skips unreadable files.
pub fn newest_snapshot(files: &dyn Files, is_usable: impl Fn(u64, u64) -> bool) -> Result<Option<Snap>, String> {
    let names = files.list(SNAP_DIR).map_err(|error| format!("cannot list member/{SNAP_DIR}: {error}"))?;
    let found = BTreeMap::from_iter(names.iter().filter_map(|name| Some((numbers_in(name, ".snap")?, name))));
    Ok(found.into_iter().rev().filter(|((term, index), _)| is_usable(*index, *term)).find_map(|(named, name)| {
        let file = files.open(&format!("{SNAP_DIR}/{name}")).ok()?;
        let file = SnapFile::decode(file.read(0, file.size().min(SNAP_BYTES_MAX) as usize).ok()?).ok();
        let Snapshot { data, metadata } =
            Snapshot::decode(file.filter(|it| crc32c::crc32c(&it.data) == it.crc)?.data).ok()?;
        let store = serde_json::from_slice(&data).ok()?;
        ((metadata.term, metadata.index) == named).then_some(Snap { metadata, store })
    }))
}

/// Whether clients have stored keys through the v2 API.
pub fn has_v2_keys(snap: &Snap) -> bool {
    children(&snap.store["Root"]["Children"]["1"]).next().is_some()
}

/// The member list and the cluster version in a `.snap` file.
pub fn of_snapshot(snap: &Snap) -> Result<Cluster, String> {
    let own = &snap.store["Root"]["Children"]["0"]["Children"];
    let member = |(id, node): (&String, &Value)| {
        let part = |name: &str| node["Children"][name]["Value"].as_str().and_then(|it| serde_json::from_str(it).ok());
        let [raft, attributes] =
            ["raftAttributes", "attributes"].map(|name| from_json(&part(name).unwrap_or_default()));
        Ok((id_of(id.as_bytes())?, MemberInfo { name: attributes.name, client_urls: attributes.client_urls, ..raft }))
    };
    Ok(Cluster {
        members: children(&own["members"]).map(member).collect::<Result<_, String>>()?,
        removed: children(&own["removed_members"]).map(|(id, _)| id_of(id.as_bytes())).collect::<Result<_, _>>()?,
        version: own["version"]["Value"].as_str().and_then(|text| text.parse().ok()),
        ..Cluster::default()
    })
}

fn children(node: &Value) -> impl Iterator<Item = (&String, &Value)> {
    node["Children"].as_object().into_iter().flatten()
}

/// The voters and the learners.
pub fn conf_state(cluster: &Cluster) -> ConfState {
    let [voters, learners] =
        [&cluster.configuration.voters, &cluster.configuration.learners].map(|ids| ids.iter().map(|id| id.0).collect());
    ConfState { voters, learners }
}

/// Returns the name and the contents of the `.snap` file for `cluster` at this entry.
pub fn snapshot_file(cluster: &Cluster, (index, term): (u64, u64)) -> (String, Vec<u8>) {
    let mut values = BTreeMap::from_iter(cluster.version.map(|version| ("0/version".to_owned(), version.to_string())));
    values.extend(cluster.removed.iter().map(|id| (format!("0/removed_members/{id:x}"), String::new())));
    for (id, info) in &cluster.members {
        let raft = json!({"peerURLs": info.peer_urls, "isLearner": info.is_learner});
        values.insert(format!("0/members/{id:x}/raftAttributes"), raft.to_string());
        let attributes = json!({"name": info.name, "clientURLs": info.client_urls});
        values.insert(format!("0/members/{id:x}/attributes"), attributes.to_string());
    }
    let mut root = json!({"Path": "/", "Children": {"1": {"Path": "/1", "Children": Map::new()}}});
    for (path, value) in values {
        let mut node = &mut root;
        let mut prefix = String::new();
        for name in path.split('/') {
            prefix = format!("{prefix}/{name}");
            node = &mut node["Children"][name];
            node["Path"] = prefix.as_str().into();
        }
        node["Value"] = value.into();
    }
    let store = json!({"Root": root, "CurrentIndex": 1, "CurrentVersion": 2}).to_string();
    let metadata = SnapshotMetadata { conf_state: conf_state(cluster), index, term };
    let data = Snapshot { data: store.into(), metadata }.encode_to_vec();
    let file = SnapFile { crc: crc32c::crc32c(&data), data: data.into() };
    (format!("{SNAP_DIR}/{term:016x}-{index:016x}.snap"), file.encode_to_vec())
}

/// Whether the change promotes a learner.
pub fn is_promotion(change: &ConfChange) -> bool {
    serde_json::from_slice::<Value>(&change.context).is_ok_and(|context| context["isPromote"] == true)
}

/// Applies a committed membership change, unless etcd rejects it. `may_learn` decides whether the limit on learners
/// allows one more with this ID, given their current number.
pub fn change(cluster: &mut Cluster, change: &ConfChange, may_learn: impl Fn(u64, usize) -> bool) {
    let id = change.member;
    let context = serde_json::from_slice::<Value>(&change.context).unwrap_or_default();
    let new = from_json(&context);
    let mut others = cluster.members.iter().filter(|(other, _)| **other != id).flat_map(|(_, info)| &info.peer_urls);
    let has_own_urls = others.all(|url| !new.peer_urls.contains(url));
    let learners = cluster.members.values().filter(|info| info.is_learner).count();
    let is_add = [ConfChange::ADD, ConfChange::ADD_LEARNER].contains(&change.kind);
    match cluster.members.get_mut(&id) {
        Some(info) if is_add => info.is_learner &= !is_promotion(change),
        Some(info) if change.kind == ConfChange::UPDATE && has_own_urls => info.peer_urls = new.peer_urls,
        Some(_) if change.kind == ConfChange::REMOVE => {
            cluster.members.remove(&id);
            cluster.removed.insert(id);
        }
        Some(_) => {}
        None => {
            let is_new = is_add && id != 0 && !is_promotion(change) && !cluster.removed.contains(&id);
            if is_new && has_own_urls && (!new.is_learner || may_learn(id, learners)) {
                cluster.members.insert(id, new);
            }
        }
    }
}

/// Applies a request that sets a member's attributes or the cluster version.
pub fn publish(cluster: &mut Cluster, request: &pb::InternalRaftRequest) {
    if let Some(set) = &request.cluster_member_attr_set
        && let Some((info, attributes)) = cluster.members.get_mut(&set.member_id).zip(set.member_attributes.clone())
    {
        (info.name, info.client_urls) = (attributes.name, attributes.client_urls);
    }
    cluster.version = request.cluster_version_set.as_ref().and_then(|set| set.ver.parse().ok()).or(cluster.version);
}
