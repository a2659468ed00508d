//! Drills that take the place of a member's peers, and check each of its responses.
//!
//! Real members tolerate many wrong responses. A pre-vote that should have been refused or an imprecise hint only costs time, so
//! no invariant of the whole cluster shows it.

use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::peers::message::Content;
use evenkeel_proto::peer::Ask;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::message::{Body, Message};
use evenkeel_raft::{Entry, Index, NodeId, Payload, Term};
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use tracing::Level;

use super::cluster::{DrillCluster, PROMPT, ScriptedPeer};
use super::{MustSucceed, require_equal, require_logged, require_within};

const COMMITTED: &str = "etcd_server_proposals_committed_total";
const TERM: &str = "evenkeel_raft_term";
/// A member that has not responded after this time has ignored the message.
const IGNORED: Duration = Duration::from_millis(100);

/// The model of a follower that has recently heard from its leader, if it has one. Peers are identified by their position.
struct Follower {
    term: Term,
    vote: Option<usize>,
    leader: Option<usize>,
    /// The term of each entry, by index.
    log: Vec<Term>,
    commit: Index,
}

impl Follower {
    fn last(&self) -> (Term, Index) {
        (self.log[self.log.len() - 1], Index(self.log.len() as u64 - 1))
    }

    fn learn(&mut self, term: Term) {
        if self.term < term {
            (self.term, self.vote, self.leader) = (term, None, None);
        }
    }

    /// Returns the response that is due, if any.
    fn respond(&mut self, from: usize, Message { term, body }: Message) -> Option<Message> {
        let body = match body {
            Body::VoteRequest { pre_vote, last_index, last_term, force } => {
                let keeps_leader = !force && self.leader.is_some_and(|leader| leader != from);
                let is_up_to_date = self.last() <= (last_term, last_index);
                if pre_vote {
                    let granted = self.term < term && is_up_to_date && !keeps_leader;
                    let term = if granted { term } else { self.term };
                    return Some(Message { term, body: Body::VoteResponse { pre_vote, granted } });
                }
                if self.term < term && keeps_leader {
                    return None;
                }
                self.learn(term);
                let may_vote = self.vote.map_or(self.leader.is_none(), |vote| vote == from);
                let granted = term == self.term && may_vote && is_up_to_date;
                self.vote = self.vote.or(granted.then_some(from));
                Body::VoteResponse { pre_vote, granted }
            }
            // This response only tells a former leader the current term.
            Body::AppendRequest { .. } if term < self.term => Body::AppendAccepted { matched: Index(0) },
            Body::AppendRequest { prev_index, prev_term, entries, commit, .. } => {
                self.learn(term);
                self.leader = Some(from);
                self.append(prev_index, prev_term, &entries, commit)
            }
            other => unreachable!("the drill does not send {other:?}"),
        };
        Some(Message { term: self.term, body })
    }

    fn append(&mut self, prev_index: Index, prev_term: Term, entries: &[Entry], commit: Index) -> Body {
        let prev = prev_index.0 as usize;
        if self.log.get(prev) != Some(&prev_term) {
            let hint = self.log.iter().take(prev + 1).rposition(|term| *term <= prev_term);
            let hint = hint.expect("all logs have the committed entries");
            let hint_index = Index(hint as u64);
            let hint_term = self.log[hint];
            return Body::AppendRejected { prev_index, hint_index, hint_term, needs_snapshot: false };
        }
        for (index, entry) in (prev + 1..).zip(entries) {
            if self.log.get(index) != Some(&entry.term) {
                self.log.truncate(index);
                self.log.push(entry.term);
            }
        }
        let last = Index((prev + entries.len()) as u64);
        self.commit = self.commit.max(commit.min(last));
        Body::AppendAccepted { matched: self.commit.max(last) }
    }
}

/// Returns an append of at most `count` entries after `prev`, from the leader with this log.
fn append(log: &[Term], prev: u64, count: u64, commit: u64) -> Message {
    let entries = (0..).zip(log).skip(prev as usize + 1).take(count as usize);
    let entries = entries.map(|(index, &term)| Entry { term, index: Index(index), payload: Payload::Empty }).collect();
    let prev_index = Index(prev);
    let prev_term = log[prev as usize];
    let commit = Index(commit);
    Message {
        term: log[log.len() - 1],
        body: Body::AppendRequest { prev_index, prev_term, entries, commit, quiet: false },
    }
}

