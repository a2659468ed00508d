//! `--auto-tls`: a self-signed certificate that the member generates. It provides encryption but no authentication.
#![allow(clippy::disallowed_methods, reason = "these files are not part of the member's data")]

use std::error::Error;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use evenkeel_proto::url::Url;
use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};
use rustls::pki_types::UnixTime;

use super::{certificate, identity};
use crate::config::tls::KeyFiles;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// The validity period starts this much earlier, to allow for clocks that are behind.
const EARLIER: Duration = Duration::from_secs(3600);

/// Generates a certificate and key for the hosts of `urls`, unless the files from an earlier start are intact and still
/// valid.
pub fn ensure(files: &KeyFiles, urls: &[String], years: u32) -> Result<(), String> {
    let is_current =
        |der: &[u8]| certificate::parse(der).is_ok_and(|own| certificate::is_current(&own, UnixTime::now()));
    if identity::load(files).is_ok_and(|own| is_current(&own.cert[0])) {
        return Ok(());
    }
    tracing::warn!(file = files.cert, years, "automatically generate certificates");
    make(files, urls, years).map_err(|error| format!("cannot generate {}: {error}", files.cert))
}

fn make(files: &KeyFiles, urls: &[String], years: u32) -> Result<(), Box<dyn Error>> {
    let mut params = CertificateParams::new(urls.iter().map(|url| Url::of(url).host().to_owned()).collect::<Vec<_>>())?;
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs());
    (params.not_before, params.not_after) = (now - EARLIER, now + years * YEAR);
    params.distinguished_name.push(DnType::CommonName, "evenkeel");
    let key = KeyPair::generate()?;
    for (path, text) in [(&files.key, key.serialize_pem()), (&files.cert, params.self_signed(&key)?.pem())] {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(Path::new(path).parent().expect("in the data directory"))?;
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
    }
    // This function may have created the data directory, and the storage layer assumes that an existing directory is
    // durable. Errors are ignored, because a directory that cannot be opened or synced was not created by this process.
    for directory in std::path::absolute(&files.cert)?.ancestors().skip(1) {
        let _ = std::fs::File::open(directory).and_then(|directory| directory.sync_all());
    }
    Ok(())
}
