//! JSON Web Tokens (RFC 7519) with etcd's claims, so that Evenkeel and etcd accept each other's tokens.
//!
//! The signature is verified, with the configured algorithm only, before any content of a token is parsed.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use evenkeel_auth::{Caller, Proof};
use serde_json::{Value, json};

use crate::env::secrets::Secrets;

/// Creates a token that expires at `end`, measured from the Unix epoch. Returns `None` if there is no private key.
pub fn sign(secrets: &dyn Secrets, method: &str, name: &str, revision: u64, end: Duration) -> Option<String> {
    let parts =
        [json!({"alg": method, "typ": "JWT"}), json!({"exp": end.as_secs(), "revision": revision, "username": name})];
    let message = parts.map(|part| BASE64.encode(part.to_string())).join(".");
    Some(format!("{message}.{}", BASE64.encode(secrets.sign(message.as_bytes())?)))
}

/// Returns the user and the expiry time of a token, if the token is authentic and its validity has begun at `now`.
pub fn verify(secrets: &dyn Secrets, method: &str, token: &[u8], now: Duration) -> Option<(Caller, Duration)> {
    let (message, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
    if !secrets.has_signed(message.as_bytes(), &BASE64.decode(signature).ok()?) {
        return None;
    }
    let read = |part| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
    let (header, claims) = message.split_once('.')?;
    let header = read(header)?;
    let claims = read(claims)?;
    let time = |claim: &Value| Duration::try_from_secs_f64(claim.as_f64()?).ok();
    let begin = claims.get("nbf").map_or(Some(Duration::ZERO), time)?;
    let end = time(&claims["exp"])?;
    let name = claims["username"].as_str().filter(|name| !name.is_empty())?;
    let revision = claims["revision"].as_i64().filter(|revision| 0 < *revision)?.unsigned_abs();
    (header["alg"] == method && begin <= now).then(|| (Caller::User(name.into(), Proof::Signed(revision)), end))
}
