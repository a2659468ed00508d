//! Finds the keys, leases, log entry and WAL segment that a failure is about, and the events that concern them.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_check::history::KeyRange;
use evenkeel_scenario::ops::{Keys, ScriptedRequest};
use evenkeel_sim_base::record::trace_reader::Line;

/// The objects of a failure.
#[derive(Default)]
pub(super) struct Objects {
    keys: Vec<KeyRange>,
    leases: BTreeSet<i64>,
    index: Option<u64>,
    /// The path of the segment.
    segment: Option<String>,
    members: BTreeSet<u64>,
}

fn numbered<T: std::str::FromStr + Ord>(named: &BTreeSet<String>, prefix: &str) -> BTreeSet<T> {
    named.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()).collect()
}

/// Returns the keys that a request writes, and with `or_reads` also those that it reads.
fn keys_of(request: ScriptedRequest, or_reads: bool) -> Vec<KeyRange> {
    let range = |keys: Keys| vec![KeyRange::span(keys.from, keys.to)];
    match request {
        ScriptedRequest::Put { key, .. } => range(Keys::one(&key)),
        ScriptedRequest::Delete { keys, .. } => range(keys),
        ScriptedRequest::Read(read) if or_reads => range(read.keys),
        ScriptedRequest::Watch(watch) if or_reads => range(watch.keys),
        ScriptedRequest::Txn(txn) => {
            txn.then.into_iter().chain(txn.otherwise).flat_map(|it| keys_of(it, or_reads)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the path of the segment that a message names, by that path or by its hexadecimal number.
fn segment_in(message: &str) -> Option<String> {
    let mut rests = ["wal/", "segment "].into_iter().flat_map(|before| message.split(before).skip(1));
    let number =
        rests.find_map(|rest| u32::from_str_radix(rest.split(|c: char| !c.is_alphanumeric()).next()?, 16).ok())?;
    Some(format!("wal/{number:016x}.seg"))
}

impl Objects {
    /// `named` has the identifiers in the failure's `message`, and `members` the members in question.
    pub fn of(trace: &[Line], message: &str, named: &BTreeSet<String>, members: &BTreeSet<u64>) -> Objects {
        let is_named = |line: &&Line| match line.kind() {
            "call" => named.contains(&format!("op{}", line.number("op"))),
            kind => kind == "watch" && named.contains(&format!("watch{}", line.number("watch"))),
        };
        let requests = trace.iter().filter(is_named).filter_map(|line| ScriptedRequest::parse(line.text("what")).ok());
        let asked = Vec::from_iter(requests.flat_map(|request| keys_of(request, true)));
        // A key in the message is more precise than the range that a client has asked for.
        let quoted = message.split('"').skip(1).step_by(2).filter(|text| !text.contains('\\')).map(str::as_bytes);
        let quoted = quoted.filter(|key| asked.iter().any(|keys| keys.contains(key)));
        let quoted = Vec::from_iter(quoted.map(|key| KeyRange::one(key.to_vec())));
        let keys = if quoted.is_empty() { asked } else { quoted };
        let index = numbered(named, "i").pop_last().or_else(|| {
            // A message about a watch ends with the event that was due, as in `b"key" at r7`.
            let due = message.rsplit_once("\" at r").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
            let wanted = due.or(numbered::<u64>(named, "r").pop_last()).filter(|revision| 1 < *revision);
            let creates = |line: &&Line| line.kind() == "applied" && Some(line.number("revision")) == wanted;
            trace.iter().find(creates).map(|line| line.number("index"))
        });
        Objects {
            keys,
            leases: numbered(named, "lease"),
            index,
            segment: segment_in(message),
            members: members.clone(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.leases.is_empty() && self.index.is_none() && self.segment.is_none()
    }

    /// Whether the request with this text can change one of the keys, or their history.
    pub fn are_changed_by(&self, request: &str) -> bool {
        let overlaps = |keys: &KeyRange| self.keys.iter().any(|own| own.contains(&keys.key) || keys.contains(&own.key));
        !self.keys.is_empty()
            && ScriptedRequest::parse(request)
                .is_ok_and(|it| matches!(it, ScriptedRequest::Compact(_)) || keys_of(it, false).iter().any(overlaps))
    }

    /// Returns the last event of each kind with which a member has handled one of the objects, and its description.
    pub fn history<'a>(&self, trace: &[&'a Line]) -> Vec<(&'a Line, String)> {
        let mut last = BTreeMap::new();
        let mut reached = BTreeMap::new();
        let index = self.index.unwrap_or(u64::MAX);
        for &line in trace {
            let kind = line.kind();
            let node = line.number("node");
            let own = line.number("index");
            let is_member = self.members.is_empty() || self.members.contains(&node);
            let mut passes = || reached.insert((kind, node), own).unwrap_or(0) < index && index <= own;
            let segment = self.segment.as_deref().filter(|path| *path == line.text("path"));
            let text = match kind {
                "keep_alive" if line.get("lease").as_i64().is_some_and(|it| self.leases.contains(&it)) => {
                    format!("receives, as the leader, its last keep-alive for lease L{}", line.get("lease"))
                }
                _ if !is_member => continue,
                "appended" if (line.number("first")..=line.number("last")).contains(&index) => {
                    format!("appends {}", line.text("text").replace(char::is_control, "?"))
                }
                "durable" if 0 < own && passes() => format!("has i{index} on disk"),
                "applied" if own == index => {
                    format!("applies i{index}, and is at revision {}", line.number("revision"))
                }
                "booted" if index <= line.number("applied") => {
                    format!("loads a checkpoint at i{}", line.number("applied"))
                }
                "placed" if let Some(path) = segment => format!("writes to {path} for the last time"),
                "file_removed" if let Some(path) = segment => format!("releases {path}"),
                "checkpoint" if self.segment.is_some() => format!("writes its last checkpoint, at i{own}"),
                "checkpoint" if passes() => format!("writes a checkpoint at i{own}"),
                _ => continue,
            };
            last.insert((kind, if self.members.is_empty() { 0 } else { node }), (line, format!("n{node} {text}")));
        }
        last.into_values().collect()
    }
}
