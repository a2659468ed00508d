//! Judges the health of a cluster, and says what to do next. `docs/incidents.md` lists the findings.

use std::cmp::Reverse;
use std::time::Duration;

use evenkeel_proto::etcdserverpb::AlarmType;
use evenkeel_proto::top::{MemberStatus, Row};
use serde_json::{Value, json};

use super::calls::{Rate, number};
use super::members::{Cluster, Link, Member, milliseconds};
use crate::cli::table::printable;
use crate::commands::util::status::size;

/// A disk or a link that takes this long delays clients noticeably.
const NOTICEABLE: Duration = Duration::from_millis(25);
const SLOW_DISK: Duration = Duration::from_millis(100);
/// A link is too slow if its round trip takes this many heartbeat intervals.
const SLOW_LINK_HEARTBEATS: f64 = 1.5;
const LAG_ENTRIES: u64 = 1_000;
const QUOTA_PERCENT: u64 = 80;
/// The rates of one client that are worth a note. Many clusters sustain them, so they do not affect the verdict.
const MANY_GRANTS: f64 = 20.0;
const MANY_CALLS: f64 = 1_000.0;
const MANY_BYTES: u64 = 10_000_000;
/// The results that a client does not cause by its own mistake.
const OUTAGES: [&str; 4] = ["Unavailable", "DeadlineExceeded", "ResourceExhausted", "DataLoss"];
/// The number of findings that are printed as text.
const SHOWN_FINDINGS: usize = 3;
const LIMIT_IT: &str = "If that is not intended, stop that client or limit it with --client-limits-file.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Healthy,
    Unknown,
    Degraded,
    Failing,
}

impl Health {
    pub fn exit_code(self) -> u8 {
        match self {
            Health::Healthy => 0,
            Health::Unknown => 1,
            Health::Degraded => 3,
            Health::Failing => 4,
        }
    }
}

struct Finding {
    health: Health,
    problem: String,
    next: &'static str,
}

pub struct Verdict {
    /// The worst one comes first. Among equally bad ones, a cause precedes its effects.
    findings: Vec<Finding>,
    spare_voters: Option<usize>,
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    Vec::from_iter(members.into_iter().map(|member| member.name.as_str())).join(", ")
}

