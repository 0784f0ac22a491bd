//! Keeps the buffers of large bodies for reuse. The allocator returns such memory to the kernel, and faulting it in again
//! costs more than receiving the body.

use std::collections::VecDeque;

/// The allocator reuses smaller buffers itself.
pub(super) const MIN_SPARE_BYTES: usize = 128 * 1024;

/// The capacity of a new buffer for `len` bytes. There are four sizes for each power of two, so that the next turns of a
/// growing conversation fit the same buffer. The excess is not written, and is charged once the buffer is reused.
pub(super) fn reusable_capacity(len: usize) -> usize {
    if len < MIN_SPARE_BYTES { len } else { len.next_multiple_of(len.next_power_of_two() / 8) }
}

/// Empty buffers, oldest first.
#[derive(Debug, Default)]
pub(super) struct SpareBuffers(VecDeque<Vec<u8>>);

impl SpareBuffers {
    /// The newest buffer that holds `len` bytes with at most a quarter to spare.
    pub(super) fn take(&mut self, len: usize) -> Option<Vec<u8>> {
        let fits = |buffer: &Vec<u8>| (len..=len.saturating_add(len / 4)).contains(&buffer.capacity());
        self.0.remove(self.0.iter().rposition(fits)?)
    }

    /// Adds a buffer. Returns the oldest ones beyond `max_bytes`, for the caller to free outside its lock.
    pub(super) fn put(&mut self, mut buffer: Vec<u8>, max_bytes: usize) -> Vec<Vec<u8>> {
        buffer.clear();
        self.0.push_back(buffer);
        let mut bytes = self.0.iter().map(Vec::capacity).sum::<usize>();
        let mut excess = Vec::new();
        while bytes > max_bytes
            && let Some(oldest) = self.0.pop_front()
        {
            bytes -= oldest.capacity();
            excess.push(oldest);
        }
        excess
    }
}
