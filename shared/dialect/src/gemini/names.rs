//! Reads objects of Google's JSON, where fields may be in `snake_case` and a one-element array may be given as the bare
//! element.

use std::borrow::Cow;

use json::tree::{Json, Members, Object};

use crate::canon::{ConversionError, JsonPath, ObjectReader, not_an_object};
use crate::openai::scan;

/// Parses a request body as an object.
pub(super) fn body(bytes: &[u8]) -> Result<ObjectReader<'_>, ConversionError> {
    open("", scan::parse_body(bytes, &["contents"])?)
}

/// Wraps the object `value`, normalizing its field names to `camelCase`.
pub(super) fn open<'a>(
    path: impl Into<JsonPath>,
    value: impl Into<Json<'a>>,
) -> Result<ObjectReader<'a>, ConversionError> {
    let path = path.into();
    let mut value = value.into();
    normalize(&mut value, || path.clone())?;
    ObjectReader::new(path, value)
}

/// Takes an object field.
#[inline]
pub(super) fn object<'a>(
    of: &mut ObjectReader<'a>,
    name: &str,
) -> Result<Option<ObjectReader<'a>>, ConversionError> {
    of.take_json(name).map(|value| open(of.field_path(name), value)).transpose()
}

/// Takes an array of objects; empty if it is absent.
#[inline]
pub(super) fn objects<'a>(
    of: &mut ObjectReader<'a>,
    name: &str,
) -> Result<impl ExactSizeIterator<Item = ObjectReader<'a>> + use<'a>, ConversionError> {
    let (mut items, is_array) = match of.take_json(name) {
        None => (Vec::new(), true),
        Some(Json::Array(items)) => (items, true),
        Some(one @ Json::Object(_)) => (vec![one], false),
        Some(_other) => return Err(ConversionError::new(of.path(name), "must be an array of objects")),
    };
    let path = if items.is_empty() { JsonPath::default() } else { of.field_path(name) };
    let path_of = move |index| if is_array { path.element(index) } else { path.clone() };
    for (index, item) in items.iter_mut().enumerate() {
        normalize(item, || path_of(index))?;
    }
    Ok(items.into_iter().enumerate().map(move |(index, item)| {
        ObjectReader::of(path_of(index), if let Json::Object(fields) = item { fields } else { Object::new() })
    }))
}

/// Checks that `value` is an object, and changes its field names to `camelCase`.
fn normalize(value: &mut Json<'_>, path: impl FnOnce() -> JsonPath) -> Result<(), ConversionError> {
    let Json::Object(fields) = value else { return Err(not_an_object(path(), value)) };
    if fields.0.iter().any(|(name, _value)| name.bytes().any(|byte| byte == b'_')) {
        let renamed = Members(fields.0.drain(..).map(|(name, value)| (camel(name), value)).collect());
        if let Some(name) = renamed.first_repeated() {
            return Err(ConversionError::new(path().field(name), "is given more than once; send it once"));
        }
        fields.0 = renamed.0;
    }
    Ok(())
}

fn camel(name: Cow<'_, str>) -> Cow<'_, str> {
    if !name.contains('_') || name.starts_with('_') {
        return name;
    }
    let mut camel = String::with_capacity(name.len());
    let mut upper = false;
    for letter in name.chars() {
        match letter {
            '_' => upper = true,
            _ if upper => {
                camel.push(letter.to_ascii_uppercase());
                upper = false;
            }
            _ => camel.push(letter),
        }
    }
    camel.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_spellings_are_one_field() {
        let mut body = open("", json!({"system_instruction": {"parts": {"text": "a"}}})).unwrap();
        let mut inner = object(&mut body, "systemInstruction").unwrap().unwrap();
        let mut parts = objects(&mut inner, "parts").unwrap();
        assert_eq!(parts.next().unwrap().string("text"), Ok(Some("a".to_owned())));
        let twice = open("", json!({"top_p": 1, "topP": 1}));
        assert_eq!(twice.unwrap_err().to_string(), "`topP` is given more than once; send it once");
    }

    #[test]
    fn a_list_is_a_list() {
        let mut body = open("", json!({"contents": "hi"})).unwrap();
        let error = objects(&mut body, "contents").err().unwrap();
        assert_eq!(error.to_string(), "`contents` must be an array of objects");
    }
}
