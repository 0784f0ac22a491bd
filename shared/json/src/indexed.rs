//! A body together with its index. The text is validated once, and every reader then skips strings and containers in
//! constant time.

#![expect(clippy::mem_forget, reason = "the code that `self_cell` generates uses it")]

mod copy;

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::Edits;
use crate::index::{BodyIndex, MAX_VALUES, Value};
use crate::shape::{self, ShapeCheck, ShapeError};

/// The index of a valid body, once a reader has asked for it.
type LazyIndex<'a> = OnceLock<Option<BodyIndex<'a>>>;

/// The input of an index.
struct Source {
    body: Bytes,
    copy: Option<Box<copy::EditedCopy>>,
}

self_cell::self_cell! {
    struct BodyWithIndex {
        owner: Source,
        #[not_covariant]
        dependent: LazyIndex,
    }
}

/// A body that is indexed on first use. Clones share the body and the index.
#[derive(Clone)]
pub struct IndexedJson(Arc<BodyWithIndex>);

impl IndexedJson {
    pub fn new(body: Bytes) -> Self {
        Self::of_source(Source { body, copy: None })
    }

    #[inline]
    pub fn body(&self) -> &Bytes {
        &self.0.borrow_owner().body
    }

    pub fn into_body(self) -> Bytes {
        self.body().clone()
    }

    /// The outermost value. `None` unless the body is JSON in UTF-8 within the limits of [`crate::index`]. As in a value
    /// that `serde_json` skips, numbers may have any size, and surrogates need not be paired.
    pub fn root(&self) -> Option<Value<'_>> {
        self.index().filter(|index| index.is_complete)?.value()
    }

    /// As [`Self::root`], but any text may follow the value, and containers beyond [`shape::MAX_DEPTH`] seem empty.
    pub fn first_value(&self) -> Option<Value<'_>> {
        self.index()?.value()
    }

    /// Whether the body is valid and has at most `max_values` keys and values. If it has more, they are not indexed yet.
    pub fn has_at_most(&self, max_values: usize) -> bool {
        let is_indexed = self.0.with_dependent(|source, lazy| {
            lazy.get().is_some()
                || source.index(max_values).is_some_and(|index| lazy.get_or_init(|| Some(index)).is_some())
        });
        is_indexed && (1..=max_values).contains(&self.value_count())
    }

    /// The memory that the index takes; 0 until it is built.
    pub fn index_bytes(&self) -> usize {
        self.0.with_dependent(|_source, lazy| {
            lazy.get().and_then(Option::as_ref).map_or(0, BodyIndex::memory_bytes)
        })
    }

    /// The body as text. It is empty if there is no [`Self::first_value`].
    pub fn text(&self) -> &str {
        self.index().map_or("", |index| index.text)
    }

    /// The number of keys and values.
    pub fn value_count(&self) -> usize {
        self.root().map_or(0, Value::count)
    }

    /// A member of the outermost object, as from [`Value::get`].
    pub fn get(&self, name: &str) -> Option<Value<'_>> {
        self.root()?.get(name)
    }

    /// The values of all members with this name, at any depth, in the order of the text.
    pub fn values_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Value<'a>> {
        self.members_named(name).map(|(_key, value)| value)
    }

    /// As [`Self::values_of`], with the keys.
    pub fn members_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (Value<'a>, Value<'a>)> {
        let searched = self.index().filter(|index| index.keys.may_have(name)).and_then(BodyIndex::value);
        searched.unwrap_or(Value::ABSENT).members_named(name)
    }

    /// Whether a member at any depth has one of `names`.
    pub fn has_key(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.values_of(name).next().is_some())
    }

    /// The result of [`shape::check`]. The text is read again only if the index leaves a doubt.
    pub fn check_shape(&self, mode: ShapeCheck) -> Result<(), ShapeError> {
        let passes = |root: Value<'_>| {
            root.count() <= shape::ALWAYS_FEW_VALUES && (mode == ShapeCheck::Size || !root.may_repeat_key())
        };
        if self.root().is_some_and(passes) { Ok(()) } else { shape::check(self.body(), mode) }
    }

    /// The body after `edits`. Without any, it keeps its index.
    pub fn edited(&self, edits: Edits) -> Self {
        edits.apply(self.body()).map_or_else(|| self.clone(), Self::new)
    }

    /// Whether one is a clone of the other.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn of_source(source: Source) -> Self {
        Self(Arc::new(BodyWithIndex::new(source, |_source| OnceLock::new())))
    }

    fn index(&self) -> Option<&BodyIndex<'_>> {
        self.0.with_dependent(|source, lazy| lazy.get_or_init(|| source.index(MAX_VALUES)).as_ref())
    }
}

impl Source {
    fn index(&self, max_values: usize) -> Option<BodyIndex<'_>> {
        match &self.copy {
            Some(copy) => copy.index(max_values),
            None => BodyIndex::of(crate::utf8(&self.body)?, &[], max_values),
        }
    }
}

impl<T: Into<Bytes>> From<T> for IndexedJson {
    fn from(body: T) -> Self {
        Self::new(body.into())
    }
}

/// Shows no text, which may be a user's content.
impl fmt::Debug for IndexedJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IndexedJson({} bytes)", self.body().len())
    }
}

#[cfg(test)]
mod tests;
