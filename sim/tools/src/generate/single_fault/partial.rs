//! Partial partitions, in which a quorum stays connected only through other members.

use evenkeel_scenario::Selector::{Leader, Node, Others};

use super::{BRIEF_REQUEST, Fault, Run, START, strict};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::value::{numbered, one_way, two_way};
use crate::generate::verb::Verb;

pub(super) const SITUATIONS: [(&str, Fault); 8] = [
    ("only a ring of one-way links works", only_a_ring_works),
    ("a link to the leader flaps", link_flaps),
    ("only a member with an outdated log reaches a quorum", outdated_member_is_the_hub),
    ("only a tree of links works", only_a_tree_works),
    ("the leader can send but not receive", leader_receives_nothing),
    ("an operator tries to remove the only relay", relay_is_not_removed),
    ("one member does not support relaying", relaying_is_not_agreed),
    ("a member is replaced while one of its links is broken", replacement_needs_a_relay),
];

/// The time for routes to form, and for two elections if that has taken too long.
const RECOVERY: f64 = 5.0;

impl Run {
    /// From `at` on, cuts each directed link for which `works` is false.
    fn keep_links(&mut self, at: f64, mut works: impl FnMut(u64, u64) -> bool) {
        for from in 1..=self.nodes() {
            let cut = Vec::from_iter((1..=self.nodes()).filter(|to| *to != from && !works(from, *to)));
            if !cut.is_empty() {
                self.add(self.step(at, Verb::Cut).with("link", one_way(Node(from), numbered(&cut))));
            }
        }
    }

    /// Gives each of these members its own clients, and expects that they are served again after a fault at `at`.
    fn expect_each_served(&mut self, members: impl Iterator<Item = u64>, at: f64) {
        self.period = (at + RECOVERY, at + RECOVERY + 2.0);
        let clients = self.draft.clients.remove(0).with("timeout", self.time(1.0)).with("count", 1);
        let rate = (8_000.0 / self.election_ms).round();
        for member in members {
            let id = format!("c{member}");
            let group = clients.clone().with("id", id.clone()).with("on", Node(member)).with("rate", rate);
            self.draft
                .clients
                .push(group.with("mix", table! { put = 3, get = 2, txn_cas = 1, watch = 0.2, lease = 0.2 }));
            self.expect(&format!("n{member} serves its clients"), &format!("acks({id})"), ">= 1");
            self.expect(&format!("no request to n{member} fails"), &format!("errors({id})"), "subset ['invalid']");
        }
    }
}

/// Some other links work too. A request and its response take different routes.
fn only_a_ring_works(run: &mut Run, choices: &mut Choices) {
    let nodes = run.variant(&[3, 5, 4]);
    run.draft.cluster.set("nodes", nodes);
    let share = if nodes == 3 { 0.0 } else { choices.unit("single/links") / 2.0 };
    run.keep_links(START, |from, to| to == from % nodes + 1 || choices.chance(&format!("single/{from}>{to}"), share));
    run.expect_each_served(1..=nodes, START);
}

/// The tree is anything from a star to a chain, and the leader is anywhere in it.
fn only_a_tree_works(run: &mut Run, choices: &mut Choices) {
    let nodes = run.variant(&[5, 3, 5, 4]);
    run.draft.cluster.set("nodes", nodes);
    let links =
        Vec::from_iter((2..=nodes).map(|child| (choices.range(&format!("single/{child}"), 1, child - 1), child)));
    run.keep_links(START, |from, to| links.contains(&(from.min(to), from.max(to))));
    run.expect_each_served(1..=nodes, START);
}

/// n2 misses some entries. Then the leader is isolated, and the others reach only n2, which cannot be elected.
fn outdated_member_is_the_hub(run: &mut Run, choices: &mut Choices) {
    let nodes = run.variant(&[5, 7]);
    run.draft.cluster.set("nodes", nodes);
    run.add(run.step(START - 0.5, Verb::Transfer).with("to", Node(1)));
    let away = choices.log("single/away", 0.5, 3.0);
    run.add(run.step(START, Verb::Cut).with("link", two_way(Node(2), Others)).with("for", run.time(away)));
    run.keep_links(START + away, |from, to| from.min(to) == 2);
    run.expect_each_served(2..=nodes, START + away);
}

