//! Replaces byte ranges of a JSON text, and keeps every other byte.

use std::borrow::Cow;
use std::mem;
use std::ops::Range;

use bytes::Bytes;

use crate::string::write_string;

/// Changes to one text, in any order. Of two that overlap, the one that starts first applies, and of two that start
/// together the shorter. Insertions at one offset keep their order.
#[derive(Default)]
pub struct Edits {
    edits: Vec<(Range<usize>, Replacement)>,
    /// The copied replacements. A stream reuses it for all its events.
    buffer: Vec<u8>,
}

enum Replacement {
    Buffered(Range<usize>),
    Text(Cow<'static, str>),
    /// Nothing, and one comma next to the span goes too.
    Removal,
}

impl Edits {
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.edits.is_empty()
    }

    #[inline]
    pub fn clear(&mut self) {
        self.edits.clear();
        self.buffer.clear();
    }

    /// Replaces `span`, which may be empty, with a copy of `json`.
    pub fn replace(&mut self, span: Range<usize>, json: &str) {
        self.add_buffered(span, |out| out.extend_from_slice(json.as_bytes()));
    }

    /// Replaces `span` with `text` as a JSON string.
    pub fn replace_with_string(&mut self, span: Range<usize>, text: &str) {
        self.add_buffered(span, |out| write_string(text, out));
    }

    /// As [`Self::replace`], without the copy.
    pub fn splice(&mut self, span: Range<usize>, json: impl Into<Cow<'static, str>>) {
        self.edits.push((span, Replacement::Text(json.into())));
    }

    /// Removes a member or an element with the comma after it, or else the comma before it.
    pub fn remove(&mut self, span: Range<usize>) {
        self.edits.push((span, Replacement::Removal));
    }

    /// Appends the edited `source` to `out`.
    pub fn write(&mut self, source: &[u8], out: &mut Vec<u8>) {
        self.edits.sort_by_key(|(span, _replacement)| (span.start, span.end));
        let mut copied = 0;
        for (span, replacement) in &self.edits {
            let Some(kept) = source.get(copied..span.start) else { continue };
            out.extend_from_slice(kept);
            out.extend_from_slice(self.text(replacement));
            copied = span.end;
            if matches!(replacement, Replacement::Removal) {
                if let [b',', rest @ ..] = source.get(copied..).unwrap_or_default().trim_ascii_start() {
                    copied = source.len() - rest.len();
                } else if let [before @ .., b','] = out.trim_ascii_end() {
                    out.truncate(before.len());
                }
            }
        }
        out.extend_from_slice(source.get(copied..).unwrap_or_default());
    }

    /// The edited `source`, or `None` if there are no edits.
    pub fn apply(mut self, source: &[u8]) -> Option<Bytes> {
        (!self.is_empty()).then(|| {
            let added: usize =
                self.edits.iter().map(|(_span, replacement)| self.text(replacement).len()).sum();
            let removed: usize = self.edits.iter().map(|(span, _replacement)| span.len()).sum();
            let mut out = Vec::with_capacity((source.len() + added).saturating_sub(removed));
            self.write(source, &mut out);
            out.into()
        })
    }

    /// The edited `source`, which is shared if there are no edits.
    pub fn apply_or_clone(self, source: &Bytes) -> Bytes {
        self.apply(source).unwrap_or_else(|| source.clone())
    }

    /// The edited `source` in pieces, of which the unchanged ones share its buffer.
    pub fn into_pieces(mut self, source: &Bytes) -> Vec<Bytes> {
        if self.has_removal() {
            return vec![self.apply_or_clone(source)];
        }
        let mut pieces = Vec::with_capacity(2 * self.edits.len() + 2);
        for (kept, added) in self.parts(source.len()) {
            pieces.extend([source.slice(kept), Bytes::copy_from_slice(added)]);
        }
        pieces.retain(|piece| !piece.is_empty());
        pieces
    }

    /// As [`Self::apply`], for a text.
    pub fn apply_to_text(self, source: &str) -> Option<String> {
        let edited = Vec::from(self.apply(source.as_bytes())?);
        Some(
            String::from_utf8(edited)
                .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()),
        )
    }

    pub(crate) fn has_removal(&self) -> bool {
        self.edits.iter().any(|(_span, replacement)| matches!(replacement, Replacement::Removal))
    }

    /// The ranges that remain of a source of `len` bytes, each with the text that follows it. No comma is removed.
    pub(crate) fn parts(&mut self, len: usize) -> impl Iterator<Item = (Range<usize>, &[u8])> + Clone {
        self.edits.sort_by_key(|(span, _replacement)| (span.start, span.end));
        let sorted = &*self;
        let mut copied = 0;
        let changes =
            sorted.edits.iter().map(move |(span, replacement)| (span.clone(), sorted.text(replacement)));
        changes.chain([(len..len, b"".as_slice())]).filter_map(move |(span, added)| {
            if span.start < copied || span.start > len {
                return None;
            }
            Some((mem::replace(&mut copied, span.end)..span.start, added))
        })
    }

    fn add_buffered(&mut self, span: Range<usize>, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.buffer.len();
        write(&mut self.buffer);
        self.edits.push((span, Replacement::Buffered(start..self.buffer.len())));
    }

    fn text<'a>(&'a self, replacement: &'a Replacement) -> &'a [u8] {
        match replacement {
            Replacement::Buffered(range) => self.buffer.get(range.clone()).unwrap_or_default(),
            Replacement::Text(text) => text.as_bytes(),
            Replacement::Removal => &[],
        }
    }
}

impl Extend<(Range<usize>, Cow<'static, str>)> for Edits {
    fn extend<I: IntoIterator<Item = (Range<usize>, Cow<'static, str>)>>(&mut self, edits: I) {
        edits.into_iter().for_each(|(span, json)| self.splice(span, json));
    }
}

/// `source` with one span replaced.
pub fn spliced(source: &[u8], span: Range<usize>, json: &str) -> Bytes {
    let before = source.get(..span.start);
    let after = source.get(span.end..);
    [before.unwrap_or_default(), json.as_bytes(), after.unwrap_or_default()].concat().into()
}

/// The byte range of `part`, which must be a slice of `whole`.
#[inline]
pub fn span(whole: &[u8], part: &str) -> Range<usize> {
    let start = part.as_ptr().addr().saturating_sub(whole.as_ptr().addr());
    start..start.saturating_add(part.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insertions_surround_a_replacement_and_an_edit_inside_it_has_no_effect() {
        let mut edits = Edits::default();
        edits.splice(4..4, ",3");
        edits.replace(2..3, "9");
        edits.replace_with_string(1..4, "\n");
        edits.splice(1..1, "1,");
        edits.replace(1..1, "2,");
        assert_eq!(edits.apply(b"[[0]]").unwrap(), r#"[1,2,"\n",3]"#);
    }

    #[test]
    fn removing_any_elements_leaves_the_others() {
        for mask in 0..16 {
            let (removed, kept): (Vec<usize>, Vec<_>) = (0..4).partition(|nth| mask & (1 << nth) != 0);
            let mut edits = Edits::default();
            removed.iter().for_each(|nth| edits.remove(2 + 4 * nth..3 + 4 * nth));
            let edited = edits.apply_or_clone(&"[ 0 , 1 , 2 , 3 ]".into());
            assert_eq!(serde_json::from_slice::<Vec<usize>>(&edited).unwrap(), kept);
        }
    }
}
