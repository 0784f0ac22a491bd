//! Entity tags of objects, and the header `If-Match` (RFC 9110, section 13.1.1).

use data_encoding::HEXLOWER;
use http::HeaderMap;
use http::header::IF_MATCH;
use ring::digest;
use serde_json::Value;

/// The entity tag of an exported object. It depends on the content alone, so every node computes the same.
pub(super) fn etag(object: &Value) -> String {
    let digest = digest::digest(&digest::SHA256, object.to_string().as_bytes());
    format!("\"{}\"", HEXLOWER.encode(digest.as_ref().get(..16).unwrap_or_default()))
}

/// Whether `If-Match` is absent or names the object's version. A weak or malformed tag names none.
pub(super) fn is_met(headers: &HeaderMap, object: &Value) -> bool {
    if !headers.contains_key(IF_MATCH) {
        return true;
    }
    let current = etag(object);
    let lists = headers.get_all(IF_MATCH).iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim).any(|tag| tag == "*" || tag == current)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_current_strong_tag_or_a_star_matches() {
        let object = json!({"name": "acme", "weight": 1});
        let tag = etag(&object);
        let older = etag(&json!({"name": "acme", "weight": 2}));
        let meets =
            |value: &str| is_met(&HeaderMap::from_iter([(IF_MATCH, value.parse().unwrap())]), &object);
        assert!(is_met(&HeaderMap::new(), &object));
        assert!(meets(&tag) && meets("*") && meets(&format!("{older}, {tag}")));
        assert!(!meets(&older) && !meets("") && !meets(&format!("W/{tag}")) && !meets(tag.trim_matches('"')));
    }
}
