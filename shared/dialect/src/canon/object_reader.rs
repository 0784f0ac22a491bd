//! Reads a JSON object field by field, so that unread fields can be reported as losses.

use std::borrow::Cow;

use json::tree::{Json, Object};
use serde_json::{Map, Number, Value};

use super::{ConversionError, JsonPath, LossReport};

/// The unread fields of a JSON object. A null field counts as absent.
///
/// The methods that take a field are inlined, because most fields are absent and their names are constants.
#[derive(Clone, Debug)]
pub struct ObjectReader<'a> {
    path: JsonPath,
    remaining: Object<'a>,
}

/// The elements of an array, each with its path.
#[derive(Clone, Debug, Default)]
pub struct ArrayItems<'a> {
    path: JsonPath,
    /// The index of the next element.
    index: usize,
    remaining: std::vec::IntoIter<Json<'a>>,
}

impl<'a> ArrayItems<'a> {
    /// Wraps the elements of the array at `path`.
    pub(crate) fn new(path: JsonPath, items: Vec<Json<'a>>) -> Self {
        Self { path, index: 0, remaining: items.into_iter() }
    }

    /// Returns the elements that are not taken yet.
    pub(crate) fn remaining(&self) -> &[Json<'a>] {
        self.remaining.as_slice()
    }
}

impl<'a> Iterator for ArrayItems<'a> {
    type Item = (JsonPath, Json<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let item = self.remaining.next()?;
        self.index += 1;
        Some((self.path.element(self.index - 1), item))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.remaining.size_hint()
    }
}

impl ExactSizeIterator for ArrayItems<'_> {}

impl<'a> ObjectReader<'a> {
    /// Wraps the object `value` located at `path`, which is empty for the body itself.
    ///
    /// # Errors
    /// [`ConversionError`] if `value` is not an object.
    #[inline]
    pub fn new(path: impl Into<JsonPath>, value: impl Into<Json<'a>>) -> Result<Self, ConversionError> {
        let path = path.into();
        match value.into() {
            Json::Object(remaining) => Ok(Self { path, remaining }),
            other => Err(not_an_object(path, &other)),
        }
    }

    /// Wraps an object located at `path`.
    pub(crate) const fn of(path: JsonPath, remaining: Object<'a>) -> Self {
        Self { path, remaining }
    }

    /// Returns the path of a field.
    pub fn path(&self, name: &str) -> String {
        self.field_path(name).into()
    }

    /// Like [`Self::path`], without allocating for a short path.
    #[inline]
    pub(crate) fn field_path(&self, name: &str) -> JsonPath {
        self.path.field(name)
    }

    /// Returns the path of the object itself.
    pub fn own_path(&self) -> &str {
        self.path.as_str()
    }

    /// Whether every field was taken.
    pub(crate) const fn is_empty(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Whether a field is present and not null.
    #[inline]
    pub fn has(&self, name: &str) -> bool {
        self.remaining.get(name).is_some_and(|value| !value.is_null())
    }

    /// Takes a field of any type.
    #[inline]
    pub fn take(&mut self, name: &str) -> Option<Value> {
        self.take_json(name).map(Value::from)
    }

    /// Like [`Self::take`], without converting the field.
    #[inline]
    pub(crate) fn take_json(&mut self, name: &str) -> Option<Json<'a>> {
        self.remaining.remove(name).filter(|value| !value.is_null())
    }

    /// Takes a required field.
    ///
    /// # Errors
    /// [`ConversionError`] if it is missing.
    pub fn require(&mut self, name: &str) -> Result<Value, ConversionError> {
        self.require_json(name).map(Value::from)
    }

