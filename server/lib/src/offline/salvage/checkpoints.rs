//! Sorts the checkpoints and deltas of a damaged directory into confirmed states and fragments.

use std::sync::Arc;

use evenkeel_raft::{Index, Mutants};
use evenkeel_storage::Disk;
use evenkeel_storage::checkpoint::remains::{Remains, indexes};
use evenkeel_storage::checkpoint::{CheckpointError, CheckpointHeader, deltas, may_have_stale_deltas};
use evenkeel_storage::wal::Identity;

use super::fragments::Fragments;
use crate::disk::delta::{self, Skipped};
use crate::disk::records::Rebuild;
use crate::state::State;

/// A state that its hash confirms. Its values may be unreadable.
pub(super) struct Base {
    pub state: State,
    /// The WAL segment in which the next entry is, or an earlier one.
    pub segment: u32,
}

impl Base {
    pub fn index(&self) -> Index {
        Index(self.state.store.applied().0)
    }
}

/// All that the checkpoint directory yields.
#[derive(Default)]
pub(super) struct Checkpoints {
    pub identity: Option<Identity>,
    /// Oldest first.
    pub bases: Vec<Base>,
    /// The remains of the files that are newer than every base, oldest first.
    pub fragments: Vec<Fragments>,
    pub problems: Vec<String>,
}

impl Checkpoints {
    pub async fn read(disk: &Arc<dyn Disk>) -> Result<Checkpoints, String> {
        let mut found = Checkpoints::default();
        for index in indexes(&**disk).await.map_err(|error| error.to_string())?.into_iter().rev() {
            let is_needed = found.bases.is_empty();
            let added = found.add_full(disk, index).await;
            if is_needed {
                added?;
            }
        }
        found.bases.sort_by_key(Base::index);
        if found.bases.is_empty() && found.fragments.is_empty() {
            found.problems.push("there is no checkpoint".to_owned());
        }
        if let Err(error) = found.add_remaining_deltas(disk).await {
            found.problems.push(error.to_string());
        }
        found.fragments.sort_by_key(|fragments| fragments.index);
        Ok(found)
    }

    async fn add_full(&mut self, disk: &Arc<dyn Disk>, index: Index) -> Result<(), String> {
        let read = async |corrects| Remains::read(&**disk, index, corrects).await.map_err(|error| error.to_string());
        let file = read(true).await?;
        if file.header.is_some_and(|header| !self.is_own(header)) {
            let name = file.file;
            return Err(format!(
                "{name} belongs to another member than the newest checkpoint; separate them in a copy"
            ));
        }
        let state = confirmed(&file);
        let is_needed = self.bases.is_empty();
        if is_needed && (state.is_none() || !file.is_intact) {
            self.problems.push(format!("{}: corrupt", file.file));
        }
        match state {
            Some(state) => self.add_base(disk, state, file.header).await,
            // Without the state hash, nothing would confirm a corrected bit.
            None if is_needed => self.fragments.push(Fragments::of(index, &read(false).await?)),
            None => {}
        }
        Ok(())
    }

    /// Adds the state of a full checkpoint, and those of its deltas.
    async fn add_base(&mut self, disk: &Arc<dyn Disk>, mut state: State, header: Option<CheckpointHeader>) {
        self.bases.push(Base { state: state.clone(), segment: header.map_or(0, |header| header.start.segment) });
        let Some(CheckpointHeader { identity, mut start, .. }) = header else { return };
        let applied = delta::apply_all(disk, identity, &mut state, &mut start, Mutants::NONE, |state, start| {
            self.bases.push(Base { state: state.clone(), segment: start.segment });
        });
        if let Err(Skipped::Unreadable(problem) | Skipped::Inconsistent(problem)) = applied.await {
            self.problems.push(problem);
        }
    }

    /// Adds the intact deltas whose predecessors are lost.
    async fn add_remaining_deltas(&mut self, disk: &Arc<dyn Disk>) -> Result<(), CheckpointError> {
        let newest = self.bases.last().map(Base::index);
        let may_be_stale = may_have_stale_deltas(&**disk).await?;
        for index in deltas(&**disk).await?.into_iter().filter(|index| newest < Some(*index)) {
            let file = Remains::read_delta(&**disk, index).await?;
            let Some(header) = file.header.filter(|header| file.is_intact && self.is_own(*header)) else { continue };
            if !may_be_stale || delta::is_current(disk, header.identity, header.start).await {
                self.fragments.push(Fragments::of_delta(index, &file));
            }
        }
        Ok(())
    }

    /// Whether a file belongs to the same member as the first one.
    fn is_own(&mut self, header: CheckpointHeader) -> bool {
        header.identity == *self.identity.get_or_insert(header.identity)
    }
}

/// Returns the state of a checkpoint if its hash shows that no record is missing or wrong.
fn confirmed(file: &Remains) -> Option<State> {
    let mut rebuild = Rebuild::default();
    for (kind, record) in file.parts.iter().flatten().flat_map(|block| block.records()) {
        rebuild.take(kind, record).ok()?;
    }
    rebuild.finish().ok()
}
