//! Parsing and export of `response`.

use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, text};
use wire::catalog::response::{MAX_HEADERS, ResponseRules, is_reserved_header};

use super::values::token;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ResponseRules> {
    fields.mapping("response", rules).map(Option::unwrap_or_default)
}

fn rules(fields: &mut FieldReader<'_, '_>) -> Option<ResponseRules> {
    let (headers, embedding_space) =
        (fields.list("headers", header), fields.optional("embedding_space", token));
    let headers = headers?.unwrap_or_default();
    if headers.len() > MAX_HEADERS {
        fields.invalid(
            "headers",
            format!("has more than {MAX_HEADERS} entries; use a prefix such as `x-acme-*`"),
        );
        return None;
    }
    Some(ResponseRules { headers, embedding_space: embedding_space? })
}

/// Parses a header name, or a prefix that ends with `*`.
fn header(value: &SettingValue) -> Result<String, String> {
    let entry = text(value)?.to_ascii_lowercase();
    let name = entry.strip_suffix('*').unwrap_or(&entry);
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_name || !(1..=128).contains(&entry.len()) {
        Err("must be a header name, or the start of one followed by `*`".to_owned())
    } else if is_reserved_header(&entry) {
        Err("is a header that never reaches clients from an upstream; leave it out".to_owned())
    } else {
        Ok(entry)
    }
}

pub(super) fn to_json(response: &ResponseRules) -> Value {
    if *response == ResponseRules::default() {
        return Value::Null;
    }
    json!({
        "headers": (!response.headers.is_empty()).then_some(&response.headers),
        "embedding_space": response.embedding_space,
    })
}
