//! Buffers for large answers, which come back when their client has taken them.
//!
//! The allocator would give their pages to the system between one list and the next, and the kernel would have to find and clear
//! them again: a sixth of what a list costs.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

/// Smaller buffers are the allocator's business.
const KEPT_BYTES_MIN: usize = 256 << 10;
/// Of all that are free.
const FREE_BYTES_MAX: usize = 24 << 20;

/// Those of one member.
#[derive(Clone, Default)]
pub struct Buffers(Arc<Mutex<Free>>);

#[derive(Default)]
struct Free {
    /// The one that came back last is behind the others.
    buffers: Vec<Vec<u8>>,
    was_used: bool,
}

impl Free {
    fn bytes(&self) -> usize {
        self.buffers.iter().map(Vec::capacity).sum()
    }
}

impl Buffers {
    /// An empty one with room for `len` bytes, and for a quarter more at most: limits count what is in it.
    pub fn take(&self, len: usize) -> Vec<u8> {
        if len < KEPT_BYTES_MIN {
            return Vec::with_capacity(len);
        }
        let mut free = self.free();
        free.was_used = true;
        let fitting = free.buffers.iter().rposition(|buffer| (len..=len + len / 4).contains(&buffer.capacity()));
        // The next page of a list is a little longer or shorter.
        fitting.map_or_else(|| Vec::with_capacity(len + len / 8), |at| free.buffers.remove(at))
    }

    /// Its bytes. It comes back when the last of them is dropped.
    pub fn lend(&self, buffer: Vec<u8>) -> Bytes {
        match (KEPT_BYTES_MIN..=FREE_BYTES_MAX / 4).contains(&buffer.capacity()) {
            true => Bytes::from_owner(Lent { buffer, home: self.clone() }),
            false => buffer.into(),
        }
    }

    /// Memory that free ones take.
    pub fn bytes(&self) -> usize {
        self.free().bytes()
    }

    /// Gives it back, unless a buffer was taken since the last call.
    pub fn clear_if_unused(&self) {
        let mut free = self.free();
        if !std::mem::take(&mut free.was_used) {
            free.buffers.clear();
        }
    }

    fn free(&self) -> MutexGuard<'_, Free> {
        self.0.lock().expect("not poisoned")
    }
}

struct Lent {
    buffer: Vec<u8>,
    home: Buffers,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let mut free = self.home.free();
        self.buffer.clear();
        free.buffers.push(std::mem::take(&mut self.buffer));
        while FREE_BYTES_MAX < free.bytes() {
            free.buffers.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(buffers: &Buffers, len: usize) -> Bytes {
        let mut buffer = buffers.take(len);
        assert!(buffer.is_empty() && (len..=len + len / 4).contains(&buffer.capacity()));
        buffer.resize(len, 7);
        buffers.lend(buffer)
    }

    #[test]
    fn a_buffer_serves_an_answer_of_about_its_size_once_its_last_byte_has_left() {
        let buffers = Buffers::default();
        let first = filled(&buffers, 1 << 20);
        let (address, rest) = (first.as_ptr(), first.slice(9..));
        drop(first);
        assert_eq!(buffers.bytes(), 0);
        drop(rest);
        let others = [100, 1 << 19, 2 << 20].map(|len| filled(&buffers, len));
        assert!(others.iter().all(|other| other.as_ptr() != address));
        assert_eq!(filled(&buffers, (1 << 20) + 999).as_ptr(), address);
    }

    #[test]
    fn free_ones_are_bounded_and_go_after_a_whole_interval_without_use() {
        let buffers = Buffers::default();
        drop([(); 20].map(|()| filled(&buffers, 2 << 20)));
        buffers.clear_if_unused();
        assert!((FREE_BYTES_MAX / 2..=FREE_BYTES_MAX).contains(&buffers.bytes()));
        buffers.clear_if_unused();
        assert_eq!(buffers.bytes(), 0);
    }
}
