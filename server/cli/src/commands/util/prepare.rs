//! `util prepare-import`, which does the slow part of an import while etcd still serves.
//!
//! The command first checks that there is space for the snapshot plus 256 MiB, and compares the snapshot with the
//! member's data.

use std::path::PathBuf;
use std::sync::Arc;

use crate::cli::progress::{Progress, ProgressFile};
use evenkeel_server::config::Config;
use evenkeel_server::data_dir::import::prepare;
use evenkeel_server::data_dir::layout::{IMPORT, Layout};
use evenkeel_server::etcd_data::source::Database;
use evenkeel_storage::bbolt::Source;

use super::print_stderr;
use super::status::keys_at;
use crate::import_staging::{RealHost, bulk};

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
        let layout = Layout::of(&RealHost, &self.data_dir, self.wal_dir.as_deref());
        let in_file = |why: String| format!("{}: {why}", self.file.display());
        let file = ProgressFile::backup(&self.file, Progress::on_terminal("preparing the import"), 2)?;
        let bytes = file.size();
        let verifier = bulk::verify(&file);
        let backup = Database::read(Arc::new(file)).map_err(in_file)?;
        let verifier = verifier.map_err(|fault| in_file(fault.to_string()))?;
        let verify = || verifier().map_err(|fault| in_file(fault.to_string()));
        let prepared = prepare(&Config::default(), &layout, (backup, bytes), verify).await?;
        let shown = layout.sibling(IMPORT).display().to_string();
        prepared.warnings.iter().for_each(|warning| print_stderr(&format!("Warning: {warning}")));
        let contents = keys_at(prepared.state.store.key_count(), prepared.state.store.revision().0);
        super::print(&format!(
            "prepared {shown}: {contents}. Switch to Evenkeel soon, because the import has to \
             catch up with all writes since the snapshot. To give up, delete that directory."
        ))
    }
}
