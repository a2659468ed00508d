//! Request latency by request type and outcome, with etcd's labels.
//!
//! Each series is looked up once, not for every request. The series for key and lease requests exist from the first
//! scrape.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use prometheus::{Histogram, HistogramVec};

macro_rules! kinds {
    ($($field:ident => $kind:ident,)*) => {
        /// The type of a request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum RequestKind { Range, ReadonlyTxn, Unknown, $($kind,)* }

        const NAMES: &[&str] = &["Range", "ReadonlyTxn", "Unknown", $(stringify!($kind),)*];

        impl RequestKind {
            /// The type of a request that goes through the Raft log.
            pub fn of(request: &pb::InternalRaftRequest) -> RequestKind {
                $(if request.$field.is_some() { return RequestKind::$kind; })*
                RequestKind::Unknown
            }
        }
    };
}

kinds! {
    txn => Txn,
    put => Put,
    delete_range => DeleteRange,
    compaction => Compaction,
    lease_grant => LeaseGrant,
    lease_revoke => LeaseRevoke,
    lease_checkpoint => LeaseCheckpoint,
    alarm => Alarm,
    login => Authenticate,
    auth_enable => AuthEnable,
    auth_disable => AuthDisable,
    auth_user_add => AuthUserAdd,
    auth_user_delete => AuthUserDelete,
    auth_user_change_password => AuthUserChangePassword,
    auth_user_grant_role => AuthUserGrantRole,
    auth_user_revoke_role => AuthUserRevokeRole,
    auth_role_add => AuthRoleAdd,
    auth_role_delete => AuthRoleDelete,
    auth_role_grant_permission => AuthRoleGrantPermission,
    auth_role_revoke_permission => AuthRoleRevokePermission,
    cluster_version_set => ClusterVersionSet,
    cluster_member_attr_set => ClusterMemberAttrSet,
    downgrade_info_set => DowngradeInfoSet,
}

/// A histogram family whose last two labels are the request type and whether it succeeded.
#[derive(Clone)]
pub struct Durations {
    family: HistogramVec,
    /// The values of the preceding labels.
    fixed: &'static [&'static str],
    series: Arc<[[OnceLock<Histogram>; 2]; NAMES.len()]>,
}

impl Durations {
    pub(super) fn new(family: HistogramVec, fixed: &'static [&'static str]) -> Durations {
        Durations { family, fixed, series: Arc::default() }
    }

    /// Records a completed request.
    pub fn observe(&self, kind: RequestKind, success: bool, took: Duration) {
        self.series(kind, success).observe(took.as_secs_f64());
    }

    /// Creates the series for these request types before their first request.
    pub(super) fn show(&self, kinds: &[RequestKind]) {
        for kind in kinds {
            [true, false].into_iter().for_each(|success| _ = self.series(*kind, success));
        }
    }

    fn series(&self, kind: RequestKind, success: bool) -> &Histogram {
        self.series[kind as usize][usize::from(success)].get_or_init(|| {
            let success = if success { "true" } else { "false" };
            self.family.with_label_values(&[self.fixed, &[NAMES[kind as usize], success]].concat())
        })
    }
}
