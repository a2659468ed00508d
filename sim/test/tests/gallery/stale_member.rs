//! The primary reads the leader key from a member that lags, sees another name or none, and steps down without reason.
//!
//! Modeled on <https://github.com/patroni/patroni/pull/3318>.

use etcd_client::{Client, GetOptions};
use evenkeel_test::{Instance, Sim};

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    Sim::new().program("agent", 2, move |me| async move {
        let mut members = Members::of(&me);
        loop {
            let _ = serve(&me, &mut members, is_fixed).await;
            pause(600).await;
        }
    })
}

/// Becomes the primary if there is none, and hands the role over after a few rounds.
async fn serve(me: &Instance, members: &mut Members, is_fixed: bool) -> Result {
    let mut client = members.next().await;
    let Some((lease, revision)) = try_acquire(&mut client, "leader", me.name(), 10).await? else { return Ok(()) };
    for _ in 0..3 {
        pause(500).await;
        // A load balancer sends each check to another member.
        if !is_primary(&mut members.next().await, revision, !is_fixed).await? {
            me.always(
                "the primary steps down only if it has lost its key",
                !is_primary(&mut client, revision, false).await?,
            );
            break;
        }
    }
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn is_primary(client: &mut Client, revision: i64, is_serializable: bool) -> Result<bool> {
    let response = client.get("leader", is_serializable.then(|| GetOptions::new().with_serializable())).await?;
    Ok(response.kvs().first().is_some_and(|kv| kv.create_revision() == revision))
}
