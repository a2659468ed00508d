use super::*;

/// Members whose probes arrive at once on the links that work. The first member leads.
struct Cluster {
    members: Vec<Links>,
    /// The directed links that do not work, by position.
    cut: BTreeSet<(usize, usize)>,
    /// A member that runs without support for relaying.
    old: Option<usize>,
}

fn id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

fn member(at: usize, size: usize, config: &Config) -> Links {
    let mut links = Links::new(id(at), config);
    links.set_members((0..size).map(id));
    links
}

impl Cluster {
    fn new(size: usize) -> Cluster {
        let config = Config::default();
        Cluster { members: (0..size).map(|at| member(at, size, &config)).collect(), cut: BTreeSet::new(), old: None }
    }

    /// Returns the probes that were sent, with their receivers.
    fn run(&mut self, ticks: u32) -> Vec<(NodeId, LinkProbe)> {
        let mut sent = Vec::new();
        let size = self.members.len();
        for from in (0..ticks).flat_map(|_| 0..size) {
            let is_old = self.old == Some(from);
            for (to, probe) in if is_old { Vec::new() } else { self.members[from].tick((from != 0).then_some(Term(2))) }
            {
                if !self.cut.contains(&(from, to.0 as usize - 1)) {
                    self.members[to.0 as usize - 1].received_probe(id(from), probe.clone());
                }
                sent.push((to, probe));
            }
            for to in (0..size).filter(|to| (from == 0) != (*to == 0)) {
                if !self.members[from].routes.contains_key(&id(to)) {
                    self.members[from].sent_heartbeat(id(to));
                    if !self.cut.contains(&(from, to)) {
                        self.members[to].received_heartbeat(id(from), !is_old);
                    }
                }
            }
        }
        sent
    }

    /// The number of links on the shortest working path, by the Floyd-Warshall algorithm.
    fn distances(&self) -> Vec<Vec<usize>> {
        let all = || 0..self.members.len();
        let direct = |a, b| if self.cut.contains(&(a, b)) { FAR } else { usize::from(a != b) };
        let mut distance = Vec::from_iter(all().map(|a| Vec::from_iter(all().map(|b| direct(a, b)))));
        for (via, a, b) in all().flat_map(|via| all().flat_map(move |a| all().map(move |b| (via, a, b)))) {
            distance[a][b] = distance[a][b].min(distance[a][via] + distance[via][b]);
        }
        distance
    }

    fn has_routes(&self) -> bool {
        self.members.iter().any(|member| !member.routes.is_empty())
    }
}

const FAR: usize = 100;

/// Checks every subset of `links`, each of which is a set of directed links that are cut together.
fn check_every_topology(size: usize, links: &[Vec<(usize, usize)>]) {
    // One cluster goes through all of them, so that each begins with the reports of another.
    let mut cluster = Cluster::new(size);
    cluster.run(4);
    for subset in 0..1usize << links.len() {
        let chosen = links.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
        cluster.cut = chosen.flat_map(|(_, link)| link.clone()).collect();
        cluster.run(10);
        let distance = cluster.distances();
        for (a, b) in (0..size).flat_map(|a| (0..size).map(move |b| (a, b))) {
            if a == b || FAR <= distance[a][b] + distance[b][a] {
                continue;
            }
            let relays = cluster.members[a].routes.get(&id(b)).cloned().unwrap_or_default();
            let path = Vec::from_iter([a].into_iter().chain(relays.iter().map(|id| id.0 as usize - 1)).chain([b]));
            assert_eq!(path.len() - 1, distance[a][b], "{path:?} with {:?}", cluster.cut);
            assert!(path.windows(2).all(|hop| !cluster.cut.contains(&(hop[0], hop[1]))), "{path:?} {:?}", cluster.cut);
        }
    }
}

fn pairs(size: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..size).flat_map(|a| (0..a).map(move |b| (a, b)))
}

