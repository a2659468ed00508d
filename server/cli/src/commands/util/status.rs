//! `util snapshot status` and `util hashkv`. Unlike in `etcdutl`, `snapshot status` verifies the SHA-256 hash, because
//! operators run it to find out whether a backup is valid.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cli::progress::{Progress, ProgressFile};
use crate::cli::table::{Align, table};
use bytes::Bytes;
use evenkeel_mvcc::{Key, VersionKind, VersionRow};
use evenkeel_server::disk::backup::read::{self, Contents, Fault, Versions};
pub use evenkeel_server::util::size;

/// The output format.
#[derive(Clone, Copy, Default, clap::ValueEnum)]
pub enum Format {
    #[default]
    Simple,
    Table,
    Json,
    Fields,
}

/// The keys that exist at the latest revision.
#[derive(Default)]
struct Live(BTreeSet<Key>);

impl Versions for Live {
    type Error = Fault;

    async fn take(&mut self, row: VersionRow, _: Bytes) -> Result<(), Fault> {
        match row.kind {
            VersionKind::Put(_) => self.0.insert(row.key),
            VersionKind::Tombstone => self.0.remove(&row.key),
        };
        Ok(())
    }
}

/// Verifies a snapshot file and prints its status.
pub async fn print(path: &Path, format: Format) -> Result<(), String> {
    let file = ProgressFile::backup(path, Progress::on_terminal("reading the backup"), 2)?;
    let mut live = Live::default();
    let named = |fault: Fault| format!("{}: {fault}", path.display());
    match read::verify(&file) {
        Err(Fault::NoChecksum) => {
            super::print_stderr("Warning: the file has no sha256 hash; restoring it requires --skip-hash-check")
        }
        verified => verified.map_err(named)?,
    }
    let Contents { hash, revision, bump, bytes, version, .. } = read::read(&file, &mut live).await.map_err(named)?;
    // etcdutl counts the row of a revision bump as a key.
    let keys = live.0.len() + usize::from(bump.0 != 0);
    let cells = [format!("{hash:x}"), revision.to_string(), keys.to_string(), size(bytes), version.clone()];
    let text = match format {
        Format::Simple => cells.join(", "),
        Format::Table => {
            table(&["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"], &[cells.into()], Align::Right)
        }
        Format::Json => {
            let version = serde_json::Value::from(version);
            format!(
                r#"{{"hash":{hash},"revision":{revision},"totalKey":{keys},"totalSize":{bytes},"version":{version}}}"#
            )
        }
        Format::Fields => format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\"Size\" : {bytes}\n\"Version\" : {version}"
        ),
    };
    super::print(&text)
}

/// Prints the hash of a snapshot file's key-value history.
pub async fn print_hash(path: &Path, revision: i64, format: Format) -> Result<(), String> {
    let found = evenkeel_server::restore::hash::of_backup(
        &ProgressFile::backup(path, Progress::on_terminal("reading the backup"), 1)?,
        revision,
    )
    .await;
    let (hash, revision, compacted) = found.map_err(|why| format!("{}: {why}", path.display()))?;
    let cells = [hash.to_string(), revision.to_string(), compacted.to_string()];
    super::print(&match format {
        Format::Simple => cells.join(", "),
        Format::Table => table(&["HASH", "HASH REVISION", "COMPACT REVISION"], &[cells.into()], Align::Right),
        Format::Json => format!(r#"{{"hash":{hash},"hashRevision":{revision},"compactRevision":{compacted}}}"#),
        Format::Fields => {
            format!("\"Hash\" : {hash}\n\"Hash revision\" : {revision}\n\"Compact revision\" : {compacted}")
        }
    })
}

/// Describes the contents of a store, as in "2 keys at revision 5".
pub fn keys_at(keys: impl std::fmt::Display, revision: i64) -> String {
    let keys = keys.to_string();
    format!("{keys} key{} at revision {revision}", if keys == "1" { "" } else { "s" })
}