/// The route changes back and forth while a follower forwards many writes. The leader keeps its quorum throughout.
fn link_flaps(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 9.0;
    run.lead_from_n1(Node(1));
    let forwarded = table! { id = "forwarded", on = Node(2), mix = table! { put = 3, get = 1 } };
    let rate = run.draft.clients[0].get("rate").expect("the group has a rate").to_owned();
    run.draft.clients.push(forwarded.with("rate", rate).with("count", 4).with("timeout", run.time(0.3)));
    run.halve_load();
    let link = run.variant(&[two_way(Node(1), Node(2)), one_way(Node(2), Node(1)), one_way(Node(1), Node(2))]);
    run.repeat(run.step(START, Verb::Cut).with("link", link).with("for", run.range(1.0, 1.5)), 2.2, 4);
    run.expect_leader_stays();
    run.expect_served_within(BRIEF_REQUEST);
    run.expect("the follower's outage is brief", "max_unavail(forwarded)", &format!("< {}", run.time(2.0)));
}

/// The leader steps down within two election timeouts. Its followers learn that from its probes, and do not wait for a third.
fn leader_receives_nothing(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.period.1 = START + 6.0;
    run.lead_from_n1(numbered(&[2, 3]));
    run.add(run.step(START, Verb::Cut).with("link", one_way(Others, Node(1))));
    let votes = strict("an election follows the step-down at once")
        .with("after", "step_down on n1")
        .with("within", run.time(0.8));
    run.draft.expects.push(votes.with("that", "net.sent('raft.vote')"));
}

/// Without n2, the other two voters could not reach each other.
fn relay_is_not_removed(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.draft.cluster.set("nodes", 3);
    run.period.1 = START + 5.0;
    run.draft.set_limit("healthy_for", 1);
    run.lead_from_n1(Leader);
    run.add(
        run.step(START, Verb::Cut).with("link", run.variant(&[two_way(Node(1), Node(3)), one_way(Node(3), Node(1))])),
    );
    run.add(run.step(START + 2.0, Verb::Member).with("id", "removal").with("change", "remove").with("node", Node(2)));
    run.expect("the removal is rejected", "count(removal.rejected('etcdserver: unhealthy cluster'))", "== 1");
    run.expect_served_within(BRIEF_REQUEST);
}

/// n3 could relay between n1 and n2, but n4 has not agreed to relaying.
fn relaying_is_not_agreed(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.draft.cluster.set("nodes", run.variant(&[4, 5]));
    run.draft.cluster.set("direct_only", 4);
    run.period = (START + 0.5, START + 5.0);
    run.lead_from_n1(Node(1));
    let cut_off = table! { id = "cut_off", on = Node(2), mix = table! { put = 1 } };
    run.draft.clients.push(cut_off.with("rate", 10).with("timeout", run.time(0.5)));
    run.add(run.step(START, Verb::Cut).with("link", two_way(Node(1), Node(2))));
    run.expect("no message is relayed", "acks(cut_off)", "== 0");
    run.expect_served_within(BRIEF_REQUEST);
}

/// The successor of n2 needs responses from both other voters, but reaches only one of them.
fn replacement_needs_a_relay(run: &mut Run, choices: &mut Choices) {
    const JOIN_MS: f64 = 20_000.0;
    run.draft.clients[0].set("rate", 5);
    run.draft.cluster.set("nodes", 3);
    run.period.1 = START + 10.0 + JOIN_MS / run.election_ms;
    run.lead_from_n1(Node(1));
    run.add(run.step(START, Verb::Cut).with("link", two_way(Node(2), Node(run.variant(&[1, 3])))));
    let replace = run.step(START + 2.0, Verb::Member).with("change", "replace").with("node", Node(2));
    run.add(replace.with("rejoin", choices.chance("single/rejoin", 0.5)));
    run.expect("the successor gets its data", "count(snapshot)", ">= 1");
}
