//! The places where an archive can be.

mod directory;
mod s3;

use std::sync::Arc;

pub use directory::parent;
use evenkeel_archive::env::Storage;
use evenkeel_archive::{Error, Result};

/// Opens a directory or an S3 location. No error repeats a URL, which may hold credentials by mistake.
pub fn open(url: &str) -> Result<Arc<dyn Storage>> {
    match url.split_once("://") {
        Some(("s3" | "S3", place)) if !place.contains(['@', '?']) => Ok(Arc::new(s3::Bucket::open(place)?)),
        Some(("file", path)) if path.starts_with('/') => Ok(Arc::new(directory::Directory(path.into()))),
        None if url.starts_with('~') => Err(Error::Refused("the shell has not expanded ~; write the full path of the archive".into())),
        None if !url.is_empty() && !url.starts_with("s3:") && !url.starts_with("s3//") => Ok(Arc::new(directory::Directory(url.into()))),
        _ => Err(Error::Refused(
            "the archive must be a directory or s3://BUCKET/PREFIX. For S3, put the server into AWS_ENDPOINT_URL, and the \
             credentials into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .into(),
        )),
    }
}
