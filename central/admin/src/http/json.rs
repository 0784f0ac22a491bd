//! Parses request bodies, and writes responses. JSON Schema counts `5.0` as an integer, and some clients write every number that way.

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::AdminError;

/// The largest body that is parsed a second time, in bytes. A tree of values takes many times the size of its text.
const MAX_REPARSED_BYTES: usize = 1024 * 1024;

/// 2⁵³. From here on, a float may be another integer than the one that was written.
const FIRST_INEXACT: f64 = 9_007_199_254_740_992.0;

/// A JSON response. axum's own would enable `serde_json`'s feature `raw_value`, which the workspace forbids.
#[derive(Debug)]
pub(crate) struct Json<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        json_response(serde_json::to_vec(&self.0))
    }
}

fn json_response(body: serde_json::Result<Vec<u8>>) -> Response {
    match body {
        Ok(body) => ([(CONTENT_TYPE, HeaderValue::from_static("application/json"))], body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

pub(crate) fn parse_json<T: DeserializeOwned>(body: &Bytes) -> Result<T, AdminError> {
    // serde would also read a struct from an array.
    if body.trim_ascii_start().starts_with(b"[") {
        return Err(AdminError::bad_request("invalid request body: expected a JSON object"));
    }
    let parsed = serde_json::from_slice::<T>(body).or_else(|error| match with_integers(body) {
        Some(value) => serde_json::from_value(value),
        None => Err(error),
    });
    parsed.map_err(|error| AdminError::bad_request(format!("invalid request body: {error}")))
}

/// The body with integers in place of whole floats; `None` if it has none.
fn with_integers(body: &[u8]) -> Option<Value> {
    if body.len() > MAX_REPARSED_BYTES {
        return None;
    }
    let mut value: Value = serde_json::from_slice(body).ok()?;
    (replace_whole_floats(&mut value) > 0).then_some(value)
}

/// Returns the number of replacements. The parser bounds the depth.
fn replace_whole_floats(value: &mut Value) -> usize {
    match value {
        Value::Object(fields) => fields.values_mut().map(replace_whole_floats).sum(),
        Value::Array(items) => items.iter_mut().map(replace_whole_floats).sum(),
        Value::Number(number) if number.is_f64() => {
            let exact = number.as_f64().filter(|float| float.abs() < FIRST_INEXACT);
            let Some(integer) = exact.and_then(|float| float.to_string().parse::<i64>().ok()) else {
                return 0;
            };
            *number = integer.into();
            1
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_whole_float_is_an_integer_unless_it_may_have_been_rounded() {
        let parsed = |number: &str| {
            let body = Bytes::from(format!(r#"{{"to": [{number}]}}"#));
            parse_json::<BTreeMap<String, [u64; 1]>>(&body).ok().map(|fields| fields["to"][0])
        };
        assert_eq!(["5", "5.0", "5e3"].map(parsed), [Some(5), Some(5), Some(5_000)]);
        assert_eq!(["5.5", "-5.0", "9007199254740995.0"].map(parsed), [None; 3]);
    }
}
