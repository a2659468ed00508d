//! The directory tree, both as it is now and as it would be after a power loss.

use std::collections::BTreeMap;

/// An inode number, which identifies a file regardless of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ino(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Dir,
    File(Ino),
}

#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Link { path: String, target: Target },
    Unlink { path: String },
    Rename { from: String, to: String, target: Target },
}

impl NameChange {
    fn dir(&self) -> &str {
        match self {
            NameChange::Link { path, .. } | NameChange::Unlink { path } => parent(path),
            NameChange::Rename { to, .. } => parent(to),
        }
    }

    fn apply(&self, names: &mut BTreeMap<String, Target>) {
        match self {
            NameChange::Link { path, target } => {
                names.insert(path.clone(), *target);
            }
            NameChange::Unlink { path } => {
                names.remove(path);
            }
            NameChange::Rename { from, to, target } => {
                if names.get(from) == Some(target) {
                    names.remove(from);
                }
                names.insert(to.clone(), *target);
            }
        }
    }
}

/// All directory entries of a disk. The root has the empty path and always exists.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    view: BTreeMap<String, Target>,
    durable: BTreeMap<String, Target>,
    pending: Vec<(u64, NameChange)>,
}

impl Names {
    pub fn get(&self, path: &str) -> Option<Target> {
        if path.is_empty() { Some(Target::Dir) } else { self.view.get(path).copied() }
    }

    pub fn change(&mut self, seq: u64, change: NameChange) {
        change.apply(&mut self.view);
        self.pending.push((seq, change));
    }

    /// Returns the sorted names of the regular files in `dir`.
    pub fn files_in(&self, dir: &str) -> Vec<String> {
        let inside = |(path, target): (&String, &Target)| {
            (parent(path) == dir && matches!(target, Target::File(_))).then(|| leaf(path).to_owned())
        };
        self.view.iter().filter_map(inside).collect()
    }

    /// Returns a copy in which all current entries are durable.
    pub fn settled(&self) -> Names {
        Names { view: self.view.clone(), durable: self.view.clone(), pending: Vec::new() }
    }

    pub fn files(&self) -> impl Iterator<Item = (&str, Ino)> {
        self.view.iter().filter_map(|(path, target)| match target {
            Target::File(ino) => Some((path.as_str(), *ino)),
            Target::Dir => None,
        })
    }

    /// Makes the changes in `dir` up to `upto` durable.
    pub fn sync(&mut self, dir: &str, upto: u64) {
        let Names { durable, pending, .. } = self;
        pending.retain(|(seq, change)| {
            let covered = *seq <= upto && change.dir() == dir;
            if covered {
                change.apply(durable);
            }
            !covered
        });
    }

    /// Returns whether `path` would refer to the same file after any power loss.
    pub fn is_durable(&self, path: &str) -> bool {
        let settled = |path: &str| {
            self.durable.get(path).is_some_and(|target| self.view.get(path) == Some(target))
                && !self.pending.iter().any(|(_, change)| match change {
                    NameChange::Link { path: changed, .. } | NameChange::Unlink { path: changed } => changed == path,
                    NameChange::Rename { from, to, .. } => from == path || to == path,
                })
        };
        ancestors(path).all(settled)
    }

    pub fn pending_seqs(&self) -> impl Iterator<Item = u64> {
        self.pending.iter().map(|(seq, _)| *seq)
    }

    /// Simulates a power loss. A pending change survives if `keep` returns true for its sequence number.
    pub fn lose_power(&mut self, keep: impl Fn(u64) -> bool) {
        for (seq, change) in std::mem::take(&mut self.pending) {
            if keep(seq) {
                change.apply(&mut self.durable);
            }
        }
        // A file whose directory was lost is unreachable. In path order, a parent comes before its children.
        let mut found: BTreeMap<String, Target> = BTreeMap::new();
        for (path, target) in std::mem::take(&mut self.durable) {
            if parent(&path).is_empty() || found.get(parent(&path)) == Some(&Target::Dir) {
                found.insert(path, target);
            }
        }
        self.durable.clone_from(&found);
        self.view = found;
    }

    /// Returns whether any path refers to the file now or could do so after a power loss.
    pub fn mentions(&self, ino: Ino) -> bool {
        self.mentioned().any(|mentioned| mentioned == ino)
    }

    /// Returns every file that [`Names::mentions`], some of them several times.
    pub fn mentioned(&self) -> impl Iterator<Item = Ino> {
        let pending = self.pending.iter().filter_map(|(_, change)| match change {
            NameChange::Link { target, .. } | NameChange::Rename { target, .. } => Some(target),
            NameChange::Unlink { .. } => None,
        });
        self.view.values().chain(self.durable.values()).chain(pending).filter_map(|target| match target {
            Target::File(ino) => Some(*ino),
            Target::Dir => None,
        })
    }
}

/// Removes leading and trailing slashes from a path. `.` becomes the root.
pub(super) fn normal(path: &str) -> &str {
    let path = path.trim_matches('/');
    if path == "." { "" } else { path.strip_prefix("./").unwrap_or(path) }
}

pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

fn leaf(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// The path itself and every directory above it, without the root.
pub(super) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| Some(parent(path))).take_while(|path| !path.is_empty())
}