/// Returns a vote request whose term and last entry are close to the follower's.
fn vote_request(side: &SideCluster<'_>, follower: &Follower) -> Message {
    let near = |number: u64| number + side.below("offset", 3) - 1;
    let term = near(follower.term.0).max(2);
    let (last_term, last_index) = follower.last();
    let last_term = Term(near(last_term.0).clamp(1, term - 1));
    let last_index = Index(near(last_index.0));
    let (pre_vote, force) = [(true, false), (false, false), (false, true)][side.below("kind", 3) as usize];
    Message { term: Term(term), body: Body::VoteRequest { pre_vote, last_index, last_term, force } }
}

fn describe(message: Option<&Message>) -> String {
    let Some(Message { term, body }) = message else { return "no response".into() };
    let entry = |index: &Index, term: &Term| format!("entry {} (term {})", index.0, term.0);
    let vote = |pre_vote: &bool| if *pre_vote { "pre-vote" } else { "vote" };
    let text = match body {
        Body::VoteRequest { pre_vote, last_index, last_term, force } => {
            let forced = if *force { "forced " } else { "" };
            format!("a {forced}{} request with the last {}", vote(pre_vote), entry(last_index, last_term))
        }
        Body::VoteResponse { pre_vote, granted: true } => format!("a granted {}", vote(pre_vote)),
        Body::VoteResponse { pre_vote, granted: false } => format!("a refused {}", vote(pre_vote)),
        Body::AppendRequest { prev_index, prev_term, entries, commit, .. } => {
            let terms = Vec::from_iter(entries.iter().map(|entry| entry.term.0));
            format!(
                "an append of the terms {terms:?} after {} with commit index {}",
                entry(prev_index, prev_term),
                commit.0
            )
        }
        Body::AppendAccepted { matched } => format!("an acknowledgment up to entry {}", matched.0),
        Body::AppendRejected { prev_index, hint_index, hint_term, needs_snapshot: false } => {
            format!("a rejection of index {} with the hint {}", prev_index.0, entry(hint_index, hint_term))
        }
        other => format!("{other:?}"),
    };
    format!("{text} in term {}", term.0)
}

/// Sends a message, and returns the response.
async fn exchange(
    cluster: &DrillCluster<'_>,
    peer: &mut ScriptedPeer,
    message: Message,
) -> Result<Option<Message>, String> {
    peer.send(message);
    let response = peer.receive(|content| match content {
        Content::Raft(
            message @ Message {
                body: Body::VoteResponse { .. } | Body::AppendAccepted { .. } | Body::AppendRejected { .. },
                ..
            },
        ) => Some(message),
        _ => None,
    });
    cluster.within(IGNORED, response).await.transpose()
}

/// A follower gets the appends of changing leaders in any order, and vote requests between them. It must respond like the model.
/// It must stop when a leader contradicts a committed entry, even one that its log no longer has.
pub async fn random_messages(side: &SideCluster<'_>) -> Result<(), String> {
    const ROUNDS: u32 = 120;
    let flags = |config: &mut Config| (config.snapshot_count, config.snapshot_catchup_entries) = (1, 0);
    let mut cluster = DrillCluster::bootstrap(side, 3, flags).await?;
    let [first, second, member] = cluster.leader_first().await?;
    let start = cluster.metric(member, COMMITTED)?;
    let term = Term(cluster.metric(member, TERM)?);
    let mut peers = [
        cluster.replace_with_script(first, cluster.id(first), member)?,
        cluster.replace_with_script(second, cluster.id(second), member)?,
    ];
    cluster.sleep(PROMPT).await;
    // No message refers to an entry before `start`, so their terms do not matter.
    let mut log = vec![term; start as usize + 1];
    let mut commit = start;
    let mut leader = 0;
    let mut model = Follower { term, vote: None, leader: None, log: log.clone(), commit: Index(start) };
    let mut check = async |model: &mut Follower, from: usize, message: Message| {
        let request = describe(Some(&message));
        let due = model.respond(from, message.clone());
        let response = exchange(&cluster, &mut peers[from], message).await?;
        let actual = describe(response.as_ref());
        cluster.log([first, second][from], &format!("sends {request}, and gets {actual}"));
        require(response == due, || format!("{request} gets {actual} instead of {}", describe(due.as_ref())))
    };
    for _ in 0..ROUNDS {
        let mut term = model.term;
        if model.leader.is_none() || side.below("election", 5) == 0 {
            // The next leader has at least the committed entries.
            (term, leader) = (term.next(), side.below("leader", 2) as usize);
            log.truncate((commit + 1 + side.below("kept", log.len() as u64 - commit)) as usize);
        }
        log.extend(vec![term; 1 + side.below("entries", 2) as usize]);
        let last = log.len() as u64 - 1;
        let oldest = start.max(model.commit.0 - 2);
        if side.below("commit", 3) == 0 {
            commit = last;
        }
        let prev = last.min(oldest + side.below("prev", 7));
        let message = append(&log, prev, side.below("count", 10), commit);
        check(&mut model, leader, message.clone()).await?;
        for _ in 0..side.below("candidates", 4) {
            let request = vote_request(side, &model);
            check(&mut model, side.below("candidate", 2) as usize, request).await?;
        }
        if side.below("duplicate", 4) == 0 {
            check(&mut model, leader, message).await?;
        }
    }
    cluster.await_metrics(member, &[(COMMITTED, model.commit.0)]).await?;

    let kept = cluster.resource(member, "raft_log_entries") as u64;
    require_within("the length of the compacted log", kept, ..model.last().1.0 - start)?;
    log.truncate(start as usize + 1);
    log.push(model.term.next());
    peers[leader].send(append(&log, start, 1, start));
    cluster.require_exit(member, "the leader lacks entries that this member has committed").await
}

