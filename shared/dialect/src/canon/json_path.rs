//! The location of a value in a body, such as `messages[2].content[0]`.
//!
//! Every object that is read has a path, but only errors and losses show one, so a short path is not allocated.

use std::fmt;

/// Longest path that is stored inline, in bytes. The parts and tool calls of a conversation fit.
const MAX_INLINE_BYTES: usize = 55;

/// The path of a value; empty for the body itself.
#[derive(Clone)]
pub struct JsonPath(Storage);

#[derive(Clone)]
// Aligns the contents, so that a path is copied in whole words.
#[repr(u64)]
enum Storage {
    /// The first `len` bytes are UTF-8.
    Inline {
        len: u8,
        bytes: [u8; MAX_INLINE_BYTES],
    },
    Allocated(String),
}

impl JsonPath {
    /// Returns the path as text.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Storage::Inline { len, bytes } => {
                bytes.get(..usize::from(*len)).and_then(|used| str::from_utf8(used).ok()).unwrap_or_default()
            }
            Storage::Allocated(text) => text,
        }
    }

    /// Returns the path of this object's field.
    #[inline]
    pub(crate) fn field(&self, name: &str) -> Self {
        let mut path = self.clone();
        if !self.is_empty() {
            path.push(".");
        }
        path.push(name);
        path
    }

    /// Returns the path of this array's element.
    pub(crate) fn element(&self, index: usize) -> Self {
        let mut path = self.clone();
        path.push("[");
        if index >= 10 {
            path.push_number(index / 10);
        }
        path.push_digit(index % 10);
        path.push("]");
        path
    }

    const fn is_empty(&self) -> bool {
        match &self.0 {
            Storage::Inline { len, .. } => *len == 0,
            Storage::Allocated(text) => text.is_empty(),
        }
    }

    /// Appends decimal digits. `write!` takes several times as long.
    fn push_number(&mut self, number: usize) {
        if number >= 10 {
            self.push_number(number / 10);
        }
        self.push_digit(number % 10);
    }

    #[inline]
    fn push_digit(&mut self, digit: usize) {
        self.push("0123456789".get(digit..=digit).unwrap_or_default());
    }

    #[inline]
    fn push(&mut self, text: &str) {
        if let Storage::Inline { len, bytes } = &mut self.0
            && let Ok(end) = u8::try_from(usize::from(*len) + text.len())
            && let Some(room) = bytes.get_mut(usize::from(*len)..usize::from(end))
        {
            room.copy_from_slice(text.as_bytes());
            *len = end;
        } else {
            self.push_allocated(text);
        }
    }

    #[cold]
    fn push_allocated(&mut self, text: &str) {
        match &mut self.0 {
            Storage::Allocated(path) => path.push_str(text),
            Storage::Inline { .. } => self.0 = Storage::Allocated([self.as_str(), text].concat()),
        }
    }
}

impl Default for JsonPath {
    fn default() -> Self {
        Self(Storage::Inline { len: 0, bytes: [0; MAX_INLINE_BYTES] })
    }
}

impl From<&str> for JsonPath {
    fn from(text: &str) -> Self {
        let mut path = Self::default();
        path.push(text);
        path
    }
}

impl From<String> for JsonPath {
    fn from(text: String) -> Self {
        Self(Storage::Allocated(text))
    }
}

impl From<JsonPath> for String {
    fn from(path: JsonPath) -> Self {
        match path.0 {
            Storage::Allocated(text) => text,
            Storage::Inline { .. } => path.as_str().to_owned(),
        }
    }
}

impl fmt::Debug for JsonPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_the_same_text_at_every_length() {
        for length in 1..300 {
            let name = "a".repeat(length);
            for root in [JsonPath::from(""), JsonPath::from(String::new())] {
                let path = root.field(&name).element(1_090).field("é").element(0);
                assert_eq!(String::from(path), format!("{name}[1090].é[0]"));
            }
        }
    }
}
