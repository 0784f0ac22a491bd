//! Checks the vectors of an embeddings response against its request, without parsing their numbers.

use bytes::Bytes;
use json::Cursor;
use serde::Deserialize;

/// The vectors of a response have different widths, or not the one that was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the model returned a vector with {found} dimensions instead of {expected}")]
pub struct VectorWidthError {
    /// The requested width, or else that of the first vector.
    pub expected: u64,
    /// The width of the vector that differs.
    pub found: u64,
}

/// The fields of an embeddings request, in any API, that decide the width of its vectors.
#[derive(Deserialize)]
struct Request {
    #[serde(alias = "output_dimension", alias = "outputDimensionality")]
    dimensions: Option<u64>,
    #[serde(default)]
    requests: Vec<Self>,
    encoding_format: Option<String>,
    #[serde(alias = "embed_dtype")]
    output_dtype: Option<String>,
}

/// One vector of a response.
struct Row<'a> {
    text: &'a str,
    index: Option<u64>,
    width: Option<u64>,
}

/// Returns the number of dimensions that an embeddings request asks for. Quantized vectors may pack several dimensions
/// into one number, so their width is unknown.
pub fn requested_width(request: &[u8]) -> Option<u64> {
    let request: Request = serde_json::from_slice(request).ok()?;
    let is_float = matches!(request.encoding_format.as_deref(), None | Some("float" | "base64"))
        && matches!(request.output_dtype.as_deref(), None | Some("float" | "float32"));
    request.dimensions.or_else(|| request.requests.first()?.dimensions).filter(|_| is_float)
}

/// Checks that all vectors of `response` have one width, the `requested` one if that is set, and returns the response
/// with its rows in the order of their index.
///
/// # Errors
/// [`VectorWidthError`] for the first vector of another width.
pub fn check_vectors(response: &Bytes, requested: Option<u64>) -> Result<Bytes, VectorWidthError> {
    let Some(mut rows) = json::utf8(response).and_then(read_rows) else { return Ok(response.clone()) };
    let mut width = requested;
    for found in rows.iter().filter_map(|row| row.width) {
        let expected = *width.get_or_insert(found);
        if found != expected {
            return Err(VectorWidthError { expected, found });
        }
    }
    if rows.is_sorted_by_key(|row| row.index) {
        return Ok(response.clone());
    }
    let places: Vec<_> = rows.iter().map(|row| json::span(response, row.text)).collect();
    rows.sort_by_key(|row| row.index);
    let mut out = Vec::with_capacity(response.len());
    let mut copied = 0;
    for (place, row) in places.into_iter().zip(rows) {
        out.extend_from_slice(response.get(copied..place.start).unwrap_or_default());
        out.extend_from_slice(row.text.as_bytes());
        copied = place.end;
    }
    out.extend_from_slice(response.get(copied..).unwrap_or_default());
    Ok(out.into())
}

/// The rows of a response in OpenAI's or Gemini's API, in one pass. `None` if it has another shape.
fn read_rows(response: &str) -> Option<Vec<Row<'_>>> {
    let mut rows = Vec::new();
    Cursor::new(response.as_bytes()).members(|cursor, key| match response.get(key)? {
        r#""data""# | r#""embeddings""# if rows.is_empty() => {
            cursor.elements(|cursor| read_row(response, cursor).map(|row| rows.push(row)))
        }
        _other => cursor.skip_value().map(drop),
    })?;
    Some(rows)
}

fn read_row<'a>(response: &'a str, cursor: &mut Cursor<'_>) -> Option<Row<'a>> {
    cursor.peek()?;
    let start = cursor.offset();
    let mut index = None;
    let mut width = None;
    cursor.members(|cursor, key| {
        let value = response.get(cursor.skip_value()?)?;
        match response.get(key)? {
            r#""index""# => index = serde_json::from_str(value).ok()?,
            r#""embedding""# | r#""values""# => width = width_of(value),
            _other => {}
        }
        Some(())
    })?;
    Some(Row { text: response.get(start..cursor.offset())?, index, width })
}

/// The width of a flat list of numbers, or of base64 of 32-bit floats.
fn width_of(vector: &str) -> Option<u64> {
    let width = match vector.split_at_checked(1)? {
        ("\"", text) => text.bytes().filter(|byte| !matches!(byte, b'"' | b'=' | b'\\')).count() * 3 / 16,
        ("[", numbers) => match numbers.trim_start().as_bytes() {
            [b']', ..] => 0,
            [b'[' | b'{', ..] => return None,
            numbers => memchr::memchr_iter(b',', numbers).count() + 1,
        },
        _other => return None,
    };
    Some(width as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(response: &'static str, request: &str) -> Result<Bytes, VectorWidthError> {
        check_vectors(&response.into(), requested_width(request.as_bytes()))
    }

    #[test]
    fn a_vector_of_another_width_is_an_error() {
        let wrong = Err(VectorWidthError { expected: 2, found: 3 });
        let numbers = r#"{"data":[{"embedding":[1,2,3]}]}"#;
        let base64 = r#"{"data":[{"embedding":"AACAPwAAAEAAAEBA"}]}"#;
        for response in [numbers, base64, r#"{"embeddings":[{"values":[1, 2, 3]}]}"#] {
            for request in [
                r#"{"dimensions":2}"#,
                r#"{"output_dimension":2}"#,
                r#"{"requests":[{"outputDimensionality":2}]}"#,
            ] {
                assert_eq!(check(response, request), wrong, "{response} {request}");
            }
            assert_eq!(check(response, r#"{"dimensions":3}"#).unwrap(), response);
            assert_eq!(check(response, r#"{"dimensions":24,"output_dtype":"binary"}"#).unwrap(), response);
        }
        assert_eq!(check(r#"{"data":[{"embedding":"AACAPwAAAEA="},{"embedding":[1,2,3]}]}"#, "{}"), wrong);
    }

    #[test]
    fn rows_are_put_in_the_order_of_their_index() {
        let sorted =
            check(r#"{"data":[{"index":1,"embedding":[0.10]}, {"embedding":[2],"index":0}],"x":1.50}"#, "{}");
        assert_eq!(
            sorted.unwrap(),
            r#"{"data":[{"embedding":[2],"index":0}, {"index":1,"embedding":[0.10]}],"x":1.50}"#
        );
    }
}
