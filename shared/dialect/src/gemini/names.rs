//! Reads objects of Google's JSON, where fields may be in `snake_case` and a one-element array may be given as the bare
//! element.

use std::borrow::Cow;

use crate::canon::{ConversionError, JsonPath, ObjectReader};
use crate::openai::scan;
use crate::tree::{Json, Members};

/// Parses a request body as an object.
pub(super) fn body(bytes: &[u8]) -> Result<ObjectReader<'_>, ConversionError> {
    open("", scan::parse_body(bytes, &["contents"])?)
}

/// Wraps the object `value`, normalizing its field names to `camelCase`.
pub(super) fn open<'a>(
    path: impl Into<JsonPath>,
    value: impl Into<Json<'a>>,
) -> Result<ObjectReader<'a>, ConversionError> {
    let (path, mut value) = (path.into(), value.into());
    if let Json::Object(fields) = &mut value
        && fields.0.iter().any(|(name, _value)| name.bytes().any(|byte| byte == b'_'))
    {
        let renamed = Members(fields.0.drain(..).map(|(name, value)| (camel(name), value)).collect());
        if let Some(name) = renamed.first_repeated() {
            return Err(ConversionError::new(path.field(name), "is given more than once; send it once"));
        }
        fields.0 = renamed.0;
    }
    ObjectReader::new(path, value)
}

/// Takes an object field.
pub(super) fn object<'a>(
    of: &mut ObjectReader<'a>,
    name: &str,
) -> Result<Option<ObjectReader<'a>>, ConversionError> {
    of.take_json(name).map(|value| open(of.field_path(name), value)).transpose()
}

/// Takes an array of objects; empty if it is absent.
pub(super) fn objects<'a>(
    of: &mut ObjectReader<'a>,
    name: &str,
) -> Result<Vec<ObjectReader<'a>>, ConversionError> {
    let Some(value) = of.take_json(name) else { return Ok(Vec::new()) };
    let path = of.field_path(name);
    match value {
        Json::Array(items) => {
            let numbered = items.into_iter().enumerate();
            numbered.map(|(index, item)| open(path.element(index), item)).collect()
        }
        Json::Object(one) => Ok(vec![open(path, one)?]),
        _other => Err(ConversionError::new(path, "must be an array of objects")),
    }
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
        assert_eq!(parts[0].string("text"), Ok(Some("a".to_owned())));
        let twice = open("", json!({"top_p": 1, "topP": 1}));
        assert_eq!(twice.unwrap_err().to_string(), "`topP` is given more than once; send it once");
    }

    #[test]
    fn a_list_is_a_list() {
        let mut body = open("", json!({"contents": "hi"})).unwrap();
        let error = objects(&mut body, "contents").unwrap_err();
        assert_eq!(error.to_string(), "`contents` must be an array of objects");
    }
}
