//! Checks that `generated/` matches the `.proto` files. `UPDATE=1 cargo test -p evenkeel-proto` rewrites it.
//!
//! The generated code is committed, because a build script would add its 45 dependencies to every build configuration.
#![allow(clippy::disallowed_methods, reason = "reads and writes the generated files")]

use std::fs;
use std::path::Path;

use prost::Message;

const PROTOS: [&str; 14] = [
    "etcd/auth.proto",
    "etcd/cluster.proto",
    "etcd/election.proto",
    "etcd/header.proto",
    "etcd/kv.proto",
    "etcd/lease.proto",
    "etcd/lock.proto",
    "etcd/maintenance.proto",
    "etcd/membership.proto",
    "etcd/mvcc.proto",
    "etcd/raft_internal.proto",
    "etcd/user.proto",
    "etcd/watch.proto",
    "grpc/health.proto",
];

const OURS: [&str; 4] = ["evenkeel/changes.proto", "evenkeel/peer.proto", "evenkeel/store.proto", "evenkeel/top.proto"];

/// Rare requests are boxed, so that they do not increase the in-memory size of every log entry.
const RARE: [&str; 8] = [
    "login",
    "authenticate",
    "auth_user_add",
    "auth_user_change_password",
    "auth_user_grant_role",
    "auth_user_revoke_role",
    "auth_role_grant_permission",
    "auth_role_revoke_permission",
];

fn generate(out: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let protos: Vec<&str> = PROTOS.into_iter().chain(OURS).collect();
    let descriptors = out.join("descriptors.bin");
    fs::write(&descriptors, protox::compile(&protos, ["."])?.encode_to_vec())?;

    let mut builder = tonic_prost_build::configure()
        .out_dir(out)
        .file_descriptor_set_path(&descriptors)
        .skip_protoc_run()
        .emit_rerun_if_changed(false)
        .bytes(".")
        .btree_map(".");
    for field in RARE {
        builder = builder.boxed(format!(".etcdserverpb.InternalRaftRequest.{field}"));
    }
    builder.compile_protos(&protos, &["."])?;
    Ok(())
}

/// The simulator has no sockets, so it must not compile the `connect` functions of the clients.
fn with_conditional_transport(code: &str) -> String {
    let connects = |line: &str| line.starts_with("    impl ") && line.ends_with("<tonic::transport::Channel> {");
    code.lines().flat_map(|line| [if connects(line) { "    #[cfg(not(madsim))]\n" } else { "" }, line, "\n"]).collect()
}

#[test]
fn the_generated_code_is_up_to_date() {
    let out = tempfile::tempdir().unwrap();
    generate(out.path()).unwrap();
    for file in fs::read_dir(&out).unwrap().map(Result::unwrap) {
        let committed = Path::new("generated").join(file.file_name());
        let mut expected = fs::read(file.path()).unwrap();
        if committed.extension().is_some_and(|extension| extension == "rs") {
            expected = with_conditional_transport(str::from_utf8(&expected).unwrap()).into_bytes();
        }
        if fs::read(&committed).ok().as_ref() != Some(&expected) {
            let may_update = std::env::var_os("UPDATE").is_some();
            assert!(may_update, "{committed:?} is outdated: run UPDATE=1 cargo test -p evenkeel-proto");
            fs::write(committed, expected).unwrap();
        }
    }
}
