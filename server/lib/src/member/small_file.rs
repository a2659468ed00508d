//! A file that holds one protobuf message and is overwritten in place: a CRC32C, the length, the message and padding.

use std::io;

use bytes::Bytes;
use evenkeel_storage::{Disk, OpenMode, ReadPriority};
use prost::Message;

/// The padding lets a message grow on a full disk.
const SECTOR_BYTES: usize = 512;
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Returns the contents of a file for an encoded message.
pub fn encode(message: &[u8]) -> Bytes {
    let checked = [&(message.len() as u32).to_le_bytes(), message].concat();
    let mut bytes = [&crc32c::crc32c(&checked).to_le_bytes()[..], &checked].concat();
    bytes.resize(bytes.len().next_multiple_of(SECTOR_BYTES), 0);
    bytes.into()
}

/// Returns `None` if the file does not exist, and fails with `InvalidData` if it is corrupt.
pub async fn read<M: Message + Default>(disk: &dyn Disk, path: &str) -> io::Result<Option<M>> {
    let file = match disk.open(path, OpenMode::Read).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let all = 0..file.len().await?.min(FILE_BYTES_MAX);
    let bytes = file.read(vec![all], ReadPriority::All).await.pop().expect("a result for each range")?;
    let message = verified(&bytes).and_then(|message| M::decode(message).ok());
    message.map(Some).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the file is corrupt"))
}

fn verified(bytes: &[u8]) -> Option<&[u8]> {
    let (crc, checked) = bytes.split_first_chunk()?;
    let (len, rest) = checked.split_first_chunk()?;
    let message = rest.get(..u32::from_le_bytes(*len) as usize)?;
    (crc32c::crc32c(&checked[..len.len() + message.len()]) == u32::from_le_bytes(*crc)).then_some(message)
}
