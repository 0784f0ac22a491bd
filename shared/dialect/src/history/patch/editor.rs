//! Edits JSON text by byte ranges.

use std::ops::Range;

use bytes::Bytes;
use json::index::Value;
use json::{Edits, IndexedJson, span};

/// The members of an object. Anything that is not an object has none. Of repeated keys the first counts, and a key that is
/// written with escapes is not found.
pub(super) struct ObjectView<'a>(Value<'a>);

impl<'a> ObjectView<'a> {
    pub(super) const fn of(object: Value<'a>) -> Self {
        Self(object)
    }

    pub(super) fn root_of(json: &'a IndexedJson) -> Self {
        Self(json.first_value().unwrap_or(Value::ABSENT))
    }

    #[inline]
    pub(super) fn value(&self, name: &str) -> Option<Value<'a>> {
        self.0.pairs().find(|(key, _value)| is_string(*key, name)).map(|(_key, value)| value)
    }

    /// A member as a slice of the body.
    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.value(name).map(Value::raw)
    }

    /// Whether every member has one of `names`.
    pub(super) fn has_only(&self, names: &[&str]) -> bool {
        self.0.pairs().all(|(key, _value)| names.iter().any(|name| is_string(key, name)))
    }

    /// Whether a member is the string `word`.
    #[inline]
    pub(super) fn is(&self, name: &str, word: &str) -> bool {
        self.value(name).is_some_and(|value| is_string(value, word))
    }

    /// Whether a member is a string of whitespace.
    pub(super) fn is_blank(&self, name: &str) -> bool {
        self.value(name).is_some_and(|value| value.is_string() && !value.has_words())
    }

    pub(super) fn string(&self, name: &str) -> Option<String> {
        self.value(name)?.string().map(String::from)
    }

    pub(super) fn object(&self, name: &str) -> Self {
        Self(self.value(name).unwrap_or(Value::ABSENT))
    }

    /// The elements of an array member; empty for anything else.
    pub(super) fn items(&self, name: &str) -> Vec<Value<'a>> {
        self.object(name).0.elements().collect()
    }
}

#[inline]
fn is_string(value: Value<'_>, word: &str) -> bool {
    value.span().len() == word.len() + 2 && !value.has_escape() && value.is(word)
}

/// Collects the edits of one body. An edit inside a value that is removed or replaced has no effect.
pub(super) struct JsonEditor<'a> {
    pub(super) json: &'a IndexedJson,
    /// Values are located in it by their addresses, since each event of a stream has its own index.
    body: &'a [u8],
    edits: Edits,
}

impl<'a> JsonEditor<'a> {
    pub(super) fn new(json: &'a IndexedJson) -> Self {
        Self { json, body: json.body(), edits: Edits::default() }
    }

    /// Whether a member with one of `names`, at any depth, has a string that passes `test` as it is written.
    pub(super) fn has_string(&self, names: &[&str], test: impl Fn(&str) -> bool) -> bool {
        names.iter().any(|name| self.json.values_of(name).any(|value| test(value.between_quotes())))
    }

    /// Whether the history has a message of the assistant.
    pub(super) fn has_answer(&self) -> bool {
        self.has_string(&["role"], |role| role == "assistant")
    }

    pub(super) fn root(&self) -> ObjectView<'a> {
        ObjectView::root_of(self.json)
    }

    /// Replaces a member's value, or appends the member. Call it at most once for each name, and not for a removed one.
    pub(super) fn set(&mut self, object: &ObjectView<'_>, name: &str, value: impl Into<serde_json::Value>) {
        let value = value.into();
        if let Some(old) = object.get(name) {
            self.edits.splice(span(self.body, old), value.to_string());
        } else if let Some((_key, last)) = object.0.pairs().last() {
            let end = span(self.body, last.raw()).end;
            self.edits.splice(end..end, format!(",\"{name}\":{value}"));
        }
    }

    /// Replaces a value with JSON text.
    pub(super) fn replace(&mut self, value: &str, json: String) {
        self.edits.splice(span(self.body, value), json);
    }

    /// Puts text around a value.
    pub(super) fn wrap(&mut self, value: &str, before: &'static str, after: String) {
        let Range { start, end } = span(self.body, value);
        self.edits.extend([(start..start, before.into()), (end..end, after.into())]);
    }

    /// Removes members. Call it at most once for each object, and leave a member if one is appended.
    pub(super) fn remove_members(&mut self, object: &ObjectView<'_>, names: &[&str]) {
        if names.is_empty() {
            return;
        }
        let member = |(key, value): (Value<'_>, Value<'_>)| {
            (
                span(self.body, key.raw()).start..span(self.body, value.raw()).end,
                names.iter().any(|name| is_string(key, name)),
            )
        };
        self.remove(object.0.pairs().map(member).collect());
    }

    /// Removes the elements of an array for which `is_removed` holds, and returns how many are left.
    pub(super) fn remove_items<'v>(
        &mut self,
        items: &[Value<'v>],
        mut is_removed: impl FnMut(&mut Self, Value<'v>) -> bool,
    ) -> usize {
        let elements: Vec<_> =
            items.iter().map(|item| (span(self.body, item.raw()), is_removed(self, *item))).collect();
        let left = elements.iter().filter(|(_span, removed)| !removed).count();
        self.remove(elements);
        left
    }

    /// Removes each element with the comma before it or, while no element is kept, the comma after it.
    fn remove(&mut self, elements: Vec<(Range<usize>, bool)>) {
        let mut previous_end = None;
        let mut elements = elements.into_iter().peekable();
        while let Some((at, removed)) = elements.next() {
            if removed {
                let next = elements.peek().map_or(at.end, |(next, _removed)| next.start);
                self.edits.splice(previous_end.map_or(at.start..next, |end| end..at.end), "");
            }
            if !removed || previous_end.is_some() {
                previous_end = Some(at.end);
            }
        }
    }

    pub(super) fn finish(self) -> IndexedJson {
        self.json.edited(self.edits)
    }
}

/// Returns a non-streaming response after `edit`.
pub(super) fn edit_response(body: &Bytes, edit: impl FnOnce(&mut JsonEditor<'_>, &ObjectView<'_>)) -> Bytes {
    let json = IndexedJson::new(body.clone());
    let mut editor = JsonEditor::new(&json);
    edit(&mut editor, &ObjectView::root_of(&json));
    editor.edits.apply_or_clone(body)
}

/// Returns complete events of a stream after `edit` has seen the data of each.
pub(super) fn edit_events(
    events: &Bytes,
    mut edit: impl FnMut(&mut JsonEditor<'_>, &ObjectView<'_>),
) -> Bytes {
    let lines = json::utf8(events).unwrap_or_default().split(['\n', '\r']);
    let mut edits = Edits::default();
    for data in lines.filter_map(|line| line.strip_prefix("data:")) {
        let json = IndexedJson::new(events.slice_ref(data.as_bytes()));
        let mut editor = JsonEditor { json: &json, body: events, edits };
        edit(&mut editor, &ObjectView::root_of(&json));
        edits = editor.edits;
    }
    edits.apply_or_clone(events)
}
