//! Names what changes for the clients of an etcd older than 3.7. `docs/etcd.md` has the complete list.

use evenkeel_server::release::Release::{self, V3_5, V3_6};

/// The release levels to which each difference applies.
const ALWAYS: &[(&[Release], &str)] = &[
    (
        &[V3_5],
        "There is no v2 API: /v2/ returns 404, --enable-v2 is ignored, and --proxy=on or readonly prevents a start.",
    ),
    (&[V3_5, V3_6], "--discovery is ignored, so a new member needs --initial-cluster or --discovery-endpoints."),
    (
        &[V3_5],
        "These are rejected: unknown sort options, watches with a negative start revision, and JSON with spaces in a number \
         or with several alternatives, such as version and value in one comparison.",
    ),
    (
        &[V3_5, V3_6],
        "NOSPACE also rejects puts in nested transactions, and a learner stays one when its URLs are updated.",
    ),
    (
        &[V3_5, V3_6],
        "Responses can have fields of newer versions, and a rejected request can get another error; see \"Older versions \
         of etcd\" in etcd.md.",
    ),
    (
        &[V3_5],
        "Once you finish the move, JSON errors lack the field \"error\", which Patroni 3.0 needs, and JSON requests \
         need base64 without line breaks.",
    ),
    (&[V3_5, V3_6], "Once you finish the move, keys-only ranges omit the leases."),
];

const WITH_AUTHENTICATION: &[(&[Release], &str)] = &[
    (
        &[V3_5],
        "As in etcd 3.5.21, the member list, the status and the alarm list need no login until you finish the move. To \
         require one at once, set --release-level=3.6; for clients such as Patroni 3.0, keep --release-level=3.5.",
    ),
    (&[V3_5], "Once you finish the move, a keep-alive with an expired JWT fails."),
    (&[V3_6], "The member list and the alarm list need a login, unlike in etcd 3.6.8. Any user can read the status."),
    (
        &[V3_5, V3_6],
        "Every lease request, including a grant and a keep-alive, needs a login. A keep-alive also needs write \
         permission for the lease's keys, and listing leases needs read permission for theirs.",
    ),
    (&[V3_5, V3_6], "Compaction, changing alarms, moving the leader and downgrades need the root role."),
    (
        &[V3_5, V3_6],
        "Permissions also apply to nested transactions, to the lease and prev_kv of a put in a transaction, and during an \
         alarm. The auth status needs no login.",
    ),
];

/// Returns the differences for a cluster that moves at this release level.
pub fn differences(release: Release, has_authentication: bool) -> impl Iterator<Item = String> {
    let all = ALWAYS.iter().chain(WITH_AUTHENTICATION.iter().filter(move |_| has_authentication));
    all.filter(move |(releases, _)| releases.contains(&release)).map(|(_, text)| (*text).to_owned())
}
