//! Lets the conditions of a route share the fields that they read, so that a call looks each up once.
//!
//! [`assign_slots`] gives each repeated field a slot when the route is compiled. A [`FieldCache`] holds the slots'
//! values during one call.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use wire::calendar::BudgetTimeZone;

use crate::body;
use crate::condition::{Field, Node};
use crate::value::{EvalError, Value};

/// The most fields of a route that are cached. Further ones are looked up by each condition that reads them.
const MAX_SLOTS: usize = 64;

/// The longest array whose elements are kept, in bytes, so that memory does not grow with the body.
const MAX_ARRAY_BYTES: usize = 256;

/// A field and the members that are selected from it, as in `request.body.metadata.task`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct FieldPath<'z> {
    field: Field,
    members: Vec<String>,
    /// Set for the `time` variables, whose values differ between zones.
    zone: Option<&'z BudgetTimeZone>,
}

/// Wraps the fields that occur more than once in [`Node::Cached`]. Returns the number of slots.
pub(crate) fn assign_slots(conditions: &mut [(&mut Node, &BudgetTimeZone)]) -> usize {
    let mut reads = BTreeMap::new();
    for (root, zone) in &mut *conditions {
        for_each_path(root, zone, &mut |_node, path, _missing| *reads.entry(path).or_insert(0_usize) += 1);
    }
    let mut repeated: Vec<_> = reads.into_iter().filter(|(_path, count)| *count > 1).collect();
    repeated.sort_by_key(|(_path, count)| std::cmp::Reverse(*count));
    let slots: BTreeMap<_, _> = repeated.into_iter().map(|(path, _count)| path).zip(0..MAX_SLOTS).collect();
    for (root, zone) in conditions {
        for_each_path(root, zone, &mut |node, path, missing| {
            if let Some(&slot) = slots.get(&path) {
                *node = Node::Cached(CachedField { slot, missing, source: Box::new(node.clone()) });
            }
        });
    }
    slots.len()
}

/// Visits the longest paths below `node`, each with its index for [`EvalError::Missing`].
fn for_each_path<'z>(
    node: &mut Node,
    zone: &'z BudgetTimeZone,
    visit: &mut dyn FnMut(&mut Node, FieldPath<'z>, u16),
) {
    match path_of(node, zone) {
        Some((path, missing)) => visit(node, path, missing),
        None => node.operands_mut().iter_mut().for_each(|operand| for_each_path(operand, zone, visit)),
    }
}

fn path_of<'z>(node: &Node, zone: &'z BudgetTimeZone) -> Option<(FieldPath<'z>, u16)> {
    if let Node::Field(field, missing) = node {
        let zone = field.is_time().then_some(zone);
        return Some((FieldPath { field: field.clone(), members: Vec::new(), zone }, *missing));
    }
    let Node::Index(operands, missing) = node else { return None };
    let [object, Node::Constant(Value::Text(name))] = &**operands else { return None };
    let (mut path, _missing) = path_of(object, zone)?;
    path.members.push(name.to_string());
    Some((path, *missing))
}

/// One condition's use of a cached field.
#[derive(Clone, Debug)]
pub(crate) struct CachedField {
    slot: usize,
    /// The index of [`EvalError::Missing`], which differs between conditions.
    missing: u16,
    /// A [`Node::Field`], or a [`Node::Index`] with a literal name of such a node.
    pub(crate) source: Box<Node>,
}

#[derive(Default)]
struct Slot<'a> {
    /// `None` if the call lacks the field.
    value: OnceCell<Option<Value<'a>>>,
    elements: OnceCell<Option<Vec<Value<'a>>>>,
}

/// The fields that one call's conditions have read.
pub(crate) struct FieldCache<'a>(Vec<Slot<'a>>);

impl<'a> FieldCache<'a> {
    pub(crate) fn new(slots: usize) -> Self {
        Self(std::iter::repeat_with(Slot::default).take(slots).collect())
    }

    /// The field's value, from `read` the first time. An error of `read` is not kept.
    #[inline]
    pub(crate) fn value(
        &self,
        field: &CachedField,
        read: impl FnOnce() -> Result<Option<Value<'a>>, EvalError>,
    ) -> Result<&Value<'a>, EvalError> {
        let cell = &self.0.get(field.slot).ok_or(EvalError::Invalid)?.value;
        let value = match cell.get() {
            Some(known) => known,
            None => fill(cell, read)?,
        };
        value.as_ref().ok_or(EvalError::Missing(field.missing))
    }

    /// The elements of a field that has been read and is a short JSON array.
    pub(crate) fn elements(&self, field: &CachedField) -> Option<&[Value<'a>]> {
        let slot = self.0.get(field.slot)?;
        let Some(Value::JsonArray(array)) = slot.value.get()? else { return None };
        let parse = || {
            let mut elements = Vec::new();
            let mut is_valid = true;
            let add =
                |text| body::value(text).map_or_else(|_error| is_valid = false, |one| elements.push(one));
            body::for_each_element(array, add).ok()?;
            is_valid.then_some(elements)
        };
        slot.elements.get_or_init(|| (array.len() <= MAX_ARRAY_BYTES).then(parse).flatten()).as_deref()
    }
}

/// The first read of a field. Keeping it out of [`FieldCache::value`] keeps that small enough to inline.
#[cold]
fn fill<T>(cell: &OnceCell<T>, read: impl FnOnce() -> Result<T, EvalError>) -> Result<&T, EvalError> {
    read().map(|value| cell.get_or_init(|| value))
}
