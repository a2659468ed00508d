//! The rules of the checkers that compare whole stores: backups, HashKV and state hashes.

use evenkeel_check::backup::NAME;
use evenkeel_check::hash_kv::HashKv;

use super::*;

fn restored(revision: i64, kvs: Vec<KeyValue>) -> Observation {
    Observation::Restored { member: N1, found: Ok(vec![(Revision(revision), kvs)]) }
}

fn hashed(member: MemberId, revision: i64, hash: u32) -> Observation {
    Observation::Hashed(HashKv { member, revision: Revision(revision), compacted: Revision(2), hash })
}

#[test]
fn a_backup_can_be_restored() {
    differs(NAME, "a backup from n1 could not be restored: wrong checksum", |story, is_wrong| {
        let found = if is_wrong { Err("wrong checksum".to_owned()) } else { Ok(Vec::new()) };
        story.see(Observation::Restored { member: N1, found });
    });
}

#[test]
fn a_restored_cluster_has_the_keys_of_the_original_at_each_revision() {
    let a = || row("a", "1", 2);
    let b = || row("b", "2", 3);
    for (revision, kvs, message) in [
        (3, vec![a(), b()], None),
        (3, vec![a()], Some(r#"at r3: it has no further key where the original had b"b""#)),
        (2, vec![a()], None),
        (2, vec![a(), b()], Some("(modified at r3) where the original had no further key")),
        (2, vec![row("a", "2", 2)], Some("differs from the original at r2")),
        (4, vec![a(), b()], Some("a backup from n1 contains r4, but the cluster never reached that revision")),
    ] {
        let mut story = Story::new(NAME);
        story.put(1, put("a", "1"), 2);
        story.put(2, put("b", "2"), 3);
        story.see(restored(revision, kvs));
        story.reports(message);
    }
}

#[test]
fn a_backup_is_compared_when_its_revision_becomes_known() {
    differs(NAME, "differs from the original at r2", |story, is_wrong| {
        story.call(1, put("a", "1"));
        story.see(restored(2, vec![row("a", if is_wrong { "2" } else { "1" }, 2)]));
        story.respond(1, 2, stored());
    });
}

#[test]
fn hashes_of_keys_agree_during_a_run_unless_a_compacted_store_is_empty() {
    for (revision, hash, message) in [
        (2, 1, None),
        (2, 2, Some("HashKV at r2 with compact revision r2 is 00000002 on n2 and 00000001 on n1")),
        (3, 2, None),
    ] {
        let mut story = Story::new(hash_kv::NAME);
        story.put(1, put("a", "1"), 2);
        story.succeed(2, delete("a"), 3, Body::DeleteRange(DeleteReply { deleted: 1, prev_kvs: Vec::new() }));
        story.see(hashed(N1, revision, 1));
        story.see(hashed(N2, revision, hash));
        story.reports(message);
    }
}

#[test]
fn a_member_loads_the_state_that_it_had() {
    differs(state_hash::NAME, "but its own state at", |story, is_wrong| {
        let found = |hash| Observation::StateFound { member: N1, index: Index(5), revision: Revision(1), hash };
        story.see(found(1));
        story.see(found(if is_wrong { 2 } else { 1 }));
    });
}

#[test]
fn a_rollback_does_not_hide_a_wrong_backup() {
    differs(NAME, "differs from the original", |story, is_wrong| {
        story.checkers.expect_rollback();
        story.put(1, put("a", "1"), 2);
        story.see(restored(2, Vec::from_iter((!is_wrong).then(|| row("a", "1", 2)))));
        story.roll_back(2);
    });
}