#[test]
fn every_directed_topology_of_up_to_four_members_has_its_shortest_routes_within_an_election_timeout() {
    for size in [3, 4] {
        check_every_topology(size, &Vec::from_iter(pairs(size).flat_map(|(a, b)| [vec![(a, b)], vec![(b, a)]])));
    }
}

#[test]
fn every_symmetric_topology_of_five_members_has_its_shortest_routes_within_an_election_timeout() {
    check_every_topology(5, &Vec::from_iter(pairs(5).map(|(a, b)| vec![(a, b), (b, a)])));
}

#[test]
fn probes_stay_small_and_omit_the_reports_that_their_receiver_gets_directly() {
    // Real member IDs take ten bytes each.
    let large = |at: u64| NodeId(u64::MAX - at);
    for (size, probes_to_a_silent_member) in [(3, 1), (7, 6)] {
        let mut links = Links::new(large(0), &Config::default());
        links.set_members((0..size).map(large));
        for from in 1..size - 1 {
            let heard = (0..size - 1).filter(|at| *at != from).map(|at| large(at).0).collect();
            let report =
                LinkReport { member: large(from).0, heard, misses_members: true, ttl_ms: 2_000, ..Default::default() };
            links.received_probe(large(from), LinkProbe { interval_ms: 200, is_agreed: true, reports: vec![report] });
        }
        let probes = links.tick(Some(Term(2)));
        let to = |at| Vec::from_iter(probes.iter().filter(|(to, _)| *to == large(at)).map(|(_, probe)| probe));
        assert_eq!(Vec::from_iter(to(1).iter().map(|probe| probe.reports.len())), [1]);
        assert_eq!(to(size - 1).len(), probes_to_a_silent_member);
        assert_eq!(to(size - 1).iter().map(|probe| probe.reports.len() as u64).sum::<u64>(), size - 1);
        assert!(probes.iter().all(|(_, probe)| probe.encoded_len() <= 96), "{probes:?}");
    }
}

#[test]
fn a_route_has_a_limited_length() {
    let chain = Heard::from_iter((1..7).map(|at| (id(at), BTreeSet::from([id(at - 1)]))));
    let routes = routes_from(id(0), &chain, |_| true);
    assert_eq!(Vec::from_iter(routes.values().map(Vec::len)), [1, 2, RELAYS_MAX]);
    assert_eq!(routes_from(id(0), &chain, |relay| relay != id(2)), Routes::from([(id(2), vec![id(1)])]));
}

#[test]
fn a_healed_cluster_uses_direct_links_and_sends_only_empty_probes_between_followers() {
    let mut cluster = Cluster::new(3);
    cluster.cut = BTreeSet::from([(0, 2), (2, 0)]);
    cluster.run(10);
    assert_eq!(cluster.members[0].routes, Routes::from([(id(2), vec![id(1)])]), "the cut was there from the start");
    assert_eq!(cluster.members[0].heard()[&id(2)], BTreeSet::from([id(1)]));
    cluster.cut.clear();
    cluster.run(4);
    assert!(!cluster.has_routes());
    cluster.run(50);
    let probes = cluster.run(10);
    assert!(probes.iter().all(|(to, probe)| *to != id(0) && probe.reports.is_empty()));
    assert_eq!(probes.len(), 2 * PROBES_PER_ELECTION as usize);
    assert!(cluster.members.iter().all(|member| member.reports.is_empty()));
    assert_eq!(cluster.members[0].heard()[&id(2)], BTreeSet::from([id(0), id(1)]));
}

