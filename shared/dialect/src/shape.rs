//! Limits on a client's JSON, checked before it is parsed. One pass that builds no tree and leaves syntax to the
//! parser.

use std::borrow::Cow;
use std::collections::BTreeSet;

use memchr::memchr2;

use crate::canon::ConversionError;
use crate::tree::plain_len;

/// Deepest nesting of arrays and objects accepted. JSON parsers of model servers recurse, and real calls (tool schemas
/// included) stay below 40.
pub const MAX_DEPTH: usize = 128;

/// Limit on the memory of the parsed tree, excluding strings: about 80,000 small objects or two million numbers.
/// Unchecked, a body of tiny objects grows to 95 times its size.
const MAX_TREE_BYTES: usize = 64 << 20;

/// Memory of an object in the parsed tree, which is more than any other byte of a body adds.
const OBJECT_BYTES: usize = 640;

/// Length up to which no body can exceed the limit on the tree's memory.
pub(crate) const ALWAYS_SMALL_BYTES: usize = MAX_TREE_BYTES / OBJECT_BYTES;

/// Keys per object that are compared one by one. Further keys go into a set.
const MAX_LISTED_KEYS: usize = 16;

/// Length up to which scanning a string is faster than starting a vectorized search.
const SHORT_STRING_BYTES: usize = 24;

/// The checks to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShapeCheck {
    /// Depth and size.
    Size,
    /// Also rejects duplicate keys (RFC 7493 §2.3): if the bytes are passed through, a server might read the other
    /// value.
    UniqueKeys,
    /// Like `UniqueKeys`, but the arrays in a tensor's `data` may have any length, since no tree is built from them.
    Tensors,
}

/// Checks a body.
///
/// # Errors
/// [`ConversionError`] names the exceeded limit and gives a hint.
pub fn check(body: &[u8], mode: ShapeCheck) -> Result<(), ConversionError> {
    let refused = |what: &str| Err(ConversionError::new("", format!("the body {what}")));
    let (mut rest, mut text, mut depth, mut tree) = (body, &[][..], 0_usize, 0);
    let (mut objects, mut in_inputs, mut in_data) = (OpenObjects::default(), false, false);
    while let Some((byte, mut tail)) = rest.split_first() {
        match byte {
            b'"' => (text, tail) = rest.split_at(rest.len() - after_string(tail).len()),
            b'{' => {
                (depth, tree) = (depth + 1, tree + OBJECT_BYTES);
                if mode != ShapeCheck::Size {
                    objects.open();
                }
            }
            b'[' => (depth, tree) = (depth + 1, tree + if in_data { 0 } else { 128 }),
            b'}' => {
                (depth, in_data) = (depth.saturating_sub(1), false);
                objects.close();
            }
            b']' => depth = depth.saturating_sub(1),
            b',' if !in_data => tree += 32,
            b':' => {
                tree += 64;
                in_inputs =
                    mode == ShapeCheck::Tensors && if depth == 1 { text == b"\"inputs\"" } else { in_inputs };
                in_data = in_inputs && depth == 3 && text == b"\"data\"";
                if objects.is_repeated(std::mem::take(&mut text)) {
                    return refused(&format!(
                        "has a duplicate key in an object (byte {}); send it once",
                        body.len() - rest.len()
                    ));
                }
            }
            _other => {}
        }
        if depth > MAX_DEPTH {
            return refused(&format!("nests deeper than {MAX_DEPTH} levels; flatten it"));
        }
        if tree > MAX_TREE_BYTES {
            return refused("has too many values; split the call");
        }
        rest = tail;
    }
    Ok(())
}

/// A key in quotes, without escapes.
type Key<'a> = Cow<'a, [u8]>;

/// The keys of the objects that are open. They share one list, so that a small object allocates nothing.
#[derive(Default)]
struct OpenObjects<'a> {
    listed: Vec<Key<'a>>,
    /// The start of each object's keys in the list, and its further keys.
    objects: Vec<(usize, Option<BTreeSet<Key<'a>>>)>,
}

impl<'a> OpenObjects<'a> {
    fn open(&mut self) {
        if self.objects.is_empty() {
            // Enough for a typical call, which then needs no reallocation.
            self.objects.reserve(8);
            self.listed.reserve(2 * MAX_LISTED_KEYS);
        }
        self.objects.push((self.listed.len(), None));
    }

    fn close(&mut self) {
        if let Some((start, _further)) = self.objects.pop() {
            self.listed.truncate(start);
        }
    }

    /// Adds a key to the innermost object, and returns whether that had it already.
    fn is_repeated(&mut self, quoted: &'a [u8]) -> bool {
        let Some((start, further)) = self.objects.last_mut() else { return false };
        let (key, listed) = (name(quoted), self.listed.get(*start..).unwrap_or_default());
        if listed.contains(&key) {
            return true;
        }
        if listed.len() >= MAX_LISTED_KEYS {
            return !further.get_or_insert_default().insert(key);
        }
        self.listed.push(key);
        false
    }
}

/// Returns the bytes after the string whose opening quote precedes `text`. Strings make up most of a real body and are
/// skipped at memory speed.
pub(crate) fn after_string(text: &[u8]) -> &[u8] {
    let (_plain, mut rest) = text.split_at(plain_len(text.get(..SHORT_STRING_BYTES).unwrap_or(text)));
    if let [b'"', after @ ..] = rest {
        return after;
    }
    while let Some(at) = memchr2(b'"', b'\\', rest) {
        let escape = rest.get(at) == Some(&b'\\');
        rest = rest.get(at + if escape { 2 } else { 1 }..).unwrap_or_default();
        if !escape {
            return rest;
        }
    }
    &[]
}

/// Normalizes a quoted key by resolving its escapes.
fn name(quoted: &[u8]) -> Key<'_> {
    let unescaped = quoted.contains(&b'\\').then(|| serde_json::from_slice::<String>(quoted).ok()).flatten();
    unescaped.map_or_else(|| quoted.into(), |name| format!("\"{name}\"").into_bytes().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_come_again_in_other_objects_only() {
        assert!(check(br#"{"a":{"a":"a","b":"\":"},"b":[{"a":1},{"a":1}]}"#, ShapeCheck::UniqueKeys).is_ok());
        for twice in [r#"{"a":{},"a":1}"#, r#"{"x":[{"a":1,"\u0061" :1}]}"#] {
            assert!(
                check(twice.as_bytes(), ShapeCheck::UniqueKeys).is_err()
                    && check(twice.as_bytes(), ShapeCheck::Size).is_ok()
            );
        }
    }

    #[test]
    fn only_a_tensors_data_may_have_values_without_end() {
        let (numbers, objects) = ("[0],".repeat(500_000), r#"{"":0},"#.repeat(100_000));
        for (member, items, mode, passes) in [
            ("data", &numbers, ShapeCheck::Tensors, true),
            ("shape", &numbers, ShapeCheck::Tensors, false),
            ("data", &objects, ShapeCheck::Tensors, false),
            ("data", &numbers, ShapeCheck::Size, false),
        ] {
            assert_eq!(
                check(format!(r#"{{"inputs":[{{"{member}":[{items}0]}}]}}"#).as_bytes(), mode).is_ok(),
                passes
            );
        }
    }
}
