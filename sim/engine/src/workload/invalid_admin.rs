//! Requests about members, versions, users and roles that must be rejected whatever the cluster's state is.

use evenkeel_proto::{authpb, etcdserverpb as pb};
use pb::downgrade_request::DowngradeAction;
use tonic::Status;

use super::client::Client;
use crate::cluster::connection::Connection;

/// An ID that no member has.
pub(super) const NON_MEMBER: u64 = 0xdead;
/// A name that no user or role has.
pub(super) const NOBODY: &str = "nobody at all";
/// One byte more than bcrypt can hash.
const PASSWORD_BYTES: usize = 73;

impl Client {
    /// Returns the expected error, and the outcome.
    pub(super) async fn invalid_admin_request(&self, connection: &Connection) -> (&'static str, Result<(), Status>) {
        const BAD_URLS: &str = "etcdserver: given member URLs are invalid";
        const NO_MEMBER: &str = "etcdserver: member not found";
        let urls = |url: &str| vec![url.to_owned()];
        let update = |url| connection.member_update(pb::MemberUpdateRequest { id: NON_MEMBER, peer_urls: urls(url) });
        let validate = |version: &str| {
            connection
                .downgrade(pb::DowngradeRequest { action: DowngradeAction::Validate as i32, version: version.into() })
        };
        let add_user = |name: &str, password: String| {
            connection.user_add(pb::AuthUserAddRequest { name: name.into(), password, ..Default::default() })
        };
        let name = || NOBODY.to_owned();
        match self.below("invalid", 12) {
            0 => {
                let request = pb::MemberAddRequest { peer_urls: urls("ftp://10.0.0.99:2380"), is_learner: true };
                (BAD_URLS, connection.member_add(request).await.map(drop))
            }
            1 => (BAD_URLS, update("http://no-port.example").await.map(drop)),
            2 => (NO_MEMBER, update("http://stranger.example:2380").await.map(drop)),
            3 => (NO_MEMBER, connection.member_promote(pb::MemberPromoteRequest { id: NON_MEMBER }).await.map(drop)),
            4 => ("etcdserver: wrong downgrade target version format", validate("old").await.map(drop)),
            5 => ("etcdserver: invalid downgrade target version", validate("3.1").await.map(drop)),
            6 => ("etcdserver: user name is empty", add_user("", "short".into()).await.map(drop)),
            7 => (
                "bcrypt: password length exceeds 72 bytes",
                add_user(NOBODY, "p".repeat(PASSWORD_BYTES)).await.map(drop),
            ),
            8 => ("etcdserver: role name is empty", connection.role_add(Default::default()).await.map(drop)),
            9 => {
                let request = pb::AuthUserDeleteRequest { name: name() };
                ("etcdserver: user name not found", connection.user_delete(request).await.map(drop))
            }
            10 => {
                let request = pb::AuthRoleDeleteRequest { role: name() };
                ("etcdserver: role name not found", connection.role_delete(request).await.map(drop))
            }
            _ => {
                let perm = authpb::Permission { key: "b".into(), range_end: "a".into(), ..Default::default() };
                let request = pb::AuthRoleGrantPermissionRequest { name: name(), perm: Some(perm) };
                ("etcdserver: invalid auth management", connection.role_grant_permission(request).await.map(drop))
            }
        }
    }
}