#[test]
fn nothing_is_relayed_while_a_member_lacks_support() {
    let mut cluster = Cluster::new(4);
    cluster.cut = BTreeSet::from([(0, 2), (2, 0)]);
    // An upgrade, a rollback, and another upgrade.
    for _ in 0..2 {
        cluster.old = Some(3);
        cluster.run(30);
        let probes = cluster.run(30);
        assert!(probes.iter().all(|(to, probe)| *to != id(3) && !probe.is_agreed));
        assert!(cluster.members[..3].iter().all(|it| it.routes.is_empty() && it.objectors() == [id(3)].into()));
        (cluster.old, cluster.members[3]) = (None, member(3, 4, &Config::default()));
        cluster.run(10);
        assert!(cluster.has_routes() && cluster.members.iter().all(Links::is_agreed));
    }
}

#[test]
fn a_member_that_was_never_heard_has_not_agreed_but_an_agreement_outlasts_it() {
    let isolated = Vec::from_iter((0..3).flat_map(|other| [(other, 3), (3, other)]).chain([(0, 2), (2, 0)]));
    let mut cluster = Cluster::new(4);
    cluster.cut = isolated.iter().copied().collect();
    cluster.run(50);
    assert!(!cluster.has_routes());
    cluster.cut.clear();
    cluster.run(5);
    cluster.cut = isolated.into_iter().collect();
    for restarted in 0..3 {
        cluster.members[restarted] = member(restarted, 4, &Config::default());
        cluster.run(30);
        assert_eq!(cluster.members[0].routes, Routes::from([(id(2), vec![id(1)])]));
    }
}

#[test]
fn only_a_follower_of_the_same_term_has_stepped_down() {
    let mut cluster = Cluster::new(3);
    cluster.run(5);
    let has_stepped_down = |at, term| cluster.members[2].has_stepped_down(id(at), Term(term));
    assert!(has_stepped_down(1, 2));
    assert!(!has_stepped_down(0, 2), "it leads");
    assert!(!has_stepped_down(1, 3), "it may have won an election since its report");
}

#[test]
fn a_member_with_a_longer_election_timeout_is_not_missed() {
    let mut cluster = Cluster::new(3);
    let slow = Config { election_timeout: 5 * Config::default().election_timeout, ..Config::default() };
    cluster.members[2] = member(2, 3, &slow);
    cluster.run(200);
    assert!(cluster.run(100).iter().all(|(_, probe)| probe.reports.is_empty()));
}

#[test]
fn probes_cannot_make_the_table_grow_without_limit() {
    let mut links = member(0, 2, &Config::default());
    let report = |member, count| LinkReport { member, heard: vec![9; count], ttl_ms: u32::MAX, ..Default::default() };
    let probe = |reports| LinkProbe { interval_ms: u32::MAX, is_agreed: true, reports };
    links.received_probe(id(5), probe(vec![report(7, 1)]));
    assert!(links.reports.is_empty() && !links.is_agreed, "the sender is not a member");
    links.received_probe(id(1), probe(vec![report(7, REPORTS_MAX + 1), report(id(0).0, 1)]));
    assert!(links.reports.is_empty());
    (10..200).for_each(|member| links.received_probe(id(1), probe(vec![report(member, 1)])));
    assert_eq!(links.reports.len(), REPORTS_MAX);
    (0..REPORT_INTERVALS * INTERVAL_MS_MAX / links.tick_ms).for_each(|_| drop(links.tick(None)));
    assert!(links.reports.is_empty() && links.own.misses_members);
}

#[test]
fn a_link_is_unsteady_until_it_has_worked_for_ten_seconds() {
    let mut cluster = Cluster::new(3);
    let mut unsteady_after = |cut: &[(usize, usize)], ticks| {
        cluster.cut = cut.iter().copied().collect();
        cluster.run(ticks);
        [0, 2].map(|peer| cluster.members[1].is_unsteady(id(peer)))
    };
    assert_eq!(unsteady_after(&[], 20), [false, false]);
    assert_eq!(unsteady_after(&[(2, 1), (2, 0)], 7), [false, true]);
    assert_eq!(unsteady_after(&[], 90), [false, true]);
    assert_eq!(unsteady_after(&[], 20), [false, false]);
}
