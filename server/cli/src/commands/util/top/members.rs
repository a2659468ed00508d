//! The state of each member, combined from what all members have reported.

use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::top::{MemberStatus, SampleResponse};
use serde_json::{Value, json};

use crate::cli::table::printable;

pub const HEADINGS: [&str; 8] = ["MEMBER", "ROLE", "LAG", "DISK", "PEERS", "QUOTA", "ALARMS", "RELEASE"];

pub struct Member {
    pub id: u64,
    pub name: String,
    pub is_learner: bool,
    /// Whether it has responded to `top` or to a peer.
    pub is_up: bool,
    /// What it says about itself, unless it cannot be queried or runs an older release.
    pub status: Option<MemberStatus>,
    /// The entries that were committed before the interval, and that it had not applied after it.
    pub lag: Option<u64>,
}

impl Member {
    pub fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.leader == self.id)
    }

    /// Whether the cluster can count on its vote and its disk, as far as is known.
    fn is_serving(&self) -> bool {
        self.is_up && self.status.as_ref().is_none_or(|it| it.leader != 0 && !it.is_disk_full && !it.is_corrupt)
    }

    pub fn disk(&self) -> Option<Duration> {
        self.status.as_ref().map(|status| Duration::from_micros(status.disk_micros))
    }

    fn round_trip_to(&self, peer: u64) -> Option<Duration> {
        let trips = &self.status.as_ref()?.round_trips;
        trips.iter().find(|trip| trip.peer == peer).map(|trip| Duration::from_micros(trip.micros))
    }

    /// The used share of the quota, in percent.
    pub fn quota_used(&self) -> Option<u64> {
        self.status.as_ref().and_then(|status| (100 * status.used_bytes).checked_div(status.quota_bytes))
    }
}

/// Two members that are both up, and the round trip between them if there is any.
pub type Link<'a> = ([&'a Member; 2], Option<Duration>);

pub struct Cluster {
    /// Empty if no member reports its state.
    pub members: Vec<Member>,
    pub alarms: Vec<pb::AlarmMember>,
    /// The leader of the highest term that has one, or 0.
    pub leader: u64,
}

impl Cluster {
    /// `others` are the IDs of members that have responded without a sample, such as those that run etcd.
    pub fn new(samples: &[SampleResponse], others: &[u64]) -> Cluster {
        let header = |sample: &SampleResponse| sample.header.unwrap_or_default();
        let statuses = || samples.iter().filter_map(|sample| Some((header(sample), sample.status.as_ref()?)));
        let newest = statuses().map(|it| it.1).max_by_key(|it| it.applied_index).cloned().unwrap_or_default();
        let committed = statuses().map(|it| it.1.earlier_commit_index).max().unwrap_or(0);
        let member = |listed: &pb::Member| {
            let sample = samples.iter().find(|sample| header(sample).member_id == listed.id);
            let status = sample.and_then(|sample| sample.status.clone());
            let is_heard = statuses().flat_map(|it| &it.1.round_trips).any(|trip| trip.peer == listed.id);
            Member {
                id: listed.id,
                name: if listed.name.is_empty() {
                    format!("{:x}", listed.id)
                } else {
                    printable(listed.name.as_bytes())
                },
                is_learner: listed.is_learner,
                is_up: sample.is_some() || is_heard || others.contains(&listed.id),
                lag: status.as_ref().map(|status| committed.saturating_sub(status.applied_index)),
                status,
            }
        };
        let mut members = Vec::from_iter(newest.members.iter().map(member));
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let led = statuses().filter(|it| it.1.leader != 0).max_by_key(|it| it.0.raft_term);
        Cluster { members, alarms: newest.alarms, leader: led.map_or(0, |it| it.1.leader) }
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    pub fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// Returns how many more voters may fail, or `None` if too few serve already.
    pub fn spare_voters(&self) -> Option<usize> {
        self.voters().filter(|voter| voter.is_serving()).count().checked_sub(self.quorum())
    }

    /// Returns the links between the members that are up. A link counts only if it has been measured, or if both ends have tried.
    pub fn links(&self) -> Vec<Link<'_>> {
        let up = Vec::from_iter(self.members.iter().filter(|member| member.is_up));
        let mut links = Vec::new();
        for (position, one) in up.iter().copied().enumerate() {
            for other in up[position + 1..].iter().copied() {
                let trip = one.round_trip_to(other.id).into_iter().chain(other.round_trip_to(one.id)).min();
                if trip.is_some() || (one.status.is_some() && other.status.is_some()) {
                    links.push(([one, other], trip));
                }
            }
        }
        links
    }

    /// The round trip from a member to its nearest peer, which is long only if the member itself is the cause.
    fn nearest_peer(&self, member: &Member) -> Option<Duration> {
        let own = self.links().into_iter().filter(|(ends, _)| ends.iter().any(|end| end.id == member.id));
        own.filter_map(|(_, trip)| trip).min()
    }

    fn role(&self, member: &Member) -> &'static str {
        match &member.status {
            _ if !member.is_up => "down",
            Some(status) if status.leader == 0 => "no leader",
            _ if member.is_leader() || member.id == self.leader => "leader",
            _ if member.is_learner => "learner",
            _ => "follower",
        }
    }

    fn alarms_of(&self, member: &Member) -> Vec<&'static str> {
        let is_own = |alarm: &&pb::AlarmMember| [0, member.id].contains(&alarm.member_id);
        let mut alarms = Vec::from_iter(self.alarms.iter().filter(is_own).map(|alarm| alarm.alarm().as_str_name()));
        alarms.extend(member.status.iter().filter(|status| status.is_corrupt).map(|_| "CORRUPT"));
        alarms.extend(member.status.iter().filter(|status| status.is_disk_full).map(|_| "DISKFULL"));
        alarms.sort_unstable();
        alarms.dedup();
        alarms
    }

    /// Returns one row for each member, with a cell for each of the [`HEADINGS`].
    pub fn rows(&self) -> impl Iterator<Item = Vec<String>> {
        self.members.iter().map(|member| {
            let alarms = self.alarms_of(member);
            let cells = [
                Some(member.name.clone()),
                Some(self.role(member).to_owned()),
                member.lag.map(|lag| lag.to_string()),
                member.disk().map(milliseconds),
                self.nearest_peer(member).map(milliseconds),
                member.quota_used().map(|percent| format!("{percent}%")),
                (!alarms.is_empty()).then(|| alarms.join(",")),
                member.status.as_ref().map(|status| printable(status.release.as_bytes())),
            ];
            cells.map(|cell| cell.unwrap_or_else(|| "-".into())).into()
        })
    }

    pub fn json(&self) -> Value {
        let member = |member: &Member| {
            let status = member.status.as_ref();
            json!({
                "id": format!("{:x}", member.id),
                "name": member.name,
                "role": self.role(member),
                "lagEntries": member.lag,
                "diskSeconds": member.disk().map(|time| time.as_secs_f64()),
                "nearestPeerSeconds": self.nearest_peer(member).map(|time| time.as_secs_f64()),
                "usedBytes": status.map(|status| status.used_bytes),
                "quotaBytes": status.map(|status| status.quota_bytes),
                "alarms": self.alarms_of(member),
                "release": status.map(|status| &status.release),
            })
        };
        self.members.iter().map(member).collect()
    }
}

pub fn milliseconds(time: Duration) -> String {
    let milliseconds = time.as_secs_f64() * 1e3;
    format!("{milliseconds:.*} ms", usize::from(milliseconds < 9.95))
}
