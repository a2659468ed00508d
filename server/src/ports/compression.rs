//! Compressed calls, and the transport's refusals, as gRPC for Go has them.
//!
//! A client that compresses with gzip is answered so; others are not, whatever they would accept: answers are small, and
//! time is dearer. What a message unpacks to is bounded like the message itself.

use hyper::header::HeaderValue;
use hyper::{HeaderMap, Response};
use tonic::body::Body;
use tonic::{Code, Status};

const ENCODING: &str = "grpc-encoding";
/// By this alone our library decides how to answer.
const ACCEPTED: &str = "grpc-accept-encoding";

/// Whether a call is compressed. The error is what its client is told who compresses as we cannot.
pub(super) fn is_gzip(headers: &mut HeaderMap) -> Result<bool, Status> {
    let encoding = headers.get(ENCODING).map_or(&b"identity"[..], HeaderValue::as_bytes);
    match encoding {
        b"gzip" => {
            headers.insert(ACCEPTED, HeaderValue::from_static("gzip"));
            Ok(true)
        }
        b"" | b"identity" => Ok(false),
        unknown => {
            let unknown = String::from_utf8_lossy(unknown);
            Err(Status::unimplemented(format!("grpc: Decompressor is not installed for grpc-encoding {unknown:?}")))
        }
    }
}

/// A response with the code and the text that clients know. Our library refuses a message that is too large as "out of
/// range", which to etcd's clients is a revision that was compacted or has not come yet.
pub(super) fn as_expected(response: Response<Body>) -> Response<Body> {
    match Status::from_header_map(response.headers()).as_ref().and_then(known) {
        Some(status) => status.into_http(),
        None => response,
    }
}

fn known(refused: &Status) -> Option<Status> {
    let text = refused.message();
    match refused.code() {
        Code::OutOfRange => {
            let sizes = text.strip_prefix("Error, decoded message length too large: found ")?;
            let (found, limit) = sizes.strip_suffix(" bytes")?.split_once(" bytes, the limit is: ")?;
            Some(Status::resource_exhausted(format!("grpc: received message larger than max ({found} vs. {limit})")))
        }
        Code::ResourceExhausted => {
            let limit = text.strip_prefix("Error decompressing: size limit, of ")?.split(' ').next()?;
            let text = format!("grpc: received message after decompression larger than max {limit}");
            Some(Status::resource_exhausted(text))
        }
        Code::Internal if text.ends_with("compressed-flag but no grpc-encoding was specified") => {
            Some(Status::internal("grpc: compressed flag set with identity or empty encoding"))
        }
        Code::Internal => {
            let why = text.strip_prefix("Error decompressing: ")?;
            let why = why.strip_suffix(", while sending request").unwrap_or(why);
            Some(Status::internal(format!("grpc: failed to decompress the message: {why}")))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gzip_is_answered_in_kind() {
        let check = |encoding: Option<&'static str>, expected: Result<bool, &str>| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPTED, HeaderValue::from_static("snappy,gzip"));
            if let Some(encoding) = encoding {
                headers.insert(ENCODING, HeaderValue::from_static(encoding));
            }
            let found = is_gzip(&mut headers);
            assert_eq!(found.as_ref().map_err(|status| status.message()), expected.as_ref().map_err(|text| *text));
            assert!(found.is_ok() || found.is_err_and(|status| status.code() == Code::Unimplemented));
        };
        check(None, Ok(false));
        check(Some("identity"), Ok(false));
        check(Some("gzip"), Ok(true));
        check(Some("zstd"), Err("grpc: Decompressor is not installed for grpc-encoding \"zstd\""));
    }

    #[test]
    fn refusals_are_told_as_by_go() {
        let check = |refused: Status, code, text| {
            let told = known(&refused).expect("known");
            assert_eq!((told.code(), told.message()), (code, text));
        };
        check(
            Status::out_of_range("Error, decoded message length too large: found 9 bytes, the limit is: 8 bytes"),
            Code::ResourceExhausted,
            "grpc: received message larger than max (9 vs. 8)",
        );
        let bomb = "Error decompressing: size limit, of 8 bytes, exceeded while decompressing message";
        check(
            Status::resource_exhausted(bomb),
            Code::ResourceExhausted,
            "grpc: received message after decompression larger than max 8",
        );
        check(
            Status::internal("Error decompressing: invalid gzip header, while sending request"),
            Code::Internal,
            "grpc: failed to decompress the message: invalid gzip header",
        );
        assert!(known(&Status::out_of_range("etcdserver: mvcc: required revision has been compacted")).is_none());
    }
}
