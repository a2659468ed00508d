use evenkeel_auth::Proof;
use evenkeel_proto::etcdserverpb as etcd;
use evenkeel_proto::store::{Member, MembershipChange};

use super::*;
use crate::cluster::Change;
use crate::service::tests::rig;
use crate::service::tests::rig::Rig;

/// A leader with authentication enabled, the users `root` and `guest`, and the lease 7 with one key.
async fn leader() -> Rig {
    let rig = Rig::start().await;
    let add = |name: &str| etcd::InternalRaftRequest {
        auth_user_add: Some(Box::new(etcd::AuthUserAddRequest { name: name.into(), ..Default::default() })),
        ..Default::default()
    };
    let grant = etcd::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    for entry in [
        etcd::InternalRaftRequest {
            lease_grant: Some(etcd::LeaseGrantRequest { id: 7, ttl: 60 }),
            ..Default::default()
        },
        etcd::InternalRaftRequest {
            put: Some(etcd::PutRequest { lease: 7, ..rig::put("k", "v") }),
            ..Default::default()
        },
        crate::state::format::entry(crate::state::format::USERS),
        add("root"),
        add("guest"),
        etcd::InternalRaftRequest { auth_user_grant_role: Some(Box::new(grant)), ..Default::default() },
        etcd::InternalRaftRequest { auth_enable: Some(Default::default()), ..Default::default() },
    ] {
        rig.consensus.propose(entry).await.unwrap();
    }
    rig
}

#[tokio::test]
async fn the_leader_authorizes_each_forwarded_request_itself() {
    let rig = leader().await;
    let user = |name: &str| Caller::User(name.into(), Proof::Certificate);
    let forward = async |caller: Option<&Caller>| {
        let caller = || caller.map(auth::header);
        let learner =
            Member { id: 9, peer_urls: vec!["http://127.0.0.1:1".into()], is_learner: true, ..Member::default() };
        let change =
            MembershipChange { request_id: rig.consensus.next_request_id(), change: Some(Change::Add(learner)) };
        let term = rig.consensus.standing().term.0;
        let mut errors = Vec::new();
        for question in [
            Question::LeaseRenew(pb::LeaseRenew { id: 7, caller: caller() }),
            Question::LeaseTimeToLive(pb::LeaseTimeToLive { id: 7, keys: true, caller: caller() }),
            Question::ChangeMembership(pb::ChangeMembership { change: Some(change), term, caller: caller() }),
        ] {
            errors.push(rig.services.peers.handle(NodeId(9), question).await.err());
        }
        errors
    };
    assert_eq!(forward(Some(&Caller::Nobody)).await, [Some(RequestError::UserEmpty); 3]);
    assert_eq!(forward(Some(&user("guest"))).await, [Some(RequestError::PermissionDenied); 3]);
    assert_eq!(
        forward(Some(&Caller::User("root".into(), Proof::Login(1)))).await,
        [Some(RequestError::InvalidAuthToken); 3]
    );
    assert_eq!(rig.shared.members().len(), 1);
    assert_eq!(forward(Some(&user("root"))).await, [None; 3]);
    // The new learner has stored nothing. An older build there would name no caller, and know no users.
    assert_eq!(forward(None).await, [Some(OUTDATED); 3]);
    rig.stop();
}

#[tokio::test]
async fn a_downgrade_is_authorized_after_the_member_has_caught_up() {
    let rig = leader().await;
    let versions = &rig.services.peers.versions;
    assert_eq!(versions.downgrade_enable(&Caller::Nobody, "3.6").await, Err(RequestError::UserEmpty));
    assert_eq!(versions.downgrade_cancel(&Caller::Nobody).await, Err(RequestError::UserEmpty));
    assert_eq!(rig.shared.downgrade(), None);
    rig.stop();
}
