//! Protobuf messages and gRPC services, generated from this crate's `.proto` files.
//! The only hand-written module is [`url`], which the client and the server share.
//!
//! The etcd packages use etcd's package names and field numbers, which define the protocol. A field whose name would be
//! awkward in Rust (`peerURLs`) is renamed here and keeps etcd's name as its JSON name. All `bytes` fields are
//! [`bytes::Bytes`], and all maps are `BTreeMap`s.
//!
//! [`changes`], [`peer`], [`store`] and [`top`] are Evenkeel's own packages.
//!
//! After you edit a `.proto` file, run `UPDATE=1 cargo test -p evenkeel-proto` to regenerate the code.

pub mod url;

macro_rules! package {
    ($(#[$doc:meta])* $name:ident, $package:literal) => {
        $(#[$doc])*
        #[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all)]
        pub mod $name {
            include!(concat!("../generated/", $package, ".rs"));
        }
    };
}

package!(
    /// etcd's services KV, Watch, Lease, Cluster, Maintenance and Auth, and the payload of a log entry.
    etcdserverpb,
    "etcdserverpb"
);
package!(
    /// Key-value pairs and events.
    mvccpb,
    "mvccpb"
);
package!(
    /// Users, roles and permissions.
    authpb,
    "authpb"
);
package!(
    /// Membership requests, as stored in Raft log entries.
    membershippb,
    "membershippb"
);
package!(
    /// The Election service.
    v3electionpb,
    "v3electionpb"
);
package!(
    /// The Lock service.
    v3lockpb,
    "v3lockpb"
);
package!(
    /// gRPC's health service.
    health,
    "grpc.health.v1"
);

// The modules must be nested like their protobuf packages, because the generated code uses relative paths to etcd's
// messages.
mod evenkeel {
    package!(
        /// The stream of applied changes, which `evenkeel-backup` reads.
        changes,
        "evenkeel.changes"
    );
    package!(
        /// The peer protocol between members.
        peer,
        "evenkeel.peer"
    );
    package!(
        /// The cluster metadata in checkpoints and membership changes.
        store,
        "evenkeel.store"
    );
    package!(
        /// The service behind `evenkeel top`.
        top,
        "evenkeel.top"
    );
}

pub use evenkeel::{changes, peer, store, top};

/// The descriptors of everything above, encoded as a `google.protobuf.FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/descriptors.bin");

/// The packages of etcd whose services a member's client port serves.
pub const CLIENT_PACKAGES: [&str; 4] = ["etcdserverpb", "grpc.health.v1", "v3electionpb", "v3lockpb"];