/// Names the member that all links have in common, or else the links.
fn place(links: &[Link<'_>]) -> String {
    let is_common = |member: &&Member| links.iter().all(|(ends, _)| ends.iter().any(|end| end.id == member.id));
    match links[0].0.into_iter().find(is_common) {
        Some(member) if 1 < links.len() => format!("between {} and its peers", member.name),
        _ => Vec::from_iter(links.iter().map(|([one, other], _)| format!("between {} and {}", one.name, other.name)))
            .join(", "),
    }
}

impl Verdict {
    /// `reader` is the client that has read the most bytes, with its bytes per second.
    pub fn new(cluster: &Cluster, rates: &[Rate], reader: Option<(&Row, f64)>) -> Verdict {
        let spare_voters = cluster.spare_voters().filter(|_| cluster.leader != 0);
        let mut verdict = Verdict { findings: Vec::new(), spare_voters };
        if cluster.members.is_empty() {
            let next = "That needs release 0.5.0. Use `etcdctl endpoint status --cluster`.";
            verdict.add(Health::Unknown, "no member reports its state".into(), next);
        } else {
            verdict.judge_quorum(cluster);
            verdict.judge_alarms(cluster);
            verdict.judge_links(cluster);
            cluster.members.iter().for_each(|member| verdict.judge_member(member, cluster));
        }
        verdict.judge_clients(rates, reader);
        verdict.findings.sort_by_key(|finding| Reverse(finding.health));
        verdict
    }

    fn add(&mut self, health: Health, problem: String, next: &'static str) {
        self.findings.push(Finding { health, problem, next });
    }

    fn judge_quorum(&mut self, cluster: &Cluster) {
        let voters = cluster.voters().count();
        let up = cluster.voters().filter(|voter| voter.is_up).count();
        let down = names(cluster.members.iter().filter(|member| !member.is_up));
        if up < cluster.quorum() {
            let problem =
                format!("no leader can be elected, because only {up} of {voters} voters can be reached; down: {down}");
            let next = "Start the members that are down, or repair their network. If their data is lost, follow docs/recovery.md.";
            return self.add(Health::Failing, problem, next);
        }
        if cluster.leader == 0 {
            let next = "Fix the other findings. Without any, read the members' logs and docs/recovery.md.";
            self.add(Health::Failing, format!("there is no leader, although {up} of {voters} voters are up"), next);
        } else if cluster.spare_voters().is_none() {
            self.add(Health::Failing, "too few voters can accept writes".into(), "Fix the other findings.");
        }
        if !down.is_empty() {
            let next = "Start that member, or replace it as in docs/membership.md. Stop no other member.";
            self.add(Health::Degraded, format!("neither `top` nor a peer can reach {down}"), next);
        }
    }

    fn judge_alarms(&mut self, cluster: &Cluster) {
        let used = cluster.members.iter().filter_map(Member::quota_used).max().unwrap_or(0);
        let free_space = "Compact, after deleting unneeded keys, or raise --quota-backend-bytes.";
        if cluster.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Nospace) {
            let next = match used < QUOTA_PERCENT {
                true => "There is space again, so run `etcdctl alarm disarm`.",
                false => {
                    "Compact, after deleting unneeded keys, or raise --quota-backend-bytes. Then run `etcdctl alarm disarm`."
                }
            };
            self.add(
                Health::Failing,
                format!("writes are refused by the NOSPACE alarm; {used}% of the quota is used"),
                next,
            );
        } else if QUOTA_PERCENT <= used {
            self.add(Health::Degraded, format!("{used}% of the quota is used"), free_space);
        }
        // A member that knows of its own corruption reports an alarm that affects no other member.
        let is_own =
            |id| cluster.members.iter().any(|it| it.id == id && it.status.as_ref().is_some_and(|it| it.is_corrupt));
        if cluster.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt && !is_own(alarm.member_id)) {
            let next = "Delete no files, and follow docs/recovery.md.";
            self.add(Health::Failing, "writes are refused by the CORRUPT alarm".into(), next);
        }
    }

    fn judge_links(&mut self, cluster: &Cluster) {
        let (measured, cut): (Vec<_>, Vec<_>) = cluster.links().into_iter().partition(|(_, trip)| trip.is_some());
        if !cut.is_empty() {
            let next =
                "Check the network and the peer certificates. `evenkeel util reachability` shows each direction.";
            self.add(Health::Degraded, format!("no message gets through in time {}", place(&cut)), next);
        }
        let Some(slowest) = measured.iter().filter_map(|(_, trip)| *trip).max().filter(|it| NOTICEABLE <= *it) else {
            return;
        };
        let slow = Vec::from_iter(measured.into_iter().filter(|(_, trip)| Some(slowest / 2) <= *trip));
        let heartbeats = cluster.members.iter().flat_map(|member| &member.status).map(|it| it.heartbeat_interval_ms);
        let heartbeat = Duration::from_millis(heartbeats.max().unwrap_or(0));
        let health = if slowest < heartbeat.mul_f64(SLOW_LINK_HEARTBEATS) { Health::Healthy } else { Health::Degraded };
        let problem = format!("the network is slow {}: a round trip takes {}", place(&slow), milliseconds(slowest));
        self.add(
            health,
            problem,
            "Check those links. If the distance explains it, raise --heartbeat-interval to that time.",
        );
    }

    fn judge_member(&mut self, member: &Member, cluster: &Cluster) {
        let (name, Some(MemberStatus { is_corrupt, is_disk_full, has_invalid_limits, leader, .. })) =
            (&member.name, &member.status)
        else {
            return;
        };
        if *is_corrupt {
            let next = "Delete no files. It repairs itself from its peers; if it does not, follow docs/recovery.md.";
            self.add(Health::Degraded, format!("the data of {name} is corrupt"), next);
        }
        if *is_disk_full {
            let next = "Free space on its file system, but delete nothing in its data directory. It needs no restart.";
            self.add(Health::Degraded, format!("the disk of {name} is full"), next);
        }
        if let Some(time) = member.disk().filter(|time| NOTICEABLE <= *time) {
            let health = if time < SLOW_DISK { Health::Healthy } else { Health::Degraded };
            let next = "Check that disk and what else uses it, or move the member to a faster one.";
            self.add(health, format!("the disk of {name} is slow: a sync takes {}", milliseconds(time)), next);
        }
        if *leader == 0 && cluster.leader != 0 {
            self.add(
                Health::Degraded,
                format!("{name} has lost contact with the leader"),
                "Read its log, and check its network.",
            );
        }
        if *has_invalid_limits {
            let next = "Correct the file. The member's log names the mistake, and it will not restart with it.";
            self.add(Health::Degraded, format!("{name} cannot use its --client-limits-file"), next);
        }
        if let Some(lag @ LAG_ENTRIES..) = member.lag {
            let next = "Wait if it has just started. Otherwise check its CPU, disk and network.";
            self.add(Health::Degraded, format!("{name} is {lag} entries behind"), next);
        }
    }

    fn judge_clients(&mut self, rates: &[Rate], reader: Option<(&Row, f64)>) {
        let mut note = |problem, next| self.add(Health::Healthy, problem, next);
        let describe = |it: &Rate| format!("{} {} calls a second from {}", number(it.per_second), it.call, it.client);
        if let Some((row, bytes)) = reader.filter(|(_, bytes)| MANY_BYTES <= *bytes as u64) {
            note(format!("{} reads {} a second", printable(&row.name), size(bytes as u64)), LIMIT_IT);
        }
        let is_flood = |it: &&Rate| it.per_second >= if it.call == "LeaseGrant" { MANY_GRANTS } else { MANY_CALLS };
        if let Some(flood) = rates.iter().filter(|it| it.result != "Limited" && !it.call.is_empty()).find(is_flood) {
            note(format!("there are {}", describe(flood)), LIMIT_IT);
        }
        if let Some(limited) = rates.iter().find(|it| it.result == "Limited") {
            note(
                format!("--client-limits-file rejects {}", describe(limited)),
                "Remove the rule once the client behaves.",
            );
        }
        if let Some(failing) = rates.iter().find(|it| it.call != "Health" && OUTAGES.contains(&it.result.as_str())) {
            note(format!("{} fail: {}", describe(failing), failing.error), "Look up the error in docs/operating.md.");
        }
    }

    pub fn health(&self) -> Health {
        self.findings.first().map_or(Health::Healthy, |finding| finding.health)
    }

    /// Returns the verdict, the worst findings, and the step for the first of them.
    pub fn lines(&self) -> Vec<String> {
        let health = self.health();
        let mut findings = self.findings.iter().take(SHOWN_FINDINGS);
        let mut lines = vec![match findings.next() {
            None => "Healthy: there is nothing to do.".to_owned(),
            Some(first) if health == Health::Healthy => format!("Healthy, but {}.", first.problem),
            Some(first) => format!("{health:?}: {}.", first.problem),
        }];
        lines.extend(self.findings.first().map(|first| format!("Next: {}", first.next)));
        lines.extend(findings.map(|finding| format!("Also: {}.", finding.problem)));
        lines.extend(self.spare_voters.map(|spare| match spare {
            0 => "No more members may fail.".to_owned(),
            1 => "1 more member may fail.".to_owned(),
            _ => format!("{spare} more members may fail."),
        }));
        lines
    }

    pub fn json(&self) -> Value {
        let name = |health: Health| format!("{health:?}").to_lowercase();
        let finding = |it: &Finding| json!({"health": name(it.health), "problem": it.problem, "next": it.next});
        json!({
            "health": name(self.health()),
            "findings": Vec::from_iter(self.findings.iter().map(finding)),
            "membersThatMayFail": self.spare_voters.unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::etcdserverpb as pb;
    use evenkeel_proto::top::{RoundTrip, SampleResponse};

    use super::*;

    type Samples = Vec<SampleResponse>;

    /// Judges three healthy members after a change to their samples.
    fn judge(change: impl FnOnce(&mut Samples)) -> (Health, String) {
        let members = Vec::from_iter((1..=3).map(|id| pb::Member { id, name: format!("n{id}"), ..Default::default() }));
        let sample = |member_id| {
            let round_trips =
                (1..=3).filter(|peer| *peer != member_id).map(|peer| RoundTrip { peer, micros: 500 }).collect();
            let sizes =
                MemberStatus { used_bytes: 10, quota_bytes: 100, heartbeat_interval_ms: 100, ..Default::default() };
            let status = Some(MemberStatus { leader: 1, members: members.clone(), round_trips, ..sizes });
            SampleResponse {
                header: Some(pb::ResponseHeader { member_id, ..Default::default() }),
                status,
                ..Default::default()
            }
        };
        let mut samples = Vec::from_iter((1..=3).map(sample));
        change(&mut samples);
        let verdict = Verdict::new(&Cluster::new(&samples, &[]), &[], None);
        (verdict.health(), verdict.lines().join("\n"))
    }

    fn each(samples: &mut Samples, change: impl Fn(u64, &mut MemberStatus)) {
        samples.iter_mut().for_each(|it| change(it.header.unwrap().member_id, it.status.as_mut().unwrap()));
    }

    fn stop(samples: &mut Samples, id: u64) {
        samples.retain(|sample| sample.header.unwrap().member_id != id);
        each(samples, |_, status| status.round_trips.retain(|trip| trip.peer != id));
    }

    fn delay_n3(samples: &mut Samples, micros: u64) {
        each(samples, |id, it| {
            it.round_trips.iter_mut().filter(|it| id == 3 || it.peer == 3).for_each(|it| it.micros = micros)
        });
    }

    fn alarm(samples: &mut Samples, alarm: AlarmType) {
        each(samples, |_, status| status.alarms = vec![pb::AlarmMember { member_id: 2, alarm: alarm.into() }]);
    }

    #[test]
    fn each_fault_is_named_with_its_member() {
        use Health::*;
        let cases: [(fn(&mut Samples), _, _); _] = [
            (|_| {}, Healthy, "nothing to do.\n1 more member may fail"),
            (|all| all.truncate(1), Healthy, "1 more member may fail"),
            (|all| all[2].status = None, Healthy, "1 more member may fail"),
            (|all| all.iter_mut().for_each(|it| it.status = None), Unknown, "no member reports"),
            (|all| stop(all, 3), Degraded, "reach n3.\nNext: Start"),
            (|all| stop(all, 3), Degraded, "No more members may fail"),
            (
                |all| [2, 3].into_iter().for_each(|id| stop(all, id)),
                Failing,
                "only 1 of 3 voters can be reached; down: n2, n3",
            ),
            (|all| each(all, |_, it| it.leader = 0), Failing, "no leader, although 3 of 3"),
            (|all| each(all, |id, it| it.leader = u64::from(id != 3)), Degraded, "n3 has lost contact"),
            (
                |all| each(all, |id, it| it.round_trips.retain(|it| id + it.peer != 5)),
                Degraded,
                "in time between n2 and n3",
            ),
            (|all| delay_n3(all, 60_000), Healthy, "slow between n3 and its peers: a round trip takes 60 ms"),
            (|all| delay_n3(all, 300_000), Degraded, "slow between n3 and its peers"),
            (|all| each(all, |id, it| it.disk_micros = id * 40_000), Degraded, "Degraded: the disk of n3 is slow"),
            (|all| each(all, |id, it| it.is_disk_full = id == 2), Degraded, "the disk of n2 is full"),
            (|all| each(all, |id, it| it.is_disk_full = id != 2), Failing, "too few voters"),
            (|all| each(all, |id, it| it.earlier_commit_index = id * 1_000), Degraded, "n1 is 3000 entries behind"),
            (|all| each(all, |id, it| it.has_invalid_limits = id == 2), Degraded, "n2 cannot use its --client-limits"),
            (|all| each(all, |_, it| it.used_bytes = 85), Degraded, "85% of the quota"),
            (|all| alarm(all, AlarmType::Nospace), Failing, "There is space again"),
            (|all| alarm(all, AlarmType::Corrupt), Failing, "CORRUPT alarm"),
            (
                |all| _ = (alarm(all, AlarmType::Corrupt), each(all, |id, it| it.is_corrupt = id == 2)),
                Degraded,
                "data of n2",
            ),
        ];
        for (fault, health, text) in cases {
            let verdict = judge(fault);
            assert!(verdict.0 == health && verdict.1.contains(text), "{text}: {verdict:?}");
        }
    }
}
