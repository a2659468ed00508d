//! Derives the initial members from the bootstrap flags, and checks those flags against an existing data directory.
//!
//! As in etcd, a member with data takes its identity from the data directory and ignores the bootstrap flags, so a
//! machine can change its address together with all its flags. A mismatch is logged in one line. Only one case is
//! rejected: a data directory that was copied from another member of the same cluster, or from one that is running. Two
//! processes would then act as one member and could vote twice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_history::{Refusal, recovery};
use evenkeel_proto::peer::Query;
use evenkeel_raft::mutant;

use super::{cluster_id, member_id, query, refused};
use crate::config::{ClusterState, Config};
use crate::env::Env;
use crate::error::ServeError;
use crate::member::incarnation::Record;
use crate::member::{Ids, address};
use crate::state::{Cluster, MemberInfo};

/// The number of attempts, one per second, to resolve a host name. The DNS records of new pods appear one by one.
const RESOLVED_MAX: usize = 30;
/// How long a member that has moved waits for a response from its previous address.
const ORIGINAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns this member's IDs and the initial members, according to the configuration.
pub fn initial_members(config: &Config) -> Result<(Ids, Cluster), ServeError> {
    initial_members_at(config, address::canonical_all)
}

/// Like [`initial_members`], but computes the IDs from the URLs exactly as they are written. Existing clusters may have
/// such IDs.
pub fn initial_members_as_spelled(config: &Config) -> Result<(Ids, Cluster), ServeError> {
    initial_members_at(config, <[String]>::to_vec)
}

fn initial_members_at(config: &Config, spelled: fn(&[String]) -> Vec<String>) -> Result<(Ids, Cluster), ServeError> {
    own_urls(config)?;
    let mut members = BTreeMap::new();
    let mut own = 0;
    for (name, urls) in &config.initial_cluster {
        let peer_urls = spelled(urls);
        let id = member_id(&peer_urls, &config.initial_cluster_token, None);
        members.insert(id, MemberInfo { peer_urls, ..MemberInfo::default() });
        if *name == config.name {
            own = id;
        }
    }
    let ids = Ids { cluster: cluster_id(members.keys().copied()), member: own };
    Ok((ids, Cluster::bootstrap(members)))
}

/// This member's URLs in `--initial-cluster`. Fails if the member is missing or if any URL in the flag is a duplicate.
pub fn own_urls(config: &Config) -> Result<&[String], ServeError> {
    let mut seen = BTreeSet::new();
    for (name, urls) in &config.initial_cluster {
        if let Some(url) = address::canonical_all(urls).into_iter().find(|url| !seen.insert(url.clone())) {
            return Err(ServeError::Config(format!(
                "--initial-cluster has duplicate url {url}, the second time for member {name:?}; give each member its \
                 own"
            )));
        }
    }
    let own = config.initial_cluster.iter().find(|(name, _)| *name == config.name);
    own.map(|(_, urls)| &urls[..]).ok_or_else(|| {
        ServeError::Config(format!(
            "couldn't find local name {:?} in the initial cluster configuration; add {}=URL to --initial-cluster or \
             set --name",
            config.name, config.name
        ))
    })
}

/// Fails unless this member's URLs in `--initial-cluster` and `--initial-advertise-peer-urls` resolve to the same
/// addresses.
pub async fn check_own_urls(config: &Config, env: &Env) -> Result<(), ServeError> {
    let own = own_urls(config)?;
    let advertised = &config.initial_advertise_peer_urls;
    for _ in 0..RESOLVED_MAX {
        if address::resolve_to_same(env, own, advertised).await {
            return Ok(());
        }
        if address::are_known(env, own).await && address::are_known(env, advertised).await {
            break;
        }
        env.clock.sleep(Duration::from_secs(1)).await;
    }
    Err(ServeError::Config(format!(
        "--initial-cluster has {} for member {:?}, but --initial-advertise-peer-urls is {}; make them equal",
        own.join(","),
        config.name,
        advertised.join(",")
    )))
}

/// Checks the flags of a member that has data against `known`, the membership at the end of its Raft log.
pub async fn compare(config: &Config, env: &Env, stored: Ids, known: &Cluster) -> Result<(), ServeError> {
    let (Some(own), told) = (known.members.get(&stored.member), address::advertised_peer_urls(config)) else {
        return Ok(());
    };
    if told.is_empty() || address::resolve_to_same(env, &own.peer_urls, told).await {
        return Ok(());
    }
    is_elsewhere(config, stored, own, known)
}

/// Whether the flags put this process at the peer URLs `urls`.
pub async fn runs_at(config: &Config, env: &Env, urls: &[String]) -> bool {
    match address::advertised_peer_urls(config) {
        [] => address::listen_on(env, &config.listen_peer_urls, urls).await,
        advertised => address::resolve_to_overlap(env, advertised, urls).await,
    }
}

