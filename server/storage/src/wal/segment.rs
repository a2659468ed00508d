//! Names, lists and opens segment files, and verifies their headers.

use std::sync::Arc;

use super::fence::FENCE;
use super::format::{SECTOR, SegmentHeader};
use super::{Identity, WAL_DIR, WalError};
use crate::advice::BadHeader;
use crate::disk::{Disk, File, OpenMode, read_at};

/// The contents of the WAL directory.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Segments in order.
    pub segments: Vec<u32>,
    /// The paths of spare segments.
    pub spares: Vec<String>,
    /// See `fence.rs`.
    pub has_fence: bool,
}

/// Returns the path of a segment's file, relative to the data directory.
pub fn path(segment: u32) -> String {
    format!("{WAL_DIR}/{segment:016x}.seg")
}

pub(crate) fn spare_path(number: u64) -> String {
    format!("{WAL_DIR}/{number}.spare")
}

/// Lists the WAL directory. A missing directory counts as empty, and files with unknown names are ignored.
pub(crate) async fn list(disk: &dyn Disk) -> Result<Listing, WalError> {
    let names = match disk.list(WAL_DIR).await {
        Ok(names) => names,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Listing::default()),
        Err(error) => return Err(WalError::io(WAL_DIR, "listing")(error)),
    };
    let mut listing = Listing::default();
    for name in names {
        if name.ends_with(".spare") {
            listing.spares.push(format!("{WAL_DIR}/{name}"));
        } else if let Some(hex) = name.strip_suffix(".seg") {
            match u32::from_str_radix(hex, 16) {
                Ok(FENCE) => listing.has_fence = true,
                Ok(segment) if format!("{segment:016x}") == hex => listing.segments.push(segment),
                _ => {}
            }
        }
    }
    listing.segments.sort_unstable();
    Ok(listing)
}

/// Removes the spare segments of an earlier run. They are never reused, because after a crash a spare's name could
/// still refer to a file that has become a segment, which would then be overwritten.
pub(crate) async fn remove_spares(disk: &dyn Disk, listing: &Listing) -> Result<(), WalError> {
    for spare in &listing.spares {
        disk.remove(spare).await.map_err(WalError::io(spare, "removing"))?;
    }
    disk.sync_dir(WAL_DIR).await.map_err(WalError::io(WAL_DIR, "syncing the directory"))
}

/// A segment file with its verified header.
pub(crate) struct Opened {
    pub file: Arc<dyn File>,
    pub name: String,
    pub header: SegmentHeader,
    /// The checksum with which its chain begins.
    pub chain: u32,
}

/// Opens a segment and verifies its header.
pub(crate) async fn open(disk: &dyn Disk, segment: u32, mode: OpenMode) -> Result<Opened, WalError> {
    let name = path(segment);
    let file = disk.open(&name, mode).await.map_err(WalError::io(&name, "opening"))?;
    let (header, chain, len) = read_header(&*file, &name, segment).await?;
    check_length(&name, &header, len)?;
    Ok(Opened { file, name, header, chain })
}

/// Reads a header and the file's length, which may differ from the one that the header states.
pub(super) async fn read_header(
    file: &dyn File,
    name: &str,
    segment: u32,
) -> Result<(SegmentHeader, u32, u64), WalError> {
    let damaged = |what: &str| WalError::Damaged { file: name.to_owned(), offset: 0, what: what.to_owned() };
    let len = file.len().await.map_err(WalError::io(name, "reading the file size"))?;
    if len < u64::from(SECTOR) {
        return Err(damaged("the file is too short for a segment header"));
    }
    let sector = read_at(file, 0..u64::from(SECTOR)).await.map_err(WalError::io(name, "reading"))?;
    let sector = sector.first_chunk().expect("a whole sector was read");
    let (header, chain) = SegmentHeader::decode(sector).map_err(|bad| match bad {
        BadHeader::OtherFormat => WalError::OtherFormat { file: name.to_owned() },
        BadHeader::Damaged(what) => damaged(what),
    })?;
    if header.segment != segment {
        return Err(damaged(&format!(
            "the header is that of segment {:x}, which does not match the file name",
            header.segment
        )));
    }
    Ok((header, chain, len))
}

/// Like [`read_header`], for a header with one flipped bit. Without its header, no batch of a segment can be verified.
pub(super) async fn read_corrected_header(file: &dyn File, segment: u32) -> Option<(SegmentHeader, u32, u64)> {
    let sector = read_at(file, 0..u64::from(SECTOR)).await.ok()?;
    let (header, chain) = SegmentHeader::decode_corrected(sector.first_chunk()?)?;
    (header.segment == segment).then_some((header, chain, file.len().await.ok()?))
}

/// Fails unless a file has the length that its header states.
pub(super) fn check_length(name: &str, header: &SegmentHeader, len: u64) -> Result<(), WalError> {
    if u64::from(header.file_bytes) == len && header.file_bytes.is_multiple_of(SECTOR) {
        return Ok(());
    }
    let what = format!("the file has {len} bytes instead of {}", header.file_bytes);
    Err(WalError::Damaged { file: name.to_owned(), offset: 0, what })
}

/// Fails if the WAL belongs to another cluster or member.
pub(crate) fn check_identity(name: &str, found: Identity, own: Identity) -> Result<(), WalError> {
    if found == own {
        return Ok(());
    }
    let what = format!(
        "this WAL belongs to member {:x} of cluster {:x}, not to member {:x} of cluster {:x}",
        found.member_id, found.cluster_id, own.member_id, own.cluster_id
    );
    Err(WalError::Foreign { file: name.to_owned(), what })
}
