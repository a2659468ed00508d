//! An archive in S3-compatible storage, which AWS's usual variables configure.
//!
//! If the storage has Object Lock, or deletes objects only one by one, the client adapts after one refused request.
//! `AWS_CHECKSUM_ALGORITHM=sha256` and `AWS_DISABLE_BULK_DELETE=true` avoid that request.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_archive::env::Storage;
use evenkeel_archive::{Error, Result};
use evenkeel_cli::cli::table::printable;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload, RetryConfig, WriteMultipart};
use reqwest::StatusCode;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::http::{Connector, Refusal};

/// A larger object is uploaded in parts of this size. S3 allows 10,000 of them.
const PART_BYTES: usize = 8 << 20;
/// Several parts are uploaded at once only while each takes less than this. The member ends a snapshot that pauses for a minute.
const QUICK_PART: Duration = Duration::from_secs(2);
const PARTS_IN_FLIGHT_MAX: usize = 4;
/// A longer word in the storage's message may be a token.
const WORD_MAX: usize = 36;
const WORDS_MAX: usize = 80;
/// A request is repeated at most this often, and for this long.
const RETRIES_MAX: (usize, Duration) = (3, Duration::from_secs(45));
/// One of these groups must be set, so that missing credentials give an error instead of a search for a metadata service.
const CREDENTIALS: [&[&str]; 5] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    &["AWS_METADATA_ENDPOINT"],
];

type Store = PrefixStore<AmazonS3>;

pub struct Bucket {
    usual: Store,
    /// Object Lock requires a checksum with each upload, which some other storage rejects.
    with_checksums: Fallback,
    /// Some storage has no DeleteObjects.
    deleting_singly: Fallback,
}

/// Other settings, which stay in use once they have helped.
struct Fallback {
    store: Store,
    is_needed: AtomicBool,
}

impl Fallback {
    fn or<'a>(&'a self, usual: &'a Store) -> &'a Store {
        if self.is_needed.load(Relaxed) { &self.store } else { usual }
    }

    /// Makes a request with the settings that have worked so far, and with these if the storage rejects its form.
    async fn request<'a, F: Future<Output = object_store::Result<()>>>(
        &'a self,
        usual: &'a Store,
        request: impl Fn(&'a Store) -> F,
    ) -> Result<()> {
        let Err(error) = request(self.or(usual)).await else { return Ok(()) };
        let is_rejected = refusal(&error).is_some_and(|it| it.status != StatusCode::FORBIDDEN);
        if is_rejected && !self.is_needed.load(Relaxed) && request(&self.store).await.is_ok() {
            self.is_needed.store(true, Relaxed);
            return Ok(());
        }
        Err(describe(error))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(std::error::Error::source(error), |it| it.source())
}

fn refusal(error: &object_store::Error) -> Option<&Refusal> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// Keeps the storage's code and message, or the first words of another body, without anything that may be a credential.
fn reason(text: &str, secrets: &[String]) -> String {
    let text = secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
    let (context, body) = text.split_at(text.find(['<', '{']).unwrap_or(text.len()));
    let element =
        |name| body.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split_once('<')).map(|it| it.0);
    let pieces = match element("Code") {
        Some(code) => vec![code, element("Message").unwrap_or_default()],
        None => body.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text)).collect(),
    };
    let words = pieces.into_iter().flat_map(|piece| piece.split(['"', '{', '}'])).flat_map(str::split_whitespace);
    Vec::from_iter(context.split_whitespace().chain(words).take(WORDS_MAX).map(masked)).join(" ")
}

fn masked(word: &str) -> &str {
    match word {
        // A query may hold a web identity token.
        _ if word.starts_with("http") => word.split('?').next().unwrap_or_default(),
        _ if word.starts_with("arn:") || word.len() <= WORD_MAX && !word.contains("Signature=") => word,
        _ => "***",
    }
}

