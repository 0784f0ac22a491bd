//! Reads objects of Google's JSON, where fields may be in `snake_case` and a one-element array may be given as the bare
//! element.

use serde_json::{Map, Value};

use crate::canon::{ConversionError, ObjectReader};
use crate::openai::scan;

/// Parses a request body as an object.
pub(super) fn body(bytes: &[u8]) -> Result<ObjectReader, ConversionError> {
    let invalid = |bad: crate::openai::BadRequestError| {
        ConversionError::new(bad.param.unwrap_or_default(), bad.message)
    };
    let [_contents] = scan::object(bytes, &["contents"]).map_err(invalid)?;
    let body = serde_json::from_slice(bytes);
    open("", body.map_err(|error| ConversionError::new("", format!("the body is not valid JSON: {error}")))?)
}

/// Wraps the object `value`, normalizing its field names to `camelCase`.
pub(super) fn open(path: impl Into<String>, value: Value) -> Result<ObjectReader, ConversionError> {
    let path = path.into();
    let Value::Object(fields) = value else { return ObjectReader::new(path, value) };
    let mut named = Map::new();
    for (name, value) in fields {
        let name = camel(name);
        if named.contains_key(&name) {
            return Err(ConversionError::new(join(&path, &name), "is given more than once; send it once"));
        }
        named.insert(name, value);
    }
    ObjectReader::new(path, Value::Object(named))
}

/// Takes an object field.
pub(super) fn object(of: &mut ObjectReader, name: &str) -> Result<Option<ObjectReader>, ConversionError> {
    let path = of.path(name);
    of.take(name).map(|value| open(path, value)).transpose()
}

/// Takes an array of objects; empty if it is absent.
pub(super) fn objects(of: &mut ObjectReader, name: &str) -> Result<Vec<ObjectReader>, ConversionError> {
    let path = of.path(name);
    match of.take(name) {
        None => Ok(Vec::new()),
        Some(Value::Array(items)) => {
            let numbered = items.into_iter().enumerate();
            numbered.map(|(index, item)| open(format!("{path}[{index}]"), item)).collect()
        }
        Some(Value::Object(one)) => Ok(vec![open(path, Value::Object(one))?]),
        Some(_other) => Err(ConversionError::new(path, "must be an array of objects")),
    }
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

fn camel(name: String) -> String {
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
    camel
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
