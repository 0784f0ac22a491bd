//! A buffer for the edited copy of a body. It holds a `String`, so that readers need not validate its UTF-8.

use std::{fmt, mem};

use super::{MemoryBudget, MemoryFullError, MemoryReservation, reusable_capacity};

/// A text of a known length that is charged to a budget until it is dropped. `Debug` shows only its length.
pub struct TextBuffer {
    reservation: MemoryReservation,
    text: String,
}

impl MemoryBudget {
    /// Creates an empty buffer for `len` bytes of text.
    ///
    /// # Errors
    /// [`MemoryFullError`] if they do not fit.
    pub fn text_buffer(&self, len: usize) -> Result<TextBuffer, MemoryFullError> {
        let mut reservation = self.reserve(len)?.reservation;
        let spare = reservation.take_spare(len).and_then(|empty| String::from_utf8(empty).ok());
        let text = spare.unwrap_or_else(|| String::with_capacity(reusable_capacity(len)));
        Ok(TextBuffer { reservation, text })
    }
}

impl fmt::Write for TextBuffer {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        self.reservation.grow_to(self.text.len() + more.len()).map_err(|MemoryFullError| fmt::Error)?;
        self.text.push_str(more);
        Ok(())
    }
}

impl AsRef<str> for TextBuffer {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl Drop for TextBuffer {
    fn drop(&mut self) {
        self.reservation.keep_spare(mem::take(&mut self.text).into_bytes());
    }
}

impl fmt::Debug for TextBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TextBuffer({} bytes)", self.text.len())
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use crate::MemoryBudget;

    #[test]
    fn a_text_is_charged_and_leaves_its_buffer_to_a_longer_one() {
        let budget = MemoryBudget::new(64 << 20);
        assert!(budget.text_buffer(64 << 20).is_err());
        let mut first = budget.text_buffer(500_000).unwrap();
        first.write_str(&"x".repeat(500_000)).unwrap();
        assert_eq!(budget.used(), 500_000);
        drop(first);
        let second = budget.text_buffer(520_000).unwrap();
        assert_eq!((second.text.len(), budget.used()), (0, 512 << 10));
    }
}
