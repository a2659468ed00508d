//! A model of a machine's whole directory tree, with symbolic links and renamed directories. It implements `FileSystem`.
//!
//! A change of directory entries is atomic, and durable once one of its directories is synced. A power loss keeps any
//! subset of the other changes, except that those of one entry stay in order. It keeps all or none of a file's unsynced
//! writes. Operations take no time, and one process runs at a time, so there are no locks.

mod calls;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::calls::dead;
use crate::image::Image;

const ROOT: usize = 0;
/// The most symbolic links that may lead to each other.
const LINKS_MAX: u32 = 8;

/// A directory's inode number, and a name in it.
type Entry = (usize, OsString);
/// The new inode numbers of some entries. `None` removes an entry.
type Change = Vec<(Entry, Option<usize>)>;

#[derive(Clone)]
enum Node {
    Dir,
    Link(PathBuf),
    File { view: Image, durable: Image },
}

#[derive(Default)]
struct State {
    nodes: Vec<Node>,
    view: BTreeMap<Entry, usize>,
    durable: BTreeMap<Entry, usize>,
    pending: Vec<Change>,
    /// The number of steps after which the process dies.
    fuse: Option<u64>,
    has_died: bool,
    free_bytes: u64,
}

/// The files of one machine. Clones refer to the same tree.
#[derive(Clone)]
pub struct Tree(Arc<Mutex<State>>);

impl Default for Tree {
    fn default() -> Tree {
        Tree(Arc::new(Mutex::new(State { nodes: vec![Node::Dir], free_bytes: u64::MAX, ..State::default() })))
    }
}

impl Tree {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    /// Lets the process die after this many more syncs and changes of entries. All of its later calls fail.
    pub fn die_after(&self, steps: u64) {
        self.state().fuse = Some(steps);
    }

    /// Ends the process, and returns whether it had died.
    pub fn end_process(&self) -> bool {
        let mut state = self.state();
        state.fuse = None;
        std::mem::take(&mut state.has_died)
    }

    /// Simulates a power loss. `keep` decides for each unsynced change whether it survives.
    pub fn lose_power(&self, keep: &dyn Fn() -> bool) {
        let state = &mut *self.state();
        let mut lost = BTreeSet::new();
        for change in std::mem::take(&mut state.pending) {
            match change.iter().all(|(entry, _)| !lost.contains(entry)) && keep() {
                true => apply(&mut state.durable, &change),
                false => lost.extend(change.into_iter().map(|(entry, _)| entry)),
            }
        }
        state.view.clone_from(&state.durable);
        for inode in state.view.values() {
            if let Node::File { view, durable } = &mut state.nodes[*inode]
                && view != durable
            {
                if keep() { durable.clone_from(view) } else { view.clone_from(durable) }
            }
        }
    }

    /// Makes everything durable.
    pub fn sync_all(&self) {
        self.lose_power(&|| true);
    }

    /// Sets the free space that is reported. Writes do not use it up.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.state().free_bytes = bytes;
    }

    /// Returns the contents of a file.
    pub fn image(&self, path: &Path) -> io::Result<Image> {
        let mut state = self.state();
        let inode = state.follow(path)?;
        state.file(inode).cloned()
    }

    /// Creates or replaces a file in an existing directory.
    pub fn put(&self, path: &Path, image: Image) -> io::Result<()> {
        self.state().add(path, Node::File { view: image.clone(), durable: image }).map(drop)
    }
}

impl State {
    /// Returns the names and the inode numbers from the root to what `path` leads to.
    fn walk(&self, mut at: Vec<Entry>, path: &Path, links: u32) -> io::Result<Vec<Entry>> {
        if self.has_died {
            return Err(dead());
        }
        for component in path.components() {
            match component {
                Component::RootDir => at.clear(),
                Component::ParentDir => drop(at.pop()),
                Component::Normal(name) => {
                    let inode = self.get(&(at.last().map_or(ROOT, |it| it.0), name.to_owned()))?;
                    match &self.nodes[inode] {
                        Node::Link(_) if links == LINKS_MAX => return Err(io::Error::from_raw_os_error(libc::ELOOP)),
                        Node::Link(target) => at = self.walk(at, target, links + 1)?,
                        Node::Dir | Node::File { .. } => at.push((inode, name.to_owned())),
                    }
                }
                Component::CurDir | Component::Prefix(_) => {}
            }
        }
        Ok(at)
    }

    fn follow(&self, path: &Path) -> io::Result<usize> {
        Ok(self.walk(Vec::new(), path, 0)?.last().map_or(ROOT, |it| it.0))
    }

    fn dir(&self, path: &Path) -> io::Result<usize> {
        let inode = self.follow(path)?;
        if matches!(self.nodes[inode], Node::Dir) { Ok(inode) } else { Err(ErrorKind::NotADirectory.into()) }
    }

    fn entry(&self, path: &Path) -> io::Result<Entry> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
        Ok((self.dir(parent)?, name.to_owned()))
    }

    fn get(&self, entry: &Entry) -> io::Result<usize> {
        self.view.get(entry).copied().ok_or(ErrorKind::NotFound.into())
    }

    fn names(&self, dir: usize) -> Vec<OsString> {
        self.view.range((dir, OsString::new())..(dir + 1, OsString::new())).map(|((_, name), _)| name.clone()).collect()
    }

    fn file(&mut self, inode: usize) -> io::Result<&mut Image> {
        match &mut self.nodes[inode] {
            _ if self.has_died => Err(dead()),
            Node::File { view, .. } => Ok(view),
            Node::Dir | Node::Link(_) => Err(ErrorKind::IsADirectory.into()),
        }
    }

    fn step(&mut self) -> io::Result<()> {
        self.has_died |= self.fuse == Some(0);
        self.fuse = self.fuse.map(|left| left.saturating_sub(1));
        if self.has_died { Err(dead()) } else { Ok(()) }
    }

    fn change(&mut self, change: Change) -> io::Result<()> {
        self.step()?;
        apply(&mut self.view, &change);
        self.pending.push(change);
        Ok(())
    }

    fn add(&mut self, path: &Path, node: Node) -> io::Result<usize> {
        let inode = self.nodes.len();
        self.change(vec![(self.entry(path)?, Some(inode))])?;
        self.nodes.push(node);
        Ok(inode)
    }

    fn add_new(&mut self, path: &Path, node: Node) -> io::Result<usize> {
        if self.view.contains_key(&self.entry(path)?) {
            Err(ErrorKind::AlreadyExists.into())
        } else {
            self.add(path, node)
        }
    }

    fn sync(&mut self, inode: usize) -> io::Result<()> {
        self.step()?;
        if let Node::File { view, durable } = &mut self.nodes[inode] {
            durable.clone_from(view);
        }
        let mut entries = BTreeSet::new();
        let mut covered = Vec::new();
        for at in (0..self.pending.len()).rev() {
            if self.pending[at].iter().any(|(entry, _)| entry.0 == inode || entries.contains(entry)) {
                entries.extend(self.pending[at].iter().map(|(entry, _)| entry.clone()));
                covered.push(self.pending.remove(at));
            }
        }
        covered.iter().rev().for_each(|change| apply(&mut self.durable, change));
        Ok(())
    }
}

fn apply(entries: &mut BTreeMap<Entry, usize>, change: &Change) {
    for (entry, inode) in change {
        entries.remove(entry);
        entries.extend(inode.map(|inode| (entry.clone(), inode)));
    }
}
