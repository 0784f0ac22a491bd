//! Limits on a client's JSON. The check is one pass that builds no tree and leaves syntax to the parser, so it can run
//! before a large body is parsed.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::string::{after_string, plain_len};

/// Deepest nesting of arrays and objects accepted. JSON parsers of model servers recurse, and real calls (tool schemas
/// included) stay below 40.
pub const MAX_DEPTH: usize = 128;

/// Limit on the memory of the parsed tree, excluding strings: about 80,000 small objects or two million numbers.
/// Unchecked, a body of tiny objects grows to 95 times its size.
const MAX_TREE_BYTES: usize = 64 << 20;

/// Memory of an object in the parsed tree, which is more than any other byte of a body adds.
const OBJECT_BYTES: usize = 640;

/// Length up to which no body can exceed the limit on the tree's memory.
pub const ALWAYS_SMALL_BYTES: usize = MAX_TREE_BYTES / OBJECT_BYTES;

/// Number of keys and values up to which no body can exceed that limit: each adds at most an object and a comma.
pub(crate) const ALWAYS_FEW_VALUES: usize = MAX_TREE_BYTES / (OBJECT_BYTES + 32);

/// Keys per object that are compared one by one. A larger object gets a set.
const MAX_LISTED_KEYS: usize = 16;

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

/// A body exceeds a limit, or repeats a key. The text is for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the body {0}")]
pub struct ShapeError(String);

/// Checks a body.
///
/// # Errors
/// [`ShapeError`] names the exceeded limit and gives a hint.
pub fn check(body: &[u8], mode: ShapeCheck) -> Result<(), ShapeError> {
    let refused = |what: &str| Err(ShapeError(what.to_owned()));
    let mut rest = body;
    let mut depth = 0_usize;
    let mut tree = 0;
    let mut objects = OpenObjects::default();
    let mut in_inputs = false;
    let mut in_data = false;
    // The last string with its quotes, and whether it has no escapes.
    let mut text = &[][..];
    let mut is_plain = true;
    while let Some((byte, mut tail)) = rest.split_first() {
        match byte {
            b'"' => {
                let (_plain, end) = tail.split_at(plain_len(tail));
                (tail, is_plain) = match end {
                    [b'"', after @ ..] => (after, true),
                    _escaped => (after_string(end), false),
                };
                (text, rest) = rest.split_at(rest.len() - tail.len());
                continue;
            }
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
                if mode == ShapeCheck::Tensors {
                    in_inputs = if depth == 1 { text == b"\"inputs\"" } else { in_inputs };
                    in_data = in_inputs && depth == 3 && text == b"\"data\"";
                }
                if objects.is_repeated(std::mem::take(&mut text), is_plain) {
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

/// The keys, in quotes, of the objects that are open. They share one list, so that a small object allocates nothing.
#[derive(Default)]
struct OpenObjects<'a> {
    listed: Vec<&'a [u8]>,
    /// The start of each object's keys in the list.
    starts: Vec<usize>,
    /// All keys of the objects that have many keys or one with escapes, each after the level of its object.
    sets: Vec<(usize, BTreeSet<Cow<'a, [u8]>>)>,
}

impl<'a> OpenObjects<'a> {
    fn open(&mut self) {
        if self.starts.is_empty() {
            // Enough for a typical call, which then needs no reallocation.
            self.starts.reserve(8);
            self.listed.reserve(2 * MAX_LISTED_KEYS);
        }
        self.starts.push(self.listed.len());
    }

    fn close(&mut self) {
        if self.has_set() {
            self.sets.pop();
        }
        if let Some(start) = self.starts.pop() {
            self.listed.truncate(start);
        }
    }

    /// Whether the keys of the innermost object are in a set.
    fn has_set(&self) -> bool {
        self.sets.last().is_some_and(|(level, _keys)| *level == self.starts.len())
    }

    /// Adds a key to the innermost object, and returns whether that had it already.
    fn is_repeated(&mut self, quoted: &'a [u8], is_plain: bool) -> bool {
        let Some(listed) = self.starts.last().and_then(|start| self.listed.get(*start..)) else {
            return false;
        };
        if !self.has_set() {
            if is_plain && listed.len() < MAX_LISTED_KEYS {
                let is_repeated = listed.contains(&quoted);
                self.listed.push(quoted);
                return is_repeated;
            }
            self.sets.push((self.starts.len(), listed.iter().copied().map(Cow::Borrowed).collect()));
        }
        self.sets.last_mut().is_some_and(|(_level, keys)| !keys.insert(name(quoted)))
    }
}

/// Normalizes a quoted key by resolving its escapes.
fn name(quoted: &[u8]) -> Cow<'_, [u8]> {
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
    fn a_duplicate_key_is_found_in_an_object_of_any_size() {
        for count in 1..40 {
            let members: String = (0..count).map(|nth| format!(r#""k{nth}":{{"k0":0,"\n":0}},"#)).collect();
            let is_valid = |last: &str| {
                check(format!(r#"{{{members}"{last}":0}}"#).as_bytes(), ShapeCheck::UniqueKeys).is_ok()
            };
            assert!(is_valid("k") && is_valid(r"\n"));
            assert!(
                (0..count).all(|nth| !is_valid(&format!("k{nth}")) && !is_valid(&format!(r"\u006b{nth}")))
            );
        }
    }

    #[test]
    fn only_a_tensors_data_may_have_values_without_end() {
        let numbers = "[0],".repeat(500_000);
        let objects = r#"{"":0},"#.repeat(100_000);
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
