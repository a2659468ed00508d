//! Tests authorization with examples, and against a model that checks every key individually.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_auth::{
    Access, Auth, BYTES_MAX, Caller, Change, Error, Keys, Leases, NoLeases, Operation, Permission, Proof, ROOT,
};
use evenkeel_mvcc::Interval;
use proptest::prelude::*;
use proptest::{collection, sample};

const ROLES: [&str; 3] = ["first", "second", "not granted"];

fn after(auth: &Auth, changes: &[Change<'_>]) -> Auth {
    changes.iter().fold(auth.clone(), |auth, change| auth.apply(change).unwrap())
}

/// Root, and `app` with two roles that allow nothing yet.
fn enabled() -> Auth {
    let auth = after(&Auth::default(), &ROLES.map(|name| Change::AddRole { name }));
    let auth = after(&auth, &[ROOT, "app"].map(|name| Change::AddUser { name, hash: Some(b"hash") }));
    let grants = [(ROOT, ROOT), ("app", ROLES[0]), ("app", ROLES[1])];
    after(&after(&auth, &grants.map(|(user, role)| Change::GrantRole { user, role })), &[Change::Enable])
}

fn grant<'a>(role: &'a str, access: Access, key: &[u8], range_end: &[u8]) -> Change<'a> {
    Change::GrantPermission { role, permission: Permission { access, key: key.into(), range_end: range_end.into() } }
}

/// All keys up to a length, of the bytes at which ranges go wrong.
fn keys(length: usize) -> Vec<Vec<u8>> {
    let shorter = if length == 0 { Vec::new() } else { keys(length - 1) };
    let longer = shorter.iter().flat_map(|rest| [0, b'a', 0xff].map(|first| [&[first], &rest[..]].concat()));
    [Vec::new()].into_iter().chain(longer).collect()
}

fn range() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    (sample::select(keys(2).split_off(1)), prop_oneof![1 => Just(Vec::new()), 4 => sample::select(keys(2))])
}

struct OneLease(BTreeSet<Vec<u8>>);

impl Leases for OneLease {
    fn key_from(&self, _: i64, from: &[u8]) -> Option<Arc<[u8]>> {
        self.0.range(from.to_vec()..).next().map(|key| key[..].into())
    }

    fn all(&self, holds: &dyn Fn(i64) -> bool) -> bool {
        holds(1)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_range_or_lease_is_allowed_when_every_key_is_that_the_store_would_touch(
        granted in collection::btree_map((0..3usize, range()), sample::select(&[Access::Read, Access::Write, Access::ReadWrite]), 0..16),
        (key, range_end) in range(),
        leased in collection::btree_set(sample::select(keys(3)), 0..4),
        // With more than three roles, a user's permissions are merged.
        empty_roles in sample::subsequence(&["a", "b", "c"], 0..=3),
    ) {
        let mut auth = enabled();
        for role in empty_roles {
            auth = after(&auth, &[Change::AddRole { name: role }, Change::GrantRole { user: "app", role }]);
        }
        for ((role, (key, end)), access) in &granted {
            let next = auth.apply(&grant(ROLES[*role], *access, key, end));
            prop_assert_eq!(next.is_err(), Interval::from_wire(key, end).is_empty());
            auth = next.unwrap_or(auth);
        }
        let may = |wanted: Access, it: &Vec<u8>| granted.iter().any(|((role, (key, end)), access)| {
            *role < 2 && [wanted, Access::ReadWrite].contains(access) && Interval::from_wire(key, end).contains(it)
        });
        let asked = Keys { key: &key, range_end: &range_end };
        let touched = keys(3).into_iter().filter(|it| *it == key || Interval::from_wire(&key, &range_end).contains(it)).collect();
        for (operation, wanted, keys) in [
            (Operation::Read(asked), Access::Read, &touched),
            (Operation::Write(asked), Access::Write, &touched),
            (Operation::UseLease(1), Access::Write, &leased),
            (Operation::ShowLease(1), Access::Read, &leased),
            (Operation::ShowLeases, Access::Read, &leased),
        ] {
            let nested = Operation::All(vec![Operation::Named, Operation::All(vec![operation])]);
            let verdict = auth.authorise(&Caller::User("app".into(), Proof::Certificate), &nested, &OneLease(leased.clone()));
            prop_assert_eq!(verdict.is_ok(), keys.iter().all(|key| may(wanted, key)), "{:?}", nested);
        }
    }
}

#[test]
fn each_proof_ends_with_its_own_kind_of_change() {
    let auth = after(&enabled(), &[grant(ROLES[0], Access::Read, b"k", b"")]);
    let at = auth.revision();
    let ok = Ok(());
    let invalid = Err(Error::InvalidToken);
    let old = Err(Error::OldRevision);
    let denied = Err(Error::Denied);
    let anew = [
        Change::DeleteUser { name: "app" },
        Change::AddUser { name: "app", hash: None },
        Change::GrantRole { user: "app", role: ROLES[0] },
    ];
    for (changes, verdicts) in [
        (&[][..], [ok, ok, ok, ok]),
        (&[Change::AddRole { name: "other" }], [ok, ok, old, ok]),
        (&[Change::DeleteRole { name: ROLES[0] }], [denied, denied, old, denied]),
        (&[Change::ChangePassword { name: "app", hash: b"new" }], [ok, invalid, old, ok]),
        (&[Change::Disable, Change::Enable], [ok, invalid, old, ok]),
        (&anew[..1], [denied, invalid, old, denied]),
        (&anew, [ok, invalid, old, denied]),
    ] {
        let auth = after(&auth, changes);
        let judge =
            |proof| auth.authorise(&Caller::User("app".into(), proof), &Operation::Read(Keys::one(b"k")), &NoLeases);
        let proofs = [Proof::Certificate, Proof::Login(at), Proof::Signed(at), Proof::Watching(at)];
        assert_eq!(proofs.map(judge), verdicts, "{changes:?}");
    }
}

#[test]
fn a_signed_token_of_root_manages_users_until_its_password_changes() {
    let root = Caller::User(ROOT.into(), Proof::Signed(enabled().revision()));
    let judge = |change| after(&enabled(), &[change]).authorise(&root, &Operation::Admin, &NoLeases);
    assert_eq!(judge(Change::AddRole { name: "other" }), Ok(()));
    assert_eq!(judge(Change::ChangePassword { name: ROOT, hash: b"new" }), Err(Error::OldRevision));
}

#[test]
fn a_grant_replaces_the_one_before_it_although_another_begins_at_the_same_key() {
    let grants = [(Access::Read, &b""[..]), (Access::ReadWrite, b"z"), (Access::Read, b"z")];
    let auth = after(&enabled(), &grants.map(|(access, end)| grant(ROLES[0], access, b"a", end)));
    let kinds: Vec<_> = auth.role(ROLES[0]).unwrap().permissions().iter().map(|it| it.access).collect();
    assert_eq!(kinds, [Access::Read, Access::Read]);
}

#[test]
fn users_and_roles_have_a_limit() {
    let name = &"x".repeat(BYTES_MAX / 2);
    let auth = after(&enabled(), &[Change::AddRole { name }]);
    assert_eq!(auth.apply(&Change::GrantRole { user: "app", role: name }).err(), Some(Error::TooLarge));
}
