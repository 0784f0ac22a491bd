//! Parsing and export of `response`.

use settings::shape::TEXT;
use settings::{SettingValue, text};
use wire::catalog::response::{MAX_HEADERS, ResponseRules, is_reserved_header};

use super::values::TOKEN;

section! {
    pub(super) fn read(fields) -> ResponseRules as "response";
    /// Up to 64 further response headers that reach clients: names, or prefixes such as `x-acme-*`.
    headers: list(TEXT.parsed_by(header));
    /// Models with the same value produce comparable vectors, so a route may use one in place of another. Default:
    /// `upstream_model`.
    embedding_space: optional(TOKEN);
    {
        if headers.as_ref()?.len() > MAX_HEADERS {
            fields.invalid("headers", format!("has more than {MAX_HEADERS} entries; use a prefix such as `x-acme-*`"));
        }
    }
}

/// Parses a header name, or a prefix that ends with `*`.
fn header(value: &SettingValue) -> Result<String, String> {
    let entry = text(value)?.to_ascii_lowercase();
    let name = entry.trim_suffix('*');
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_name || !(1..=128).contains(&entry.len()) {
        Err("must be a header name, or the start of one followed by `*`".to_owned())
    } else if is_reserved_header(&entry) {
        Err("is a header that never reaches clients from an upstream; leave it out".to_owned())
    } else {
        Ok(entry)
    }
}
