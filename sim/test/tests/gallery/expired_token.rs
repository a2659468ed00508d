//! The program logs in once, and later resumes its watch with a token that has expired.
//!
//! Modeled on <https://github.com/kelseyhightower/confd/issues/801>.

use etcd_client::Client;
use evenkeel_test::{Instance, Sim};

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    let writer = |me: Instance| async move {
        let mut members = Members::of(&me);
        while !enable_authentication(&mut members.next().await).await {}
        write_routes(as_root(&me)).await;
    };
    Sim::new().program("writer", 1, writer).program("cache", 1, move |me| async move {
        let mut members = as_root(&me);
        let mut cache = Cache::new(&me).await;
        // Each of these clients keeps the token that it got when it connected.
        let mut clients = Vec::new();
        for _ in me.endpoints() {
            clients.push(members.next().await);
        }
        for (index, mut client) in clients.into_iter().cycle().enumerate() {
            pause(200).await;
            if is_fixed && 0 < index {
                client = members.next().await;
            }
            // The list also fails with the old token, and only a compaction makes it necessary.
            if cache.revision == 0 && cache.list(&mut client).await.is_err() {
                continue;
            } else if cache.follow(&mut client).await == End::Compacted {
                cache.revision = 0;
            }
        }
    })
}

fn as_root(me: &Instance) -> Members {
    let mut members = Members::of(me);
    members.options = members.options.with_user("root", "secret");
    members
}

/// Returns whether authentication is enabled. A step may have been done by an earlier attempt.
async fn enable_authentication(client: &mut Client) -> bool {
    let _ = client.user_add("root", "secret", None).await;
    let _ = client.role_add("root").await;
    let _ = client.user_grant_role("root", "root").await;
    client.auth_enable().await.err().is_none_or(|error| error.to_string().contains("user name is empty"))
}
