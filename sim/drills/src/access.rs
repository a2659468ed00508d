//! Drills about users, roles and tokens. The `access` checker must tolerate changes that are still in flight, so it cannot
//! require these exact results.

use std::ops::Range;
use std::time::Duration;

use evenkeel::config::auth::Tokens;
use evenkeel::env::MessageKind;
use evenkeel::error::RequestError::{self, *};
use evenkeel_client::raw::Call;
use evenkeel_client::{
    Client, Compare, CompareOp, DeleteOptions, Error, GetOptions, LeaseTimeToLiveOptions, Permission, PermissionType,
    PutOptions, Txn, TxnOp, UserAddOptions, WatchOptions,
};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::cluster::connection::ROOT;
use evenkeel_sim_engine::env::net::Kinds;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::join_all;

use super::cluster::{DrillCluster, PROMPT, key};
use super::slow_client::watch;
use super::{MustSucceed, WATCH, require_equal, require_rejection, require_verdict, require_warning, require_within};

const USER: &str = "alice";
const PASSWORD: &str = "a long password";

/// Adds root and a user without roles, and enables authentication. Returns root's client.
async fn secure(cluster: &DrillCluster<'_>) -> Result<Client, String> {
    let client = cluster.client(0);
    for name in [ROOT, USER] {
        client.user_add(name, PASSWORD, None).await.must_succeed("`user add`")?;
    }
    client.user_grant_role(ROOT, ROOT).await.must_succeed("`user grant-role`")?;
    client.auth_enable().await.must_succeed("`auth enable`")?;
    Ok(cluster.client_with(0, |options| options.with_user(ROOT, PASSWORD)))
}

async fn log_in(client: &Client, name: &str, password: &str) -> evenkeel_client::Result<String> {
    let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    let call = Call::write("/etcdserverpb.Auth/Authenticate");
    Ok(client.channel().unary::<pb::AuthenticateResponse>(&call, &request).await?.token)
}

