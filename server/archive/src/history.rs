//! Decides from cluster incarnations which cluster an archive belongs to, and which timelines that cluster has replaced.
//!
//! If the endpoints belong to different clusters, the agent follows the one that came to the archive first, or else one
//! that was recovered from that. While neither responds, it moves to an unrelated cluster only if more than half of the
//! endpoints belong to it. Other timelines then do not expire until the endpoints are corrected.

use std::cmp::Reverse;

use evenkeel::member::incarnation::Record;

use crate::format::Head;

/// Whether `cluster` has the incarnation `earlier`, or was recovered from it.
pub(crate) fn continues(cluster: &Record, earlier: &Record) -> bool {
    cluster.agrees_with(earlier) || cluster.supersedes(earlier)
}

/// Whether another timeline may expire. Clusters with an unknown incarnation cannot be told apart.
pub(crate) fn replaces(cluster: &Record, other: &Record) -> bool {
    cluster.supersedes(other) || cluster.agrees_with(other) && !cluster.is_unknown() && !other.is_unknown()
}

fn known_arrival(cluster: &Record, heads: &[Head]) -> Option<u32> {
    heads.iter().filter(|head| continues(cluster, &head.record())).map(|head| head.arrival).min()
}

/// The number for the head of a cluster's timeline.
pub(crate) fn arrival(cluster: &Record, heads: &[Head]) -> u32 {
    let next = heads.iter().map(|head| head.arrival.saturating_add(1)).max();
    known_arrival(cluster, heads).or(next).unwrap_or(0)
}

/// Chooses the cluster to follow from the incarnations of the endpoints that respond.
///
/// That is the one whose history came to the archive first. A copy that was restored from it counts only while the original does
/// not respond. A new history needs most of the endpoints, unless the archive is empty.
pub(crate) fn choose<'a>(endpoints: &'a [Option<Record>], heads: &[Head]) -> Option<&'a Record> {
    let responding = || endpoints.iter().flatten();
    let count = |cluster: &Record| responding().filter(|other| cluster.agrees_with(other)).count();
    let has_claim = |cluster: &&Record| {
        heads.is_empty() || known_arrival(cluster, heads).is_some() || endpoints.len() < 2 * count(cluster)
    };
    responding().filter(has_claim).min_by_key(|cluster| {
        let is_copy = responding().any(|other| cluster.supersedes(other));
        // Release 0.4.0 has given all heads the same number.
        let written = heads.iter().filter(|head| cluster.agrees_with(&head.record())).map(|head| head.end.time).max();
        (arrival(cluster, heads), is_copy, Reverse(count(cluster)), Reverse(written))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Clusters with one ID. 0, 1 and 2 were bootstrapped, 3 was restored from 0, and 4 was forced from 3.
    fn cluster(number: usize) -> Record {
        let record = match number {
            3 => Record::restored(7, Some(1), Some(&cluster(0))),
            4 => cluster(3).forced(2, 1, true, Vec::new()),
            _ => Record::bootstrapped(7),
        };
        record.with_founder(1, (number as u64 + 1) << 32)
    }

    fn head(cluster: &Record, heads: &[Head]) -> Head {
        Head { incarnation: Some(cluster.shared()), arrival: arrival(cluster, heads), ..Head::default() }
    }

    fn endpoints() -> impl Strategy<Value = Vec<Option<Record>>> {
        prop::collection::vec(prop::option::of((0..5usize).prop_map(cluster)), 1..6)
    }

    #[test]
    fn only_a_source_expires() {
        for (new, old) in (0..5).flat_map(|new| (0..5).map(move |old| (new, old))) {
            let expected = new == old || [(3, 0), (4, 0), (4, 3)].contains(&(new, old));
            assert_eq!(replaces(&cluster(new), &cluster(old)), expected, "{new} and {old}");
        }
        assert!(!replaces(&Record::unknown(7), &Record::unknown(7)));
    }

    #[test]
    fn an_empty_archive_takes_the_largest_cluster() {
        assert_eq!(choose(&[1, 0, 0].map(|it| Some(cluster(it))), &[]), Some(&cluster(0)));
        assert_eq!(choose(&[None, Some(cluster(1)), None], &[]), Some(&cluster(1)));
    }

    proptest! {
        #[test]
        fn the_first_cluster_is_followed_whenever_it_responds(rounds in prop::collection::vec(endpoints(), 1..12)) {
            let mut heads = vec![head(&cluster(0), &[])];
            for endpoints in &rounds {
                let count = |number| endpoints.iter().flatten().filter(|it| **it == cluster(number)).count();
                let is_known = |number| heads.iter().any(|head| head.record() == cluster(number));
                let may_follow = |number| 0 < count(number) && (is_known(number) || endpoints.len() < 2 * count(number));
                let chosen = choose(endpoints, &heads);
                match [0, 3, 4].into_iter().find(|number| 0 < count(*number)) {
                    Some(number) => prop_assert_eq!(chosen, Some(&cluster(number))),
                    None if !may_follow(1) && !may_follow(2) => prop_assert_eq!(chosen, None),
                    None => prop_assert!([1, 2].into_iter().any(|it| may_follow(it) && chosen == Some(&cluster(it)))),
                }
                heads.extend(chosen.map(|cluster| head(cluster, &heads)));
            }
        }
    }
}
