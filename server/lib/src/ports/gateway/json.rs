//! Converts between protobuf and JSON with `prost-reflect`, in the dialect of etcd's gateway: fields have their names
//! from the `.proto` files, default values are omitted, and unknown fields are ignored.

mod read;

use bytes::Bytes;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use tonic::Status;

pub(super) use read::{parse, parse_as_3_5};

const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Appends an encoded message to `out` as JSON. [`super::incremental`] converts large ones.
pub(super) fn write(descriptor: &MessageDescriptor, message: Bytes, out: &mut Vec<u8>) -> Result<(), Status> {
    let message = DynamicMessage::decode(descriptor.clone(), message).map_err(internal)?;
    message.serialize_with_options(&mut serde_json::Serializer::new(out), &WRITING).map_err(internal)
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("evenkeel: cannot convert a response to JSON: {error}"))
}