/// Each mistake in the administration of users gets its own error and changes nothing. The rest survives a restart.
pub async fn user_mistakes(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, |config| config.snapshot_count = 5).await?;
    let client = cluster.client(0);
    require_rejection("a login before `auth enable`", log_in(&client, USER, PASSWORD).await, AuthNotEnabled)?;
    require_rejection("`auth enable` without root", client.auth_enable().await, RootUserNotExist)?;
    client.user_add(ROOT, "short", None).await.must_succeed("`user add`")?;
    require_warning(&["a new password has fewer than 8 characters", ROOT])?;
    require_rejection("`auth enable` without the root role", client.auth_enable().await, RootRoleNotExist)?;
    client.user_delete(ROOT).await.must_succeed("`user delete`")?;

    let root = secure(&cluster).await?;
    root.user_add("bob", "", Some(UserAddOptions::new().with_no_pwd())).await.must_succeed("`user add`")?;
    root.user_change_password(USER, "x".repeat(72)).await.must_succeed("`user passwd`")?;
    for role in ["kept", "revoked", "deleted"] {
        root.role_add(role).await.must_succeed("`role add`")?;
        root.user_grant_role(USER, role).await.must_succeed("`user grant-role`")?;
    }
    let grants =
        [Permission::read("a"), Permission::read("b"), Permission::write("a"), Permission::read("a").with_prefix()];
    for permission in &grants {
        root.role_grant_permission("kept", permission.clone()).await.must_succeed("`role grant-permission`")?;
    }
    root.role_revoke_permission("kept", "b", None).await.must_succeed("`role revoke-permission`")?;
    root.user_revoke_role(USER, "revoked").await.must_succeed("`user revoke-role`")?;
    root.role_delete("deleted").await.must_succeed("`role delete`")?;

    let revision = root.auth_status().await.must_succeed("`auth status`")?.auth_revision();
    let backwards = Permission::read("b").with_range_end("a");
    let mistakes = [
        ("adding a user twice", root.user_add(USER, PASSWORD, None).await.map(drop), UserAlreadyExist),
        ("a user without a name", root.user_add("", PASSWORD, None).await.map(drop), UserEmpty),
        ("an empty password", root.user_change_password(USER, "").await.map(drop), PasswordEmpty),
        ("a password of 73 bytes", root.user_change_password(USER, "x".repeat(73)).await.map(drop), PasswordTooLong),
        ("a password for an unknown user", root.user_change_password("carol", PASSWORD).await.map(drop), UserNotFound),
        ("reading an unknown user", root.user_get("carol").await.map(drop), UserNotFound),
        ("deleting an unknown user", root.user_delete("carol").await.map(drop), UserNotFound),
        ("deleting root", root.user_delete(ROOT).await.map(drop), InvalidAuthMgmt),
        ("revoking root's role", root.user_revoke_role(ROOT, ROOT).await.map(drop), InvalidAuthMgmt),
        ("adding a role twice", root.role_add("kept").await.map(drop), RoleAlreadyExist),
        ("a role without a name", root.role_add("").await.map(drop), RoleEmpty),
        ("reading a deleted role", root.role_get("deleted").await.map(drop), RoleNotFound),
        ("deleting a role twice", root.role_delete("deleted").await.map(drop), RoleNotFound),
        ("granting a deleted role", root.user_grant_role(USER, "deleted").await.map(drop), RoleNotFound),
        ("revoking a role twice", root.user_revoke_role(USER, "revoked").await.map(drop), RoleNotGranted),
        ("an empty key range", root.role_grant_permission("kept", backwards).await.map(drop), InvalidAuthMgmt),
        ("a second revocation", root.role_revoke_permission("kept", "b", None).await.map(drop), PermissionNotGranted),
        ("a login with the old password", log_in(&client, USER, PASSWORD).await.map(drop), AuthFailed),
        ("a login of a user without a password", log_in(&client, "bob", "").await.map(drop), AuthFailed),
        ("a login of an unknown user", log_in(&client, "carol", PASSWORD).await.map(drop), AuthFailed),
    ];
    mistakes.into_iter().try_for_each(|(mistake, outcome, expected)| require_rejection(mistake, outcome, expected))?;

    cluster.power_off(0);
    cluster.start(0, |_| {}).await?;
    let status = cluster.retry("`auth status`", || root.auth_status()).await?;
    require_equal("the status of authentication", (status.enabled(), status.auth_revision()), (true, revision))?;
    cluster.require_metrics(0, &[("etcd_debugging_auth_revision", revision)])?;
    let users = root.user_list().await.must_succeed("`user list`")?;
    let roles = root.role_list().await;
    require_equal("the list of users", users.users().join(" "), format!("{USER} bob {ROOT}"))?;
    require_equal("the list of roles", roles.must_succeed("`role list`")?.roles().join(" "), "kept revoked".into())?;
    let user = cluster.client_with(0, |options| options.with_user(USER, "x".repeat(72)));
    require_equal(
        "the user's roles",
        user.user_get(USER).await.must_succeed("`user get`")?.roles().concat(),
        "kept".into(),
    )?;
    let role = user.role_get("kept").await.must_succeed("`role get`")?;
    let has = |permission| role.permissions().contains(permission);
    require(role.permissions().len() == 2 && grants[2..].iter().all(has), || format!("the role is {role:?}"))?;
    require_rejection("reading another user", user.user_get("bob").await, PermissionDenied)?;
    require_rejection("reading another role", user.role_get("revoked").await, PermissionDenied)
}

