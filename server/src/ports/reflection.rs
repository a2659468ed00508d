//! gRPC server reflection, with which tools such as `grpcurl` learn the client API.

use std::sync::LazyLock;

use evenkeel_http2::Headers;
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic_reflection::server::Builder;

use crate::transport::call::Route;
use crate::transport::connection::ClientInfo;
use crate::transport::generated;

/// Returns the descriptors of the client API, with etcd's names for the fields that our `.proto` files rename.
pub(super) fn descriptors() -> FileDescriptorSet {
    let mut set =
        FileDescriptorSet::decode(evenkeel_proto::DESCRIPTORS).expect("the build generated valid descriptors");
    set.file.retain(|file| !file.package().starts_with("evenkeel."));
    set.file.retain(|file| !["etcd/raft_internal.proto", "etcd/membership.proto"].contains(&file.name()));
    for field in set.file.iter_mut().flat_map(|file| &mut file.message_type).flat_map(|message| &mut message.field) {
        if field.json_name().ends_with("URLs") {
            field.name.clone_from(&field.json_name);
        }
    }
    set
}

/// Returns the route of a call to one of the two versions of the reflection service.
pub(super) fn route(service: &str, headers: &Headers, client_info: &ClientInfo) -> Option<Route> {
    static DESCRIPTORS: LazyLock<FileDescriptorSet> = LazyLock::new(descriptors);
    macro_rules! to {
        ($build:ident) => {{
            let server = || Builder::configure().register_file_descriptor_set(DESCRIPTORS.clone()).$build();
            Some(generated::streaming(move || server().expect("the descriptors are valid"), headers, client_info))
        }};
    }
    match service {
        "grpc.reflection.v1.ServerReflection" => to!(build_v1),
        "grpc.reflection.v1alpha.ServerReflection" => to!(build_v1alpha),
        _ => None,
    }
}
