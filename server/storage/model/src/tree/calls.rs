//! The storage crate's I/O interfaces on a [`Tree`].

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_storage::file_system::{FileSystem, LOCK_FILE, Metadata, NewFile};
use evenkeel_storage::real::OpenError;
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadPriority, Reading};

use super::{Node, Tree};
use crate::image::Image;

impl Tree {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<OpenFile> {
        let mut state = self.state();
        let (view, durable) = Default::default();
        let inode = match state.follow(path) {
            Err(_) if mode == OpenMode::Create => state.add_new(path, Node::File { view, durable })?,
            found => found?,
        };
        state.file(inode).map(|_| OpenFile(self.clone(), inode))
    }
}

impl FileSystem for Tree {
    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let state = self.state();
        let mut found = Metadata::default();
        let inode = state.get(&state.entry(path)?)?;
        found.is_dir = matches!(state.nodes[inode], Node::Dir);
        found.is_file = matches!(state.nodes[inode], Node::File { .. });
        found.inode = inode as u64;
        Ok(found)
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(self.state().walk(Vec::new(), path, 0)?.iter().fold("/".into(), |path: PathBuf, (_, name)| path.join(name)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let state = self.state();
        Ok(state.names(state.dir(dir)?))
    }

    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.open(path, OpenMode::Read)?.with(|image| read(image, 0..image.len().min(bytes_max)))?
    }

    fn read_link(&self, path: &Path) -> io::Result<PathBuf> {
        let state = self.state();
        match &state.nodes[state.get(&state.entry(path)?)?] {
            Node::Link(target) => Ok(target.clone()),
            Node::Dir | Node::File { .. } => Err(ErrorKind::InvalidInput.into()),
        }
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>> {
        let file = self.open(path, OpenMode::Create)?;
        file.with(|image| image.set_len(0))?;
        Ok(Box::new(file))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        let missing = Vec::from_iter(dir.ancestors().take_while(|dir| state.dir(dir).is_err()));
        missing.iter().rev().try_for_each(|dir| state.add_new(dir, Node::Dir).map(drop))
    }

    fn symlink(&self, target: &Path, path: &Path) -> io::Result<()> {
        self.state().add_new(path, Node::Link(target.to_owned())).map(drop)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.get(&state.entry(from)?)?;
        let from = state.entry(from)?;
        let to = state.entry(to)?;
        if state.get(&to).is_ok_and(|old| matches!(state.nodes[old], Node::Dir)) {
            return Err(ErrorKind::IsADirectory.into());
        }
        state.change(vec![(from, None), (to, Some(inode))])
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        let mut state = self.state();
        let one = state.entry(one)?;
        let other = state.entry(other)?;
        let inodes = (state.get(&one)?, state.get(&other)?);
        state.change(vec![(one, Some(inodes.1)), (other, Some(inodes.0))])
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let entry = state.entry(path)?;
        if !state.names(state.get(&entry)?).is_empty() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        state.change(vec![(entry, None)])
    }

    fn sync(&self, path: &Path) -> io::Result<()> {
        let inode = self.state().follow(path)?;
        self.state().sync(inode)
    }

    fn open_unsynced(&self, dir: &Path) -> Result<Arc<dyn Disk>, OpenError> {
        let locked = self.create_dir_all(dir).and_then(|()| self.open(&dir.join(LOCK_FILE), OpenMode::Create));
        locked.map_err(|source| OpenError::Io { path: dir.to_owned(), source })?;
        Ok(Arc::new(UnsyncedDisk(self.clone(), dir.to_owned())))
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.state().free_bytes)
    }
}

fn ready<T: Send + 'static>(result: io::Result<T>) -> Pending<T> {
    Box::pin(std::future::ready(result))
}

fn read(image: &Image, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    image.read(range.start, &mut bytes).then_some(bytes).ok_or(ErrorKind::UnexpectedEof.into())
}

struct UnsyncedDisk(Tree, PathBuf);

impl Disk for UnsyncedDisk {
    fn create_dir_all(&self, dir: &str) -> Pending {
        ready(self.0.create_dir_all(&self.1.join(dir)))
    }

    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        let dir = self.1.join(dir);
        let is_file = |name: &OsString| self.0.metadata(&dir.join(name)).is_ok_and(|found| found.is_file);
        ready(self.0.list(&dir).map(|all| all.into_iter().filter(is_file).flat_map(OsString::into_string).collect()))
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        ready(self.0.open(&self.1.join(path), mode).map(|file| Arc::new(file) as Arc<dyn File>))
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        ready(self.0.rename(&self.1.join(from), &self.1.join(to)))
    }

    fn remove(&self, path: &str) -> Pending {
        ready(self.0.remove(&self.1.join(path)))
    }

    fn sync_dir(&self, _: &str) -> Pending {
        ready(Ok(()))
    }
}

struct OpenFile(Tree, usize);

impl OpenFile {
    fn with<T>(&self, call: impl FnOnce(&mut Image) -> T) -> io::Result<T> {
        self.0.state().file(self.1).map(call)
    }
}

impl NewFile for OpenFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with(|image| image.write(offset, bytes))
    }

    fn sync(&self) -> io::Result<()> {
        self.0.state().sync(self.1)
    }
}

/// A file of an [`UnsyncedDisk`].
impl File for OpenFile {
    fn len(&self) -> Pending<u64> {
        ready(self.with(|image| image.len()))
    }

    fn read(&self, ranges: Vec<Range<u64>>, _: ReadPriority) -> Reading {
        let results = ranges.into_iter().map(|range| self.with(|image| read(image, range))?.map(Bytes::from));
        Box::pin(std::future::ready(results.collect()))
    }

    fn write_at(&self, offset: u64, data: Bytes) -> Pending {
        ready(NewFile::write_at(self, offset, &data))
    }

    fn set_len(&self, len: u64) -> Pending {
        ready(self.with(|image| image.set_len(len)))
    }

    fn sync(&self) -> Pending {
        ready(Ok(()))
    }

    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending {
        File::write_at(self, offset, data)
    }
}