/// A user with random permissions sends random requests through a follower. Exactly those that the manual lists are denied.
pub async fn restricted_user(side: &SideCluster<'_>) -> Result<(), String> {
    const KEYS: u64 = 6;
    const KINDS: u64 = 14;
    let cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let ([_, follower, _], root) = (cluster.leader_first().await?, secure(&cluster).await?);
    let span = |longest: u64| {
        let first = side.below("span", KEYS);
        first..KEYS.min(first + 1 + side.below("span", longest))
    };
    let mut granted: Vec<(PermissionType, Range<u64>)> = Vec::new();
    for kind in [PermissionType::Read, PermissionType::Write, PermissionType::Readwrite, PermissionType::Readwrite] {
        let role = format!("role{}", granted.len());
        let keys = span(2);
        root.role_add(&role).await.must_succeed("`role add`")?;
        let permission = Permission::new(kind, key(keys.start)).with_range_end(key(keys.end));
        root.role_grant_permission(&role, permission).await.must_succeed("`role grant-permission`")?;
        root.user_grant_role(USER, &role).await.must_succeed("`user grant-role`")?;
        granted.push((kind, keys));
    }
    let covers = |other: PermissionType, mut keys: Range<u64>| {
        keys.all(|number| granted.iter().any(|(kind, span)| *kind != other && span.contains(&number)))
    };
    let may_read = |keys| covers(PermissionType::Write, keys);
    let may_write = |keys| covers(PermissionType::Read, keys);

    let user = cluster.client_with(follower, |options| options.with_user(USER, PASSWORD));
    let root_on_follower = cluster.client_with(follower, |options| options.with_user(ROOT, PASSWORD));
    for turn in 0..4 * KINDS {
        let keys = span(3);
        let other = span(1);
        let first = key(keys.start);
        let end = key(keys.end);
        let one = key(other.start);
        let reads = may_read(keys.clone());
        let writes = may_write(keys.clone());
        let reads_one = may_read(other.clone());
        let writes_one = may_write(other.clone());
        let get = GetOptions::new().with_range(end.clone());
        let delete = DeleteOptions::new().with_range(end.clone());
        let lease = root.lease_grant(100, None).await.must_succeed("`lease grant`")?.id();
        let attached = Some(PutOptions::new().with_lease(lease));
        root.put(one.clone(), "", attached.clone()).await.must_succeed("root's put")?;
        // The follower authorizes some requests by its own state, which must have the attached key.
        root_on_follower.get("", Some(GetOptions::new().with_all_keys())).await.must_succeed("root's read")?;
        let (request, is_allowed, outcome) = match turn % KINDS {
            0 => ("a range", reads, user.get(first, Some(get)).await.map(drop)),
            1 => ("a serializable range", reads, user.get(first, Some(get.with_serializable())).await.map(drop)),
            2 => ("a put", writes_one, user.put(one, "", None).await.map(drop)),
            3 => {
                let put = user.put(one, "", Some(PutOptions::new().with_prev_key())).await;
                ("a put with `prev_kv`", reads_one && writes_one, put.map(drop))
            }
            4 => ("a delete", writes, user.delete(first, Some(delete)).await.map(drop)),
            5 => {
                let deleted = user.delete(first, Some(delete.with_prev_key())).await;
                ("a delete with `prev_kv`", reads && writes, deleted.map(drop))
            }
            6 => {
                let nested = TxnOp::txn(Txn::new().or_else([TxnOp::put(one, "", None)]));
                let compare = Compare::version(first, CompareOp::Greater, -1).with_range(end);
                (
                    "a transaction",
                    reads && writes_one,
                    user.txn(Txn::new().when([compare]).or_else([nested])).await.map(drop),
                )
            }
            7 => ("a watch", reads, user.watch(first, Some(WatchOptions::new().with_range(end))).await.map(drop)),
            8 => ("a keep-alive", writes_one, user.lease_keep_alive(lease).await.map(drop)),
            9 => ("a revocation", writes_one, user.lease_revoke(lease).await.map(drop)),
            10 => {
                let listed = user.lease_time_to_live(lease, Some(LeaseTimeToLiveOptions::new().with_keys())).await;
                ("listing a lease's keys", reads_one, listed.map(drop))
            }
            11 => ("listing the leases", reads_one, user.leases().await.map(drop)),
            12 => {
                let is_allowed = writes_one && may_write(keys.start..keys.start + 1);
                ("attaching a key", is_allowed, user.put(first, "", attached).await.map(drop))
            }
            _ => ("reading a lease's TTL", true, user.lease_time_to_live(lease, None).await.map(drop)),
        };
        let request = format!("with the permissions {granted:?} and the keys {keys:?} and {other:?}, {request}");
        require_verdict(&request, outcome, is_allowed, PermissionDenied)?;
        // The user may have revoked it already.
        _ = root.lease_revoke(lease).await;
    }
    super::top::needs_root(&cluster, &root, (USER, &user)).await
}

