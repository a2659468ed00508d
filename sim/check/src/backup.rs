//! A cluster that was restored from a backup holds what the old one held at the backup's revision, and at those before it.
//!
//! It is compared with the history that [`crate::linearizable`] has replayed, in which every acknowledged write has its place.

use crate::history::{KeyRange, KeyValue};
use crate::ids::*;
use crate::model::Model;
use crate::violation::{Related, Verdict, Violation};

/// The oracle's name.
pub const NAME: &str = "backup";

/// All keys as of a revision, as a restored member shows them.
pub type Shown = (Revision, Vec<KeyValue>);

/// The oracle.
#[derive(Clone, Debug, Default)]
pub struct Backups {
    /// The replay has not come so far.
    waiting: Vec<(MemberId, Shown)>,
}

impl Backups {
    /// A backup that came whole from `member` was restored, or could not be.
    pub fn restored(&mut self, at: Moment, member: MemberId, found: Result<Vec<Shown>, String>) -> Verdict {
        let found =
            found.map_err(|why| Violation::new(NAME, at, format!("a backup of {member} is of no use: {why}")))?;
        self.waiting.extend(found.into_iter().map(|shown| (member, shown)));
        Ok(())
    }

    /// Compares as far as the truth reaches.
    pub fn settle(&mut self, at: Moment, truth: &Model) -> Verdict {
        let due = self.waiting.extract_if(.., |(_, (revision, _))| *revision <= truth.head());
        for (member, (revision, found)) in due.filter(|(_, (revision, _))| truth.oldest() <= *revision) {
            let was: Vec<_> =
                truth.rows(&KeyRange::all(), revision).map(|(key, modified, live)| live.row(key, modified)).collect();
            if let Some(place) = (0..=was.len()).find(|place| was.get(*place) != found.get(*place)) {
                let [found, was] = [&found, &was].map(|rows| {
                    rows.get(place).map_or("nothing".to_owned(), |row| format!("{:?} of {}", row.key, row.modified))
                });
                let message = format!("restored from a backup of {member}, {revision} has {found} where it had {was}");
                return Err(
                    Violation::new(NAME, at, message).with([Related::Member(member), Related::Revision(revision)])
                );
            }
        }
        Ok(())
    }

    /// The run is over, and the truth complete.
    pub fn finish(&mut self, at: Moment, truth: &Model) -> Verdict {
        self.settle(at, truth)?;
        let Some((member, (revision, _))) = self.waiting.first() else { return Ok(()) };
        Err(Violation::new(NAME, at, format!("a backup of {member} has {revision}, which the cluster never had")))
    }
}
