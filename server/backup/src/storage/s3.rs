//! An archive in S3-compatible storage, which AWS's usual variables configure.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_archive::env::Storage;
use evenkeel_archive::{Error, Result};
use evenkeel_cli::cli::table::printable;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig, WriteMultipart};

/// A larger object is uploaded in parts of this size. S3 allows 10,000 of them.
const PART_BYTES: usize = 16 << 20;
const PARTS_IN_FLIGHT_MAX: usize = 2;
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

pub struct Bucket(PrefixStore<AmazonS3>);

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Of a response's body, this keeps only the code, because the rest may repeat the credentials.
fn describe(error: object_store::Error) -> Error {
    let whole = error.to_string();
    let code = whole.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map_or("", |(code, _)| code);
    let cause =
        std::iter::successors(std::error::Error::source(&error), |it| it.source()).last().map(|it| it.to_string());
    let cause = cause.filter(|cause| !whole.contains(cause)).unwrap_or_default();
    let text = format!("{} {code}{cause}", whole.split(['<', '{']).next().unwrap_or_default().trim_end());
    // A query may hold a web identity token.
    let text = Vec::from_iter(text.split_whitespace().flat_map(|word| word.split('?').next())).join(" ");
    let is_refused =
        ["400 Bad", "401 Unauthorized", "403 Forbidden", "404 Not Found"].iter().any(|it| text.contains(it));
    match printable(text.as_bytes()) {
        text if is_refused => Error::Refused(format!("{text}; check the bucket and the AWS_ variables")),
        text => Error::Unavailable(text),
    }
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
        let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry);
        let store = builder
            .with_allow_http(endpoint.is_some_and(|url| url.starts_with("http://")))
            .build()
            .map_err(describe)?;
        Ok(Bucket(PrefixStore::new(store, prefix)))
    }
}

#[tonic::async_trait]
impl Storage for Bucket {
    async fn put(&self, name: &str, mut parts: BoxStream<'_, Result<Bytes>>) -> Result<()> {
        let (path, mut first, mut bytes) = (Path::from(name), Vec::new(), 0);
        while bytes < PART_BYTES {
            let Some(part) = parts.try_next().await? else {
                return self.0.put(&path, first.into_iter().collect()).await.map(drop).map_err(describe);
            };
            bytes += part.len();
            first.push(part);
        }
        let mut upload =
            WriteMultipart::new_with_chunk_size(self.0.put_multipart(&path).await.map_err(describe)?, PART_BYTES);
        first.into_iter().for_each(|part| upload.put(part));
        let rest = async {
            while let Some(part) = parts.try_next().await? {
                upload.wait_for_capacity(PARTS_IN_FLIGHT_MAX).await.map_err(describe)?;
                upload.put(part);
            }
            Ok(())
        };
        if let Err(error) = rest.await {
            let _ = upload.abort().await;
            return Err(error);
        }
        upload.finish().await.map(drop).map_err(describe)
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let (path, start) = (Path::from(name), range.start);
        match self.0.get_range(&path, range).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            // S3 rejects a range that begins at the end of an object.
            Err(_) if self.0.head(&path).await.is_ok_and(|object| object.size <= start) => Ok(Some(Bytes::new())),
            Err(error) => Err(describe(error)),
        }
    }

    async fn list(&self, directory: &str, range: Range<&str>) -> Result<Vec<(String, u64)>> {
        let (path, prefix, mut found) = (Path::from(directory), format!("{directory}/"), Vec::new());
        let mut objects = match range.start {
            "" => self.0.list(Some(&path)),
            start => self.0.list_with_offset(Some(&path), &Path::from(prefix.clone() + start)),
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
        let deleted = self.0.delete_stream(stream::iter(names).map(|name| Ok(Path::from(name))).boxed());
        deleted.map_ok(drop).try_collect().await.map_err(describe)
    }
}