/// A member probes a silent link five times per election timeout. It responds to a peer that it does not know yet, and logs
/// each change of that peer's URLs. Only the leader may tell the peer that it was never added.
pub async fn unknown_peer(side: &SideCluster<'_>) -> Result<(), String> {
    const ELECTION: Duration = Duration::from_secs(1);
    let mut cluster = DrillCluster::bootstrap(side, 3, |config| config.heartbeat_interval = ELECTION / 20).await?;
    let [leader, follower, replaced] = cluster.leader_first().await?;
    cluster.client(follower).role_add("role").await.must_succeed("`role add`")?;
    let mut silent = cluster.replace_with_script(replaced, cluster.id(replaced), follower)?;
    let began = cluster.now();
    let mut probes = 0;
    while cluster.now() < began + 4 * ELECTION {
        let is_probe = |content| matches!(content, Content::Ask(Ask { question: Some(Question::LinkProbe(_)), .. }));
        cluster.promptly("the wait for a probe", silent.receive(|content| is_probe(content).then_some(()))).await?;
        // The members send further probes while they report the failure to each other.
        probes += u32::from(began + 2 * ELECTION < cluster.now());
    }
    require_within("the number of probes in two election timeouts", probes, 9..=12)?;

    let mut peer = cluster.replace_with_script(replaced, NodeId(1 + side.below("id", 1_000)), follower)?;
    let term = Term(cluster.metric(follower, TERM)?);
    let body = Body::VoteRequest { pre_vote: true, last_index: Index(1), last_term: term, force: false };
    let refusal = Message { term, body: Body::VoteResponse { pre_vote: true, granted: false } };
    let invalid = "no URL";
    let old = "http://10.0.0.250:2380";
    let new = "http://10.0.0.251:2380";
    for (url, responds, changes) in
        [(invalid, false, 0), (old, true, 1), (old, true, 0), (new, true, 1), (invalid, true, 0)]
    {
        peer.urls = vec![url.into()];
        let response = exchange(&cluster, &mut peer, Message { term: term.next(), body: body.clone() }).await?;
        require_equal(&format!("the response to a peer at {url:?}"), response, responds.then(|| refusal.clone()))?;
        require_logged(Level::INFO, &["not in the local membership yet", url], changes..=changes)?;
    }
    for (role, member) in [("leader", leader), ("follower", follower)] {
        let response = cluster.promptly("a peer's query", peer.query(&cluster.peer_urls(member)[0])).await?;
        // A build that cannot store roles reads only the first version, which must keep it from joining.
        let versions = (&*response.cluster_version, &*response.true_cluster_version);
        require_equal("the versions that a joining member sees", versions, ("99.2.0", "3.7.0"))?;
        require_equal(
            &format!("whether the {role} says that a peer was never added"),
            response.unknown,
            member == leader,
        )?;
    }
    Ok(())
}
