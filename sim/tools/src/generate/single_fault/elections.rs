//! Single faults that check when members campaign, step down or exit. Each begins with n1 as the leader.

use evenkeel_scenario::Selector::{Node, Others};

use super::{BRIEF_REQUEST, Run, START};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::value::{numbered, one_way, two_way};
use crate::generate::verb::Verb;

/// The votes that n2 requests or grants.
const VOTES_OF_N2: &str = "count(net.sent('raft.vote') on n2)";

/// The other followers do not mistake the exit for the leader's, and the shortened first election timeout does not expire.
pub(super) fn follower_restarts(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.lead_from_n1(numbered(&[1, 3]));
    let restart = run.step(START, Verb::Restart).with("node", Node(2)).with("kind", "kill");
    run.repeat(restart.with("down", run.range(0.1, 0.3)), 1.3, 6);
    run.expect("no member campaigns", "count(net.sent('raft.vote'))", "== 0");
    run.expect_served_within(BRIEF_REQUEST);
}

/// Election timeouts are random, and between one and two times the configured one. Eleven of them fit into the period in fewer
/// than one of 100,000 runs.
pub(super) fn follower_is_isolated(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 12.0;
    run.lead_from_n1(Node(1));
    run.draft.clients[0].set("rate", 5);
    run.add(run.step(START, Verb::Cut).with("link", two_way(Node(2), Others)));
    let peers = run.nodes() - 1;
    run.expect("the follower keeps campaigning", VOTES_OF_N2, &format!(">= {}", 5 * peers));
    run.expect("election timeouts are random", VOTES_OF_N2, &format!("<= {}", 10 * peers));
    run.expect_leader_stays();
}

/// A follower warns about its full disk. It then waits for two more election timeouts, so that another member wins.
pub(super) fn full_follower_is_isolated(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 9.0;
    run.lead_from_n1(Node(1));
    run.draft.cluster.set("segment_bytes", 32 << 10);
    run.draft.clients[0].set("mix", table! { put = 1 });
    run.draft.clients[0].set("value_size", 400..800);
    run.add(run.step(START, Verb::Disk).with("node", Node(2)).with("error", "enospc"));
    let cut = table! { after = "log.warning on n2", delay = run.time(0.2), do = Verb::Cut };
    run.add(cut.with("link", two_way(Node(2), Others)).with("for", run.time(2.6)));
    run.expect("the follower logs a warning", "count(log.warning on n2)", ">= 1");
    run.expect("the follower backs off", VOTES_OF_N2, "== 0");
}

/// The followers receive heartbeats but no entries, so only the leader itself can end its term.
pub(super) fn entries_are_dropped(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    // The leader waits for at least two election timeouts, and one more second for the entries in flight.
    let resigned = START + 2.5 + 1_000.0 / run.election_ms;
    run.period.1 = resigned + 2.0;
    run.lead_from_n1(numbered(&[2, 3]));
    run.draft.set_limit("following_patience", 1_000);
    run.add(run.step(START, Verb::Cut).with("link", one_way(Node(1), Others)).with("match", "raft.append"));
    run.expect_elections(1);
    run.expect("the leader logs a warning", "count(log.warning on n1)", ">= 1");
    run.expect_at_end("writes resume", format!("writes(w) in {} >= 1", run.range(resigned, run.period.1)));
}

/// A member that was removed during a partition asks each peer in turn, so it exits if it can reach any of them.
pub(super) fn removed_member_reaches_one_peer(run: &mut Run, choices: &mut Choices) {
    run.draft.cluster.set("nodes", 4);
    run.period.1 = START + 7.0;
    run.lead_from_n1(Node(1));
    run.draft.clients[0].set("rate", 5);
    run.draft.set_limit("healthy_for", 1);
    let reachable = choices.pick("single/reachable", &[1, 3, 4]);
    for peer in [1, 3, 4] {
        let cut = run.step(START, Verb::Cut).with("link", two_way(Node(2), Node(peer)));
        run.add(if peer == reachable { cut.with("for", run.time(1.5)) } else { cut });
    }
    run.add(run.step(START + 0.2, Verb::Member).with("change", "remove").with("node", Node(2)));
    run.expect("the removed member exits", "count(exit(code == 0))", "== 1");
}