fn describe(error: object_store::Error) -> Error {
    let whole = error.to_string();
    let cause = causes(&error).last().map(|it| it.to_string()).filter(|cause| !whole.contains(cause));
    let secrets = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].into_iter().flat_map(variable);
    let text = reason(&format!("{whole} {}", cause.unwrap_or_default()), &Vec::from_iter(secrets));
    let text = printable(text.as_bytes());
    match () {
        () if refusal(&error).is_some() => Error::Refused(format!("{text}; check the bucket and the AWS_ variables")),
        () if is_untrusted(&error) => Error::Refused(format!(
            "{text}; the storage needs a valid certificate that names its host. Set AWS_CA_BUNDLE to the file of that certificate's CA, or of the certificate itself if it is self-signed"
        )),
        () => Error::Unavailable(text),
    }
}

fn is_untrusted(error: &object_store::Error) -> bool {
    // An I/O error hides its cause from `source`.
    fn innermost<'a>(error: &'a (dyn std::error::Error + 'static)) -> &'a (dyn std::error::Error + 'static) {
        error.downcast_ref::<std::io::Error>().and_then(|it| it.get_ref()).map_or(error, |inner| innermost(inner))
    }
    causes(error).any(|cause| matches!(innermost(cause).downcast_ref(), Some(rustls::Error::InvalidCertificate(_))))
}

/// The certificates in `AWS_CA_BUNDLE`.
fn authorities() -> Result<Vec<CertificateDer<'static>>> {
    let Some(path) = variable("AWS_CA_BUNDLE") else { return Ok(Vec::new()) };
    let unusable = |why: &dyn std::fmt::Display| Error::Refused(format!("cannot use AWS_CA_BUNDLE, {path}: {why}"));
    let pem = std::fs::read(&path).map_err(|error| unusable(&error))?;
    let certificates = CertificateDer::pem_slice_iter(&pem).collect::<std::result::Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| unusable(&error))?;
    if certificates.is_empty() { Err(unusable(&"it has no certificate in PEM format")) } else { Ok(certificates) }
}

/// The library's settings from the environment. An empty variable counts as unset.
fn from_variables() -> AmazonS3Builder {
    let names = std::env::vars_os().flat_map(|(name, _)| name.into_string()).filter(|name| name.starts_with("AWS_"));
    let settings = names.flat_map(|name| name.to_lowercase().parse().ok().zip(variable(&name)));
    settings.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
}

impl Bucket {
    /// Opens `BUCKET/PREFIX`.
    pub fn open(place: &str) -> Result<Bucket> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let refused = |text: &str| Err(Error::Refused(text.into()));
        if bucket.is_empty() || !bucket.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it)) {
            return refused("write s3://BUCKET/PREFIX, and put the server into AWS_ENDPOINT_URL");
        }
        if CREDENTIALS.into_iter().all(|group| group.iter().any(|name| variable(name).is_none())) {
            return refused(
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_METADATA_ENDPOINT for an instance's role",
            );
        }
        if ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"]
            .into_iter()
            .flat_map(variable)
            .any(|it| it.contains(char::is_control))
        {
            return refused("AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN has a line break; remove it");
        }
        let endpoint = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(variable);
        let is_valid = |url: &String| {
            !url.contains('@') && url.parse::<tonic::transport::Uri>().is_ok_and(|it| it.scheme().is_some())
        };
        if !endpoint.iter().all(is_valid) {
            return refused("AWS_ENDPOINT_URL must have the form https://HOST:PORT, without credentials");
        }
        let retry = RetryConfig { max_retries: RETRIES_MAX.0, retry_timeout: RETRIES_MAX.1, ..RetryConfig::default() };
        let builder = from_variables()
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_allow_http(endpoint.is_some_and(|url| url.starts_with("http://")))
            .with_http_connector(Connector { authorities: authorities()? });
        let store =
            |builder: AmazonS3Builder| builder.build().map(|store| PrefixStore::new(store, prefix)).map_err(describe);
        let fallback = |builder| store(builder).map(|store| Fallback { store, is_needed: false.into() });
        Ok(Bucket {
            with_checksums: fallback(builder.clone().with_checksum_algorithm(Checksum::SHA256))?,
            deleting_singly: fallback(builder.clone().with_disable_bulk_delete(true))?,
            usual: store(builder)?,
        })
    }
}

