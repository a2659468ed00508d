//! `util export-etcd`, which converts a stopped member's directory into etcd's.

use std::path::Path;

use crate::cli::progress::Progress;
use evenkeel_server::config::DEFAULT_QUOTA_BYTES;
use evenkeel_server::data_dir;
use evenkeel_server::etcd_data::export::{self, Export};
use evenkeel_server::offline::Directory;
use evenkeel_storage::without_advice;

use super::status::{keys_at, size};
use super::{directory, print, print_stderr};
use crate::import_staging::RealHost;

pub async fn run(dir: &Path) -> Result<(), String> {
    let shown = dir.display();
    let Some(layout) = data_dir::export::find(&RealHost, dir)? else {
        return print(&format!("{shown} already is a data directory of etcd. Nothing was changed."));
    };
    // The lock keeps the member from starting until its directory is retired.
    let disk = directory::open(dir, true)?;
    let unchanged = |why: String| format!("{shown} has not been changed: {why}");
    let stopped = Directory::read(disk.clone()).await.map_err(|why| unchanged(without_advice(&why)))?;
    let committed = export::known_committed(&stopped, export::recorded_applied(&*disk).await);
    let export = Export::of(&stopped, committed).await.map_err(unchanged)?;
    let mut progress = Progress::on_terminal("exporting");
    let total = export.data_bytes();
    let (bytes, kept) =
        data_dir::export::run(&layout, &export, &mut move |bytes| progress.advance(bytes, total)).await?;
    if DEFAULT_QUOTA_BYTES / 4 * 3 < bytes {
        print_stderr(&format!(
            "Warning: the database file has {}; set etcd's --quota-backend-bytes well above that",
            size(bytes)
        ));
    }
    let store = &export.state.store;
    let ids = export.ids;
    let release = export.release;
    print(&format!(
        "exported {shown}: {}, member {:x} of cluster {:x}. Start etcd {release} on it, without the \
         flags that only Evenkeel has.\nEvenkeel's files are kept in {}. Delete them once all members have moved, and \
         never put them back.",
        keys_at(store.key_count(), store.revision().0),
        ids.member,
        ids.cluster,
        kept.display()
    ))
}
