//! `util prepare-import`, which does the slow part of an import while etcd still serves.

use std::path::PathBuf;
use std::sync::Arc;

use evenkeel::config::Config;
use evenkeel::etcd_data::import::prepare;
use evenkeel::etcd_data::source::{Database, EtcdDirectory};
use evenkeel::etcd_data::verify;

use super::print_stderr;
use super::status::keys_at;
use crate::import_staging::bulk;
use crate::import_staging::files::EtcdFiles;
use crate::import_staging::layout::Layout;
use crate::import_staging::staging::Staging;
use crate::process::progress::{Progress, ProgressFile};

#[derive(clap::Args)]
pub struct Prepare {
    /// Path to a recent snapshot file of the cluster, from `etcdctl snapshot save`.
    file: PathBuf,
    /// Path to the data directory of the etcd member. The command adds the directory member.import to it.
    #[arg(long)]
    data_dir: PathBuf,
    /// The member's --wal-dir, if it has one.
    #[arg(long)]
    wal_dir: Option<PathBuf>,
}

impl Prepare {
    pub async fn run(&self) -> Result<(), String> {
        let (layout, config) = (Layout::of(&self.data_dir, self.wal_dir.as_deref()), Config::default());
        let in_directory = |why: String| format!("{}: {why}", self.data_dir.display());
        let in_file = |why: String| format!("{}: {why}", self.file.display());
        layout.finish().map_err(|error| in_directory(error.to_string()))?;
        if !layout.is_etcds() {
            return Err(in_directory("it is not a data directory of etcd".into()));
        }
        let file = Arc::new(ProgressFile::backup(&self.file, Progress::on_terminal("preparing the import"), 2)?);
        let backup = Database::read(file.clone()).map_err(in_file)?;
        let files = EtcdFiles::live(&layout);
        let live = EtcdDirectory::read_live(&config, &files, backup);
        let live = live.and_then(|live| verify::compare_with_live(&live.database, &files).map(|()| live));
        let live = live.map_err(|why| in_directory(format!("it cannot be imported with this snapshot file: {why}")))?;
        let staging = Staging::open(&layout, false)?;
        let prepared =
            match bulk::verifying(&file, staging.fill(async |disk| prepare(&config, &live, disk).await)).await {
                Ok(prepared) => prepared.map_err(|error| error.to_string()),
                Err(fault) => Err(in_file(fault.to_string())),
            };
        let index = live.database.index;
        drop((live, file));
        let prepared = prepared.and_then(|it| staging.mark_prepared(index).map(|()| it).map_err(|it| it.to_string()));
        let shown = staging.dir.display().to_string();
        let prepared = prepared.inspect_err(|_| staging.discard())?;
        prepared.warnings.iter().for_each(|warning| print_stderr(&format!("Warning: {warning}")));
        let contents = keys_at(prepared.state.store.key_count(), prepared.state.store.revision().0);
        super::print(&format!(
            "prepared {shown}: {contents}. Switch to Evenkeel soon, because the import has to \
             catch up with all writes since the snapshot. To give up, delete that directory."
        ))
    }
}