/// Hands the pieces to `upload` as fast as the link takes them.
async fn feed(upload: &mut WriteMultipart, mut pieces: BoxStream<'_, Result<Bytes>>) -> Result<()> {
    let mut bytes = 0;
    let mut in_flight_max = 1;
    while let Some(mut piece) = pieces.try_next().await? {
        while !piece.is_empty() {
            let some = piece.split_to(piece.len().min(PART_BYTES - bytes % PART_BYTES));
            bytes += some.len();
            upload.put(some);
            if bytes % PART_BYTES == 0 {
                let began = Instant::now();
                upload.wait_for_capacity(in_flight_max).await.map_err(describe)?;
                in_flight_max =
                    if began.elapsed() < QUICK_PART { PARTS_IN_FLIGHT_MAX.min(in_flight_max + 1) } else { 1 };
            }
        }
    }
    Ok(())
}

#[tonic::async_trait]
impl Storage for Bucket {
    async fn put(&self, name: &str, mut parts: BoxStream<'_, Result<Bytes>>) -> Result<()> {
        let path = Path::from(name);
        let mut first = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES {
            let Some(part) = parts.try_next().await? else {
                let payload = PutPayload::from_iter(first);
                return self
                    .with_checksums
                    .request(&self.usual, |store| store.put(&path, payload.clone()).map_ok(drop))
                    .await;
            };
            bytes += part.len();
            first.push(part);
        }
        // The agent begins with a small object, which has shown whether checksums are needed.
        let upload = self.with_checksums.or(&self.usual).put_multipart(&path).await.map_err(describe)?;
        let mut upload = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        if let Err(error) = feed(&mut upload, stream::iter(first).map(Ok).chain(parts).boxed()).await {
            let _ = upload.abort().await;
            return Err(error);
        }
        upload.finish().await.map(drop).map_err(describe)
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let path = Path::from(name);
        let start = range.start;
        match self.usual.get_range(&path, range).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            // S3 rejects a range that begins at the end of an object.
            Err(_) if self.usual.head(&path).await.is_ok_and(|object| object.size <= start) => Ok(Some(Bytes::new())),
            Err(error) => Err(describe(error)),
        }
    }

    async fn list(&self, directory: &str, range: Range<&str>) -> Result<Vec<(String, u64)>> {
        let path = Path::from(directory);
        let prefix = format!("{directory}/");
        let mut found = Vec::new();
        let mut objects = match range.start {
            "" => self.usual.list(Some(&path)),
            start => self.usual.list_with_offset(Some(&path), &Path::from(prefix.clone() + start)),
        };
        // S3 lists the objects in the order of their names.
        while let Some(object) = objects.try_next().await.map_err(describe)? {
            match object.location.as_ref().strip_prefix(&prefix) {
                Some(file) if range.end <= file => break,
                file => {
                    found.extend(file.filter(|file| range.contains(file)).map(|file| (file.to_owned(), object.size)))
                }
            }
        }
        Ok(found)
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        let paths = || stream::iter(names.clone()).map(|name| Ok(Path::from(name))).boxed();
        // Some storage reports a missing object if it is deleted singly.
        let unless_missing = |result| match result {
            Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        };
        self.deleting_singly
            .request(&self.usual, |store| store.delete_stream(paths()).map(unless_missing).try_collect())
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_the_reason_but_no_credential() {
        let token = "t".repeat(60);
        let body = format!(
            "GET http://s3/a?token=1 failed: 403 <Error><Code>Denied</Code><Message>key AKID1 or {token} is too old</Message>\
             <StringToSign>secret</StringToSign></Error>"
        );
        assert_eq!(reason(&body, &["AKID1".into()]), "GET http://s3/a failed: 403 Denied key *** or *** is too old");
        let role = "arn:aws:iam::123456789012:role/evenkeel-backup";
        for body in [
            format!("<html><h1>{role} denied</h1></html>"),
            format!("{role} denied Signature=12"),
            format!("{{\"{role} denied\"}}"),
        ] {
            assert_eq!(reason(&format!("403 {body}"), &[]).trim_end_matches(" ***"), format!("403 {role} denied"));
        }
    }
}
