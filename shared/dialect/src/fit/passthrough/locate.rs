//! Finds the values at fixed paths of a request. A key that is written with escapes is not found.

use std::ops::Range;

use json::IndexedJson;
use json::index::Value;

/// The paths to find. Recursion follows this tree, so its depth is fixed.
#[derive(Debug)]
pub(super) enum Paths<T: 'static> {
    /// This value is wanted.
    Value(T),
    /// This value is wanted, and so are values inside it.
    Both(T, &'static Self),
    /// Members of an object.
    Object(&'static [(&'static str, Self)]),
    /// Every item of an array.
    Items(&'static Self),
}

/// A value that was found.
#[derive(Clone, Debug)]
pub(super) struct Found<T> {
    pub(super) what: T,
    /// The offset of its key, or of the value itself in an array.
    pub(super) start: usize,
    pub(super) value: Range<usize>,
}

/// Returns the values at `paths`, each after the values inside it.
pub(super) fn locate<T: Copy>(json: &IndexedJson, paths: &Paths<T>) -> Vec<Found<T>> {
    let mut found = Vec::new();
    search(json.first_value().unwrap_or(Value::ABSENT), 0, paths, &mut found);
    found
}

fn search<T: Copy>(value: Value<'_>, start: usize, paths: &Paths<T>, found: &mut Vec<Found<T>>) {
    match paths {
        Paths::Value(_what) => {}
        Paths::Both(_what, inside) => search(value, start, inside, found),
        Paths::Items(each) => value.elements().for_each(|item| search(item, item.span().start, each, found)),
        Paths::Object(members) => {
            for (key, member) in value.pairs() {
                let written = key.between_quotes();
                if let Some((_name, inside)) = members.iter().find(|(name, _inside)| *name == written) {
                    search(member, key.span().start, inside, found);
                }
            }
        }
    }
    if let Paths::Value(what) | Paths::Both(what, _) = paths {
        found.push(Found { what: *what, start, value: value.span() });
    }
}
