//! gRPC server reflection, with which tools such as `grpcurl` learn the client API.
//!
//! It needs no login, so a stream has no task, buffer or state of its own. Both versions of the service have the same messages.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor};
use tonic::Code;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::{v1, v1alpha};

use super::gateway::descriptors;
use crate::error::RequestError;
use crate::member::budget::Account;
use crate::transport::call::{Encoded, Piece, Route, malformed_request};
use crate::transport::connection::ClientInfo;

const PATHS: [&str; 2] = [
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::from_file_descriptor_set(descriptors()).expect("the descriptors are valid");
    for own in [v1::FILE_DESCRIPTOR_SET, v1alpha::FILE_DESCRIPTOR_SET] {
        pool.decode_file_descriptor_set(own).expect("the descriptors are valid");
    }
    pool
});

/// Returns the route of a call to one of the two versions of the reflection service.
pub(super) fn route(path: &str, client_info: &ClientInfo) -> Option<Route> {
    let account = PATHS.contains(&path).then(|| client_info.call_info.allowance.account.clone())?;
    Some(Route::Stream(Box::new(|requests| {
        let responses = requests.map(move |request| request.map_or_else(Piece::Failed, |it| respond(it, &account)));
        Box::pin(stream::iter([Piece::Opened { is_bulk: false }]).chain(responses))
    })))
}

fn respond(request: Bytes, account: &Arc<Account>) -> Piece {
    let request = match v1::ServerReflectionRequest::decode(request) {
        Ok(request) => request,
        Err(error) => return malformed_request(error),
    };
    let message_response = Some(look_up(request.message_request.as_ref()));
    let response = v1::ServerReflectionResponse {
        valid_host: request.host.clone(),
        original_request: Some(request),
        message_response,
    };
    match account.try_charge(response.encoded_len()) {
        Some(memory) => Piece::Message(Encoded { memory, ..Encoded::of(&response) }),
        None => Piece::Failed(RequestError::NoMemoryForResponse.into()),
    }
}

fn look_up(request: Option<&MessageRequest>) -> MessageResponse {
    let error = |code: Code, text: &str| {
        MessageResponse::ErrorResponse(v1::ErrorResponse { error_code: code as i32, error_message: text.into() })
    };
    let file = match request {
        None => return error(Code::InvalidArgument, "the request is empty"),
        Some(MessageRequest::ListServices(_)) => {
            let service = POOL.services().map(|it| v1::ServiceResponse { name: it.full_name().into() }).collect();
            return MessageResponse::ListServicesResponse(v1::ListServiceResponse { service });
        }
        // The client API has no extensions.
        Some(MessageRequest::AllExtensionNumbersOfType(_)) => {
            return MessageResponse::AllExtensionNumbersResponse(Default::default());
        }
        Some(MessageRequest::FileContainingExtension(_)) => None,
        Some(MessageRequest::FileByFilename(name)) => POOL.get_file_by_name(name),
        Some(MessageRequest::FileContainingSymbol(symbol)) => file_of(symbol, None)
            .or_else(|| symbol.rsplit_once('.').and_then(|(name, member)| file_of(name, Some(member)))),
    };
    let Some(file) = file else { return error(Code::NotFound, "the client API has no such file or symbol") };
    MessageResponse::FileDescriptorResponse(v1::FileDescriptorResponse {
        file_descriptor_proto: vec![file.encode_to_vec()],
    })
}

/// Returns the file that defines a service, message or enum, provided that it has this `member`.
fn file_of(name: &str, member: Option<&str>) -> Option<FileDescriptor> {
    if let Some(service) = POOL.get_service_by_name(name) {
        member.is_none_or(|name| service.methods().any(|it| it.name() == name)).then(|| service.parent_file())
    } else if let Some(message) = POOL.get_message_by_name(name) {
        let has = |name| message.get_field_by_name(name).is_some() || message.oneofs().any(|it| it.name() == name);
        member.is_none_or(has).then(|| message.parent_file())
    } else {
        let values = POOL.get_enum_by_name(name)?;
        member.is_none_or(|name| values.get_value_by_name(name).is_some()).then(|| values.parent_file())
    }
}
