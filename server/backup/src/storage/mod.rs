//! The places where an archive can be.

mod directory;
mod http;
pub mod location;
mod s3;
mod trust;

use std::path::Path;
use std::sync::Arc;

pub use directory::parent;
use evenkeel_archive::env::Storage;
use evenkeel_archive::{Error, Result};

/// The directory that `url` names, unless it is or resembles another kind of location.
fn local_path(url: &str) -> Option<&Path> {
    let is_mistyped = url.is_empty() || ["~", "s3:", "s3//"].iter().any(|start| url.starts_with(start));
    match url.split_once("://") {
        Some(("file", path)) if path.starts_with('/') => Some(Path::new(path)),
        None if !is_mistyped => Some(Path::new(url)),
        _ => None,
    }
}

/// Opens a directory or an S3 location. No error repeats a URL, which may hold credentials by mistake.
pub fn open(url: &str) -> Result<Arc<dyn Storage>> {
    if let Some(path) = local_path(url) {
        return Ok(Arc::new(directory::Directory::new(path)));
    }
    match url.split_once("://") {
        Some(("s3" | "S3", place)) if !place.contains(['@', '?']) => Ok(Arc::new(s3::Bucket::open(place)?)),
        None if url.starts_with('~') => Err(Error::Refused("the shell has not expanded ~; write the full path of the archive".into())),
        _ => Err(Error::Refused(
            "the archive must be a directory or s3://BUCKET/PREFIX. For S3, put the server into AWS_ENDPOINT_URL, and the \
             credentials into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .into(),
        )),
    }
}
