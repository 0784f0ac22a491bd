//! Edits an indexed body so that its copy needs no second pass: the copy is UTF-8 because its parts are, and its index
//! takes the unchanged long strings from the earlier one. All other bytes are validated as usual.

use std::fmt::Write;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::{BodyWithIndex, IndexedJson, Source};
use crate::Edits;
use crate::index::{BodyIndex, KnownString, Value};
use crate::string::Contents;

/// A shorter string is validated about as fast as it is recorded.
const MIN_KNOWN_BYTES: usize = 256;

/// The facts that an edited copy inherits.
pub(super) struct EditedCopy {
    text: SharedText,
    /// The body before the first of a series of edits. It is only compared.
    original: Weak<BodyWithIndex>,
    /// The long strings that the last edit left unchanged, in order.
    strings: Vec<KnownString>,
}

/// A buffer that is read both as text and as [`Bytes`].
#[derive(Clone)]
struct SharedText(Arc<dyn AsRef<str> + Send + Sync>);

impl IndexedJson {
    /// The body after `edits`, in an empty buffer that `new_buffer` provides for the given length. `None` if it provides
    /// none, if the body is invalid, or if an edit is an [`Edits::remove`] or splits a character.
    pub fn edited_in<B: Write + AsRef<str> + Send + Sync + 'static>(
        &self,
        edits: &mut Edits,
        new_buffer: impl FnOnce(usize) -> Option<B>,
    ) -> Option<Self> {
        let root = self.root().filter(|_root| !edits.has_removal())?;
        let parts = edits.parts(self.body().len());
        let mut buffer = new_buffer(parts.clone().map(|(kept, added)| kept.len() + added.len()).sum())?;
        let earlier = self.0.borrow_owner().copy.as_deref();
        let is_long = |value: &Value<'_>| value.is_string() && value.span().len() >= MIN_KNOWN_BYTES;
        let mut long = root.flattened().filter(is_long).peekable();
        let mut strings = Vec::new();
        for (kept, added) in parts {
            while let Some(string) = long.next_if(|string| string.span().end <= kept.end) {
                let span = string.span();
                let Some(offset) = span.start.checked_sub(kept.start) else { continue };
                strings.push(KnownString {
                    start: buffer.as_ref().len() + offset,
                    contents: Contents { len: span.len() - 2, has_escape: string.has_escape() },
                    original_start: match earlier {
                        Some(earlier) => earlier.original_start(span.start),
                        None => Some(span.start),
                    },
                });
            }
            buffer.write_str(self.text().get(kept)?).ok()?;
            buffer.write_str(crate::utf8(added)?).ok()?;
        }
        let original =
            earlier.map_or_else(|| Arc::downgrade(&self.0), |earlier| Weak::clone(&earlier.original));
        let text = SharedText(Arc::new(buffer));
        let body = Bytes::from_owner(text.clone());
        Some(Self::of_source(Source { body, copy: Some(Box::new(EditedCopy { text, original, strings })) }))
    }

    /// The long strings that a series of [`Self::edited_in`] has left unchanged since `original`, without their quotes:
    /// each as a slice of `original` and of this body. There are none if the series began with another body.
    pub fn unchanged_strings<'a>(&'a self, original: &'a Self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let copy = self.0.borrow_owner().copy.as_deref();
        let copy = copy.filter(|copy| copy.original.ptr_eq(&Arc::downgrade(&original.0)));
        copy.into_iter().flat_map(|copy| &copy.strings).filter_map(move |string| {
            let contents = |start: usize| start + 1..start + 1 + string.contents.len;
            original.body().get(contents(string.original_start?)).zip(self.body().get(contents(string.start)))
        })
    }
}

impl EditedCopy {
    pub(super) fn index(&self, max_values: usize) -> Option<BodyIndex<'_>> {
        BodyIndex::of(self.text.as_str(), &self.strings, max_values)
    }

    /// The offset in the original of the string at `start`, if no edit has changed that.
    fn original_start(&self, start: usize) -> Option<usize> {
        let nth = self.strings.binary_search_by_key(&start, |string| string.start).ok()?;
        self.strings.get(nth)?.original_start
    }
}

impl SharedText {
    fn as_str(&self) -> &str {
        (*self.0).as_ref()
    }
}

impl AsRef<[u8]> for SharedText {
    fn as_ref(&self) -> &[u8] {
        self.as_str().as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proptest::prelude::*;

    use super::*;
    use crate::index::JsonKind;

    fn sample() -> IndexedJson {
        let [a, b, c, key] = ["a", r"é\n", "c", "k"].map(|unit| unit.repeat(MIN_KNOWN_BYTES));
        format!(r#"["{a}","{b}",{{"{key}":"{c}","n":1}},"short"]"#).into()
    }

    fn edited(json: &IndexedJson, edits: &mut Edits) -> Option<IndexedJson> {
        json.edited_in(edits, |len| Some(String::with_capacity(len)))
    }

    fn nodes(json: &IndexedJson) -> Vec<(Range<usize>, JsonKind, bool)> {
        let values = json.root().into_iter().flat_map(Value::flattened);
        values.map(|value| (value.span(), value.kind(), value.has_escape())).collect()
    }

    #[test]
    fn a_series_of_edits_keeps_the_strings_that_none_of_them_changes() {
        let original = sample();
        let mut first = Edits::default();
        let mut second = Edits::default();
        first.replace(5..8, "[A]");
        second.replace(1..1, "null,");
        let copy = edited(&edited(&original, &mut first).unwrap(), &mut second).unwrap();
        let unchanged: Vec<_> =
            copy.unchanged_strings(&original).map(|(old, new)| (old[2], old == new)).collect();
        assert_eq!(unchanged, [(b'\\', true), (b'k', true), (b'c', true)]);
        assert_eq!(copy.unchanged_strings(&sample()).count(), 0);
        first.remove(1..2);
        assert!(edited(&original, &mut first).is_none());
    }

    #[test]
    fn a_known_string_is_not_read_again() {
        let contents = Contents { len: 1, has_escape: false };
        let known = [1, 5].map(|start| KnownString { start, contents, original_start: None });
        let invalid = "[\"\n\",\"\n\"]";
        assert!(BodyIndex::of(invalid, &known, 9).is_some());
        assert!(BodyIndex::of(invalid, &known[..1], 9).is_none());
    }

    proptest! {
        /// The edits are near the ends of values, and many make the text invalid.
        #[test]
        fn a_copy_has_the_index_of_a_new_body(
            rounds in prop::collection::vec(
                prop::collection::vec((0..18_usize, 0..6_usize, 0..3_usize, r#"( |é|x|"|\\|\\n|","|0,)?"#), 1..3),
                1..4,
            ),
        ) {
            let original = sample();
            let mut json = original.clone();
            for changes in rounds {
                let ends: Vec<_> = nodes(&json).iter().flat_map(|(span, ..)| [span.start, span.end]).collect();
                let mut edits = Edits::default();
                for (nth, shift, len, text) in changes {
                    let start = (ends[nth % ends.len()] + shift).saturating_sub(3);
                    edits.replace(start..start + len, &text);
                }
                let Some(copy) = edited(&json, &mut edits) else { continue };
                let expected = json.edited(edits);
                prop_assert_eq!(copy.body(), expected.body());
                prop_assert_eq!(nodes(&copy), nodes(&expected));
                prop_assert!(copy.unchanged_strings(&original).all(|(old, new)| old == new));
                if copy.root().is_some() {
                    json = copy;
                }
            }
        }
    }
}