    /// Like [`Self::require`], without converting the field.
    #[inline]
    pub(crate) fn require_json(&mut self, name: &str) -> Result<Json<'a>, ConversionError> {
        self.take_json(name).ok_or_else(|| self.missing_error(name))
    }

    /// Takes a string field.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn string(&mut self, name: &str) -> Result<Option<String>, ConversionError> {
        Ok(self.text(name)?.map(Cow::into_owned))
    }

    /// Like [`Self::string`], without copying the field.
    #[inline]
    pub(crate) fn text(&mut self, name: &str) -> Result<Option<Cow<'a, str>>, ConversionError> {
        match self.take_json(name) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(other) => Err(self.type_error(name, "a string", &other)),
        }
    }

    /// Takes a required string field.
    ///
    /// # Errors
    /// [`ConversionError`] if it is missing or has another type.
    #[inline]
    pub fn require_string(&mut self, name: &str) -> Result<String, ConversionError> {
        self.require_text(name).map(Cow::into_owned)
    }

    /// Like [`Self::require_string`], without copying the field.
    #[inline]
    pub(crate) fn require_text(&mut self, name: &str) -> Result<Cow<'a, str>, ConversionError> {
        self.text(name)?.ok_or_else(|| self.missing_error(name))
    }

    /// Takes a number field without converting it.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn number(&mut self, name: &str) -> Result<Option<Number>, ConversionError> {
        match self.take_json(name) {
            None => Ok(None),
            Some(Json::Number(number)) => Ok(Some(number)),
            Some(other) => Err(self.type_error(name, "a number", &other)),
        }
    }

    /// Takes a non-negative integer field.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn count(&mut self, name: &str) -> Result<Option<u64>, ConversionError> {
        match self.take_json(name) {
            None => Ok(None),
            Some(value) => match value.as_u64() {
                Some(count) => Ok(Some(count)),
                None => Err(self.type_error(name, "a non-negative integer", &value)),
            },
        }
    }

    /// Takes a boolean field.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, ConversionError> {
        match self.take_json(name) {
            None => Ok(None),
            Some(Json::Bool(flag)) => Ok(Some(flag)),
            Some(other) => Err(self.type_error(name, "true or false", &other)),
        }
    }

    /// Takes an object field.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn object(&mut self, name: &str) -> Result<Option<Self>, ConversionError> {
        self.take_json(name).map(|value| Self::new(self.field_path(name), value)).transpose()
    }

    /// Takes the elements of an array field; empty if it is absent.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn items(&mut self, name: &str) -> Result<ArrayItems<'a>, ConversionError> {
        match self.take_json(name) {
            None => Ok(ArrayItems::default()),
            Some(Json::Array(items)) => Ok(ArrayItems::new(self.field_path(name), items)),
            Some(other) => Err(self.type_error(name, "an array", &other)),
        }
    }

    /// Takes an array of strings; empty if it is absent.
    ///
    /// # Errors
    /// [`ConversionError`] if the field has another type.
    #[inline]
    pub fn strings(&mut self, name: &str) -> Result<Vec<String>, ConversionError> {
        let text = |(path, value)| match value {
            Json::String(text) => Ok(text.into_owned()),
            other => Err(ConversionError::new(path, format!("must be a string, not {}", type_name(&other)))),
        };
        if self.has(name) { self.items(name)?.map(text).collect() } else { Ok(Vec::new()) }
    }

    /// Returns the unread fields unchanged.
    pub fn into_remaining(self) -> Map<String, Value> {
        self.remaining.into()
    }

    /// Like [`Self::into_remaining`], without converting the fields.
    pub(crate) fn into_object(self) -> Object<'a> {
        self.remaining
    }

    /// Records every unread, non-null field as a loss.
    pub fn finish(self, losses: &mut LossReport) {
        self.unread_paths().for_each(|path| losses.drop(path, ""));
    }

    /// Returns the path of every unread, non-null field.
    pub(crate) fn unread_paths(&self) -> impl Iterator<Item = String> {
        self.remaining
            .0
            .iter()
            .filter(|(_name, value)| !value.is_null())
            .map(|(name, _value)| self.path(name))
    }

    #[cold]
    fn missing_error(&self, name: &str) -> ConversionError {
        ConversionError::new(self.path(name), "is missing")
    }

    #[cold]
    fn type_error(&self, name: &str, wanted: &str, got: &Json<'_>) -> ConversionError {
        ConversionError::new(self.path(name), format!("must be {wanted}, not {}", type_name(got)))
    }
}

/// The error for a value at `path` that should be an object.
#[cold]
pub(crate) fn not_an_object(path: JsonPath, value: &Json<'_>) -> ConversionError {
    ConversionError::new(path, format!("must be an object, not {}", type_name(value)))
}

pub(crate) const fn type_name(value: &Json<'_>) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "true or false",
        Json::Number(_) => "a number",
        Json::String(_) => "a string",
        Json::Array(_) => "an array",
        Json::Object(_) | Json::Written(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_nobody_took_is_lost_by_its_path() {
        let mut body = ObjectReader::new("", json!({"a": 1, "b": null, "c": {"d": "x", "e": 2}})).unwrap();
        let mut losses = LossReport::new(|_facet| "");
        assert_eq!(body.count("a"), Ok(Some(1)));
        let mut inner = body.object("c").unwrap().unwrap();
        assert_eq!(inner.string("d"), Ok(Some("x".to_owned())));
        inner.finish(&mut losses);
        body.finish(&mut losses);
        let told: Vec<_> = losses.listed().iter().map(ToString::to_string).collect();
        assert_eq!(told, ["c.e"]);
    }

    #[test]
    fn a_wrong_type_is_told_with_its_place() {
        let mut body = ObjectReader::new("", json!({"messages": [{"role": 7}]})).unwrap();
        let (path, item) = body.items("messages").unwrap().next().unwrap();
        let error = ObjectReader::new(path, item).unwrap().string("role").unwrap_err();
        assert_eq!(error.to_string(), "`messages[0].role` must be a string, not a number");
    }
}
