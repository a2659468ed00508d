//! A pool of buffers for large responses. A buffer returns to the pool once its response has been sent.
//!
//! Without the pool, the allocator would return the pages to the kernel between range requests, and the kernel would
//! have to allocate and zero them again. That takes a sixth of the cost of a large range request.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use evenkeel_types::thresholds;

/// The maximum total capacity of the free buffers.
pub(super) const FREE_BYTES_MAX: usize = 24 << 20;

/// A member's buffer pool.
#[derive(Clone, Default)]
pub struct Buffers(Arc<Mutex<Free>>);

#[derive(Default)]
struct Free {
    /// The free buffers, with the most recently returned one last.
    buffers: Vec<Vec<u8>>,
    was_used: bool,
}

impl Free {
    fn bytes(&self) -> usize {
        self.buffers.iter().map(Vec::capacity).sum()
    }
}

impl Buffers {
    /// Returns an empty buffer with a capacity of at least `len` bytes. The capacity is at most a quarter larger,
    /// because memory limits count only the contents.
    pub fn take(&self, len: usize) -> Vec<u8> {
        if len < thresholds::REUSED_BUFFER_BYTES.get() {
            return Vec::with_capacity(len);
        }
        let mut free = self.free();
        free.was_used = true;
        let fitting = free.buffers.iter().rposition(|buffer| (len..=len + len / 4).contains(&buffer.capacity()));
        // Allocate a little extra, because the next page of a paginated range differs slightly in size.
        fitting.map_or_else(|| Vec::with_capacity(len + len / 8), |at| free.buffers.remove(at))
    }

    /// Converts the buffer to `Bytes`. It returns to the pool when the last reference is dropped.
    pub fn lend(&self, buffer: Vec<u8>) -> Bytes {
        match (thresholds::REUSED_BUFFER_BYTES.get()..=FREE_BYTES_MAX / 4).contains(&buffer.capacity()) {
            true => Bytes::from_owner(PooledBuffer { buffer, home: self.clone() }),
            false => buffer.into(),
        }
    }

    /// The total capacity of the free buffers.
    pub fn bytes(&self) -> usize {
        self.free().bytes()
    }

    /// Releases the free buffers, unless a buffer was taken since the last call.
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

struct PooledBuffer {
    buffer: Vec<u8>,
    home: Buffers,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledBuffer {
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
        let address = first.as_ptr();
        let rest = first.slice(9..);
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
