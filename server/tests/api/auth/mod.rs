//! End-to-end tests of users, roles and auth tokens. Many of them compare Evenkeel with the reference etcd.

use crate::support::Cluster;
use crate::support::rpc::Rpc;

mod beside_etcd;
mod every_call;
mod full_disk;
mod jwt;
mod members;
mod passwords;

const NO_NAME: &str = "InvalidArgument: etcdserver: user name is empty";
const BAD_TOKEN: &str = "Unauthenticated: etcdserver: invalid auth token";
const DENIED: &str = "PermissionDenied: etcdserver: permission denied";

/// Each has the role of its name. `reader` and `writer` have the keys from `a` to before `c`.
const USERS: [&str; 4] = ["root", "reader", "writer", "guest"];

fn password(user: &str) -> String {
    format!("the secret of {user}")
}

/// Not started.
fn cluster(size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(size);
    for node in &mut cluster.nodes {
        ["--bcrypt-cost=4", "--unsafe-no-fsync"].iter().chain(flags).for_each(|flag| node.add(flag));
    }
    cluster
}

/// Starts it and turns authentication on. Gives a client without a name.
async fn with_users(cluster: &mut Cluster) -> Rpc {
    cluster.start();
    let nobody = Rpc::to(&cluster.nodes[0].endpoint);
    for user in USERS {
        nobody.ok("Auth/UserAdd", &format!("name: '{user}' password: '{}'", password(user))).await;
        nobody.ok("Auth/RoleAdd", &format!("name: '{user}'")).await;
        nobody.ok("Auth/UserGrantRole", &format!("user: '{user}' role: '{user}'")).await;
    }
    let rest = "Auth/RoleGrantPermission name: 'reader' perm { permType: READ key: 'a' range_end: 'c' }
        Auth/RoleGrantPermission name: 'writer' perm { permType: WRITE key: 'a' range_end: 'c' }
        Auth/AuthEnable";
    nobody.script(rest).await;
    nobody
}

async fn logged_in(nobody: &Rpc, user: &str) -> Rpc {
    nobody.with("token", &nobody.token(user, &password(user)).await)
}

/// Why the key `a` cannot be read; empty when it can.
async fn refusal(client: &Rpc) -> String {
    client.call("KV/Range", "key: 'a'").await.err().unwrap_or_default()
}