/// Use extends a simple token, but not a JWT. A new password invalidates both, and the client library replaces them.
pub async fn expired_tokens(side: &SideCluster<'_>) -> Result<(), String> {
    const TTL: Duration = Duration::from_secs(4);
    let mut cluster = DrillCluster::bootstrap(side, 1, |config| config.auth.token_ttl = TTL).await?;
    let root = secure(&cluster).await?;
    let anonymous = cluster.client(0);
    for tokens in [Tokens::Jwt(Default::default()), Tokens::Simple] {
        let is_extended = tokens == Tokens::Simple;
        cluster.power_off(0);
        cluster.start(0, |config| config.auth.tokens = tokens).await?;
        let token = cluster.retry("a login", || log_in(&anonymous, ROOT, PASSWORD)).await?;
        let using = |token: &str| cluster.client_with(0, |options| options.with_token(token));
        let mut forged = token.clone().into_bytes();
        // The unused bits of a JWT's last character do not change its signature.
        let place = side.below("forged", forged.len() as u64 - 1) as usize;
        forged[place] = if forged[place] == b'a' { b'e' } else { b'a' };
        let forged = using(&String::from_utf8_lossy(&forged)).get("key", None).await;
        require_rejection("a read with a forged token", forged, InvalidAuthToken)?;

        cluster.sleep(TTL * 6 / 10).await;
        using(&token).get("key", None).await.must_succeed("a read within the token's TTL")?;
        cluster.sleep(TTL * 7 / 10).await;
        if is_extended {
            using(&token).get("key", None).await.must_succeed("a read within the TTL after the last use")?;
            cluster.sleep(TTL).await;
        }
        require_rejection("a read with an expired token", using(&token).get("key", None).await, InvalidAuthToken)?;

        let token = log_in(&anonymous, ROOT, PASSWORD).await.must_succeed("a login")?;
        root.user_change_password(ROOT, PASSWORD).await.must_succeed("`user passwd`")?;
        let outdated = using(&token).user_list().await;
        let expected = if is_extended { InvalidAuthToken } else { AuthOldRevision };
        require_rejection("a request with a token for the old password", outdated, expected)?;
        root.put("key", "", None).await.must_succeed("a put of a client that has the password")?;
    }
    require_rejection("a read without a token", anonymous.get("key", None).await, UserEmpty)?;
    root.auth_disable().await.must_succeed("`auth disable`")?;
    anonymous.get("key", None).await.must_succeed("a read after `auth disable`").map(drop)
}

/// Guessing is throttled for that user alone, and a client that repeats one wrong password blocks no login. A login that finds no
/// leader may be retried.
pub async fn failed_logins(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 2, |_| {}).await?;
    let client = cluster.client(0);
    let mut failures = 0;
    secure(&cluster).await?;
    // Several clients at one address may each repeat an outdated password.
    let outdated = 2 + side.below("passwords", 4);
    for (name, is_guessing) in [(USER, true), (ROOT, false)] {
        let began = cluster.now();
        let mut attempts = 0;
        let last = loop {
            let password = format!("guess {}", if is_guessing { attempts } else { attempts % outdated });
            match log_in(&client, name, &password).await {
                Err(error) if RequestError::from_text(error.message()) == Some(AuthFailed) && attempts < 20 => {
                    attempts += 1
                }
                outcome => break outcome,
            }
        };
        require_rejection("the last of many failed logins", last, TooManyRequests)?;
        let free = 10 + if is_guessing { 0 } else { outdated };
        require_within("the number of failed logins", attempts, free..=free + (cluster.now() - began).as_secs())?;
        require_warning(&["invalid authentication was requested", name, "invalid password"])?;
        failures += attempts;
        log_in(&client, ROOT, PASSWORD).await.must_succeed("root's login")?;
    }
    cluster.require_metrics(0, &[("evenkeel_auth_logins_failed_total", failures)])?;
    cluster.sleep(Duration::from_secs(1)).await;
    log_in(&client, USER, PASSWORD).await.must_succeed("a login one second after the last guess")?;

    cluster.power_off(1);
    let root = cluster.balanced_client(|options| options.with_user(ROOT, PASSWORD));
    cluster.await_metrics(0, &[("etcd_server_has_leader", 0)]).await?;
    for client in [root.at(&root.endpoints()[0]), root.clone()] {
        let put = client.put("key", "", None).await.map(drop);
        require(matches!(put, Err(Error::Unavailable(_))), || {
            format!("a put whose login finds no leader must be safe to retry, but it ends with {put:?}")
        })?;
    }
    cluster.start(1, |_| {}).await?;
    cluster.retry("a put with a quorum", || root.put("key", "", None)).await.map(drop)
}