/// Fails if this process has peers and runs at other URLs, while the same member responds at the listed ones.
pub async fn check_not_running(
    config: &Config,
    env: &Env,
    ids: Ids,
    record: &Record,
    known: &Cluster,
) -> Result<(), ServeError> {
    let Some(own) = known.members.get(&ids.member).filter(|_| 1 < known.members.len()) else { return Ok(()) };
    if runs_at(config, env, &own.peer_urls).await {
        return Ok(());
    }
    mutant!(config.mutants, CopyRunsAsMember => return Ok(()));
    let question = Query { cluster_id: ids.cluster, ..Query::default() };
    for url in &own.peer_urls {
        if let Ok(answer) = query::ask_within(env, url, &question, ORIGINAL_TIMEOUT).await
            && recovery::is_original(ids.member, record, &answer)
        {
            return Err(refused(config, Refusal::Copy(ids.member, url.clone())));
        }
    }
    Ok(())
}

/// Handles flags whose peer URLs differ from this member's URLs in the membership.
fn is_elsewhere(config: &Config, stored: Ids, own: &MemberInfo, known: &Cluster) -> Result<(), ServeError> {
    let told = address::advertised_peer_urls(config);
    // The data directory may predate the publication of the other member's name.
    let is_named = |info: &MemberInfo| info.name.is_empty() || info.name == config.name;
    let is_told = |info: &MemberInfo| is_named(info) && address::same(&info.peer_urls, told);
    let other = known.members.iter().find(|(id, info)| **id != stored.member && is_told(info));
    let may_be_copied = config.initial_cluster_state == ClusterState::New && !config.force_new_cluster;
    if let Some((other, _)) = other.filter(|_| may_be_copied && own.name != config.name) {
        return Err(ServeError::Data(format!(
            "data directory {} belongs to member {:x} ({:?}), but the name and peer URLs in the flags describe member \
             {other:x} of the same cluster; two processes must not run as one member. Set --data-dir to this member's \
             own directory or, if the data is meant to take over that name and those URLs, set --initial-cluster-state \
             existing",
            config.data_dir, stored.member, own.name
        )));
    }
    let id = format!("{:x}", stored.member);
    tracing::warn!(
        member = id,
        cluster = format!("{:x}", stored.cluster),
        known_name = own.name,
        known_peer_urls = ?own.peer_urls,
        initial_advertise_peer_urls = ?told,
        "the peer URLs in the flags differ from those in the data directory, which take precedence. If this machine \
         has a new address, run: etcdctl member update {id} --peer-urls={}",
        told.join(",")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, own: &str, cluster: &[(&str, &str)]) -> Config {
        let cluster = cluster.iter().map(|(name, url)| ((*name).to_owned(), vec![(*url).to_owned()]));
        Config {
            name: name.into(),
            initial_advertise_peer_urls: vec![own.into()],
            initial_cluster: cluster.collect(),
            ..Config::default()
        }
    }

    /// The expected IDs are those that etcd 3.7.3 prints for the same configuration.
    #[test]
    fn ids_are_those_of_etcd() {
        let (ids, _) = initial_members(&Config::default()).unwrap();
        assert_eq!(
            (format!("{:x}", ids.member), format!("{:x}", ids.cluster)),
            ("8e9e05c52164694d".into(), "cdf818194e3a8c32".into())
        );
    }

    #[test]
    fn members_that_spell_addresses_differently_found_the_same_cluster() {
        let one = config("a", "http://[::1]:1", &[("a", "http://[::1]:1"), ("b", "http://n2:2")]);
        let other = config("b", "http://n2:2", &[("a", "http://[0:0::0001]:1"), ("b", "http://N2:2/")]);
        let one = initial_members(&one).unwrap();
        let other = initial_members(&other).unwrap();
        assert_eq!(one.0.cluster, other.0.cluster);
        assert_eq!(one.1.members, other.1.members);
    }

    #[test]
    fn an_address_belongs_to_one_member() {
        let config = config("a", "http://n1:1", &[("a", "http://n1:1"), ("b", "http://N1:1")]);
        let refused = initial_members(&config).expect_err("twice").to_string();
        assert!(refused.contains("duplicate url http://n1:1, the second time for member \"b\""), "{refused}");
    }

    #[test]
    fn only_another_members_data_are_refused() {
        let info = |name: &str, url: &str| MemberInfo {
            name: name.into(),
            peer_urls: vec![url.into()],
            ..MemberInfo::default()
        };
        let members = [(1, info("a", "http://n1:1")), (2, info("b", "http://n2:1"))];
        let known = Cluster { members: members.into(), ..Cluster::default() };
        let check =
            |config: &Config| is_elsewhere(config, Ids { cluster: 7, member: 1 }, &known.members[&1], &known).is_ok();
        let check_at = |name, url| check(&config(name, url, &[]));
        assert!(check_at("a", "http://n9:1"), "it has moved");
        assert!(
            check_at("c", "http://n9:1") && check_at("a", "http://n2:1") && check_at("b", "http://n9:1"),
            "it was renamed, or moved"
        );
        assert!(!check_at("b", "http://N2:1"), "a copy");
        let mut young = known.clone();
        young.members.values_mut().for_each(|info| info.name.clear());
        let stored = Ids { cluster: 7, member: 1 };
        let copy = config("b", "http://n2:1", &[]);
        assert!(is_elsewhere(&copy, stored, &young.members[&1], &young).is_err(), "a copy that knows no names yet");
        let mut meant = config("b", "http://n2:1", &[]);
        meant.initial_cluster_state = ClusterState::Existing;
        assert!(check(&meant), "it was meant");
    }
}
