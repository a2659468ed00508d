//! Sends a request of the differential test through a server's JSON gateway.

use evenkeel::release::Release;
use prost_reflect::{DynamicMessage, SerializeOptions};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::fields::{number, text, tree};
use crate::support::rpc::{method, parsed, words};
use crate::support::web;

/// Returns the route of a method, if it has one whose response is finite.
pub fn route(name: &str) -> Option<String> {
    let (service, method) = name.split_once('/')?;
    let service = service.to_lowercase();
    let method = method.to_lowercase();
    Some(match &method[..] {
        "watch" | "observe" | "rangestream" | "snapshot" | "check" | "list" => return None,
        "compact" => "kv/compaction".into(),
        "moveleader" => "maintenance/transfer-leadership".into(),
        "authenticate" => "auth/authenticate".into(),
        "userchangepassword" => "auth/user/changepw".into(),
        _ => {
            let group = ["member", "user", "role"].into_iter().find(|group| method.starts_with(group));
            let verb = match group {
                Some(group) => {
                    format!("{group}/{}", method[group.len()..].trim_end_matches("role").trim_end_matches("permission"))
                }
                None if service == "lock" => method,
                None => method.strip_prefix(&service).unwrap_or(&method).to_owned(),
            };
            format!("{service}/{verb}")
        }
    })
}

/// Writes a message as etcd's gateway does.
fn canonical(message: &DynamicMessage, options: &SerializeOptions) -> String {
    let json = message.serialize_with_options(serde_json::value::Serializer, options).unwrap().to_string();
    json.replace("\"peer_urls\"", "\"peerURLs\"").replace("\"client_urls\"", "\"clientURLs\"")
}

/// Returns the response in the form of [`super::pair::ask`]. `style` selects among the ways to write a request.
pub async fn ask(url: &str, token: Option<&str>, name: &str, request: &str, style: u8, release: Release) -> Value {
    let options = SerializeOptions::new().use_proto_field_name(style & 1 == 0).use_enum_numbers(style & 2 == 0);
    let body = canonical(&parsed(name, request), &options.stringify_64_bit_integers(style & 4 == 0));
    let header = ["Authorization: ", "Grpc-Metadata-Token: "][usize::from(style >> 3 & 1)];
    let url = url.to_owned();
    let route = route(name).unwrap();
    let header = token.map(|token| format!("{header}{token}"));
    let posting = move || web::post(&url, &route, &Vec::from_iter(header.as_deref()), &body);
    let (status, mut response) = tokio::task::spawn_blocking(posting).await.unwrap();
    if method(name).is_server_streaming() {
        response = response[if status == 200 { "result" } else { "error" }].take();
    }
    if status != 200 {
        // The errors of streams have the fields of all versions in Evenkeel.
        let code = Code::from_i32(number(response.get("grpc_code").unwrap_or(&response["code"])) as i32);
        let repeats = release == Release::V3_5 && !method(name).is_server_streaming();
        assert_eq!(response.get("error"), repeats.then_some(&response["message"]), "{name}");
        let expected =
            [200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401][code as usize];
        assert_eq!(status, expected, "{name} {request:.200}: {response}");
        return json!({ "error": words(Status::new(code, text(&response["message"]))) });
    }
    // Both servers must write exactly this form, so that equal messages mean equal JSON.
    let message = DynamicMessage::deserialize(method(name).output(), &response).unwrap();
    let expected = canonical(&message, &SerializeOptions::new().use_proto_field_name(true));
    assert_eq!(response, serde_json::from_str::<Value>(&expected).unwrap(), "{name}");
    tree(&message)
}