/// A watcher whose permission is revoked is canceled at its next event. The other watchers of its stream continue.
pub async fn revoked_watch(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let root = secure(&cluster).await?;
    let revoked = side.below("key", 2);
    root.role_add("reader").await.must_succeed("`role add`")?;
    root.user_grant_role(USER, "reader").await.must_succeed("`user grant-role`")?;
    let user = cluster.client_with(0, |options| options.with_user(USER, PASSWORD));
    let (requests, mut responses) = user.channel().stream(&Call::write(WATCH)).await.must_succeed("a watch stream")?;
    let mut next = async || {
        let response = cluster.promptly("the wait for a watch response", responses.message()).await?;
        let pb::WatchResponse { watch_id, events, cancel_reason, .. } = response.ok_or("a watch stream ends")?;
        Ok::<_, String>((watch_id as u64, events.len(), cancel_reason.contains(PermissionDenied.text())))
    };
    for number in 0..2 {
        root.role_grant_permission("reader", Permission::read(key(number))).await.must_succeed("a grant")?;
        requests.send(&watch(&key(number))).must_succeed("a watch request")?;
        require_equal("the response to a new watch", next().await?, (number, 0, false))?;
    }
    root.role_revoke_permission("reader", key(revoked), None).await.must_succeed("`role revoke-permission`")?;
    for (number, expected) in [(revoked, (revoked, 0, true)), (1 - revoked, (1 - revoked, 1, false))] {
        root.put(key(number), "", None).await.must_succeed("a put")?;
        require_equal("the watcher, the number of events and whether it is denied", next().await?, expected)?;
    }
    Ok(())
}

/// A member restarts with an `auth enable` at the end of its log, which the next leader has discarded. Once it has caught up, it
/// must no longer wait for that entry, even though the log has not reached its index again.
pub async fn discarded_auth_change(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [old, other, _] = cluster.leader_first().await?;
    let client = cluster.client(old);
    client.user_add(ROOT, PASSWORD, None).await.must_succeed("`user add`")?;
    client.user_grant_role(ROOT, ROOT).await.must_succeed("`user grant-role`")?;
    // Heartbeats still arrive, so the leader accepts requests that it cannot commit.
    let partition = cluster.cut(Kinds::named([MessageKind::Append.name()])?, |from, _| from == old);
    let puts = join_all((0..10 + side.below("puts", 10)).map(|_| client.put("lost", "", None)));
    cluster.require_waiting("a put that is not replicated", PROMPT / 3, puts).await?;
    cluster.require_waiting("an `auth enable` that is not replicated", PROMPT / 3, client.auth_enable()).await?;
    cluster.power_off(old);
    cluster.write(other, 0..1).await?;
    cluster.heal(partition);
    cluster.start(old, |_| {}).await?;
    cluster.require_keys(old, 1).await?;
    cluster.isolate(old);
    let client = cluster.client(old);
    let local = GetOptions::new().with_serializable();
    cluster
        .promptly("a serializable read on a member that had caught up", client.get(key(0), Some(local)))
        .await
        .map(drop)
}
