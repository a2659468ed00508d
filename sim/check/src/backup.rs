//! Checks that a cluster restored from a backup has the same data as the original cluster, at the backup's revision and
//! at earlier revisions.
//!
//! The restored data is compared with the reference model of [`crate::linearizable`], which contains every acknowledged
//! write.

use crate::history::{KeyRange, KeyValue};
use crate::ids::*;
use crate::model::Model;
use crate::violation::{Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "backup";

/// A revision and all key-value pairs that a restored member returns for it.
pub type RestoredData = (Revision, Vec<KeyValue>);

#[doc(hidden)]
pub use self::RestoredData as Shown;

/// The backup checker.
#[derive(Clone, Debug, Default)]
pub struct Backups {
    /// Restored data whose revision the reference model has not reached yet.
    waiting: Vec<(MemberId, RestoredData)>,
}

impl Backups {
    /// Records the result of restoring a backup that was downloaded completely from `member`. A failed restore is a
    /// violation.
    pub fn restored(&mut self, at: Moment, member: MemberId, found: Result<Vec<RestoredData>, String>) -> Verdict {
        let found = found
            .map_err(|why| Violation::new(NAME, at, format!("a backup from {member} could not be restored: {why}")))?;
        self.waiting.extend(found.into_iter().map(|shown| (member, shown)));
        Ok(())
    }

    /// Compares the restored data of all revisions that the reference model has reached.
    pub fn settle(&mut self, at: Moment, truth: &Model) -> Verdict {
        let due = self.waiting.extract_if(.., |(_, (revision, _))| *revision <= truth.head());
        for (member, (revision, found)) in due.filter(|(_, (revision, _))| truth.oldest() <= *revision) {
            let was: Vec<_> =
                truth.rows(&KeyRange::all(), revision).map(|(key, modified, live)| live.row(key, modified)).collect();
            if let Some(place) = (0..=was.len()).find(|place| was.get(*place) != found.get(*place)) {
                let [found, was] = [&found, &was].map(|rows| {
                    rows.get(place).map_or("no further key".to_owned(), |row| {
                        format!("{:?} (modified at {})", row.key, row.modified)
                    })
                });
                let message = format!(
                    "the cluster restored from a backup of {member} differs from the original at {revision}: it has \
                     {found} where the original had {was}"
                );
                return Err(
                    Violation::new(NAME, at, message).with([Related::Member(member), Related::Revision(revision)])
                );
            }
        }
        Ok(())
    }

    /// Runs the final check, when the reference model is complete.
    pub fn finish(&mut self, at: Moment, truth: &Model) -> Verdict {
        self.settle(at, truth)?;
        let Some((member, (revision, _))) = self.waiting.first() else { return Ok(()) };
        Err(Violation::new(
            NAME,
            at,
            format!("a backup from {member} contains {revision}, but the cluster never reached that revision"),
        ))
    }
}
