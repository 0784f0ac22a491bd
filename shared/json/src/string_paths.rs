//! Visits the strings of a text with the keys that lead to them. The text need not be valid JSON.

use std::borrow::Cow;

use crate::string::{skip_string, unquoted};

/// Deeper values are not visited. No API has an id there.
pub(crate) const MAX_DEPTH: usize = 64;

/// Calls `visit` with the keys that lead to each string value, and with the quoted string. Arrays add no key. Takes one
/// pass, and visits every member of an object whose keys repeat, whichever of them an upstream would use.
pub fn for_each_string<'a>(json: &'a [u8], mut visit: impl FnMut(&[Cow<'a, [u8]>], &'a [u8])) {
    let mut keys = Vec::with_capacity(8);
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(offset) = json.get(at..).and_then(|rest| memchr::memchr3(b'"', b'{', b'}', rest)) {
        let start = at + offset;
        at = start + 1;
        match json.get(start) {
            Some(b'{') => depth += 1,
            Some(b'}') => depth = depth.saturating_sub(1),
            _quote => {
                let Some(rest) = json.get(at..).and_then(skip_string) else { return };
                at = json.len() - rest.len();
                let string = json.get(start..at).unwrap_or_default();
                if depth > MAX_DEPTH {
                    continue;
                }
                if rest.trim_ascii_start().starts_with(b":") {
                    keys.truncate(depth.saturating_sub(1));
                    keys.push(unquoted(string));
                } else {
                    keys.truncate(depth);
                    visit(&keys, string);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RawObject;

    #[test]
    fn every_string_is_visited_with_its_decoded_keys() {
        let json = br#"{"a":[{"b":"x\\"},"{y\":}"],"\u0061" : {"c":1,"d":{}, "e":"z"},"f":"w"}"#;
        let mut seen = Vec::new();
        for_each_string(json, |keys, string| {
            let line = [keys.join(&b'.'), unquoted(string).into_owned()].join(&b'=');
            seen.push(String::from_utf8(line).unwrap());
        });
        assert_eq!(seen, [r"a.b=x\", r#"a={y":}"#, "a.e=z", "f=w"]);
    }

    /// The keys that lead to a string, and its text.
    type Found = (Vec<Vec<u8>>, Vec<u8>);

    fn strings_of(value: &serde_json::Value, keys: &[Vec<u8>]) -> Vec<Found> {
        match value {
            serde_json::Value::String(text) => vec![(keys.to_vec(), text.as_bytes().to_vec())],
            serde_json::Value::Array(items) => items.iter().flat_map(|item| strings_of(item, keys)).collect(),
            serde_json::Value::Object(members) => members
                .iter()
                .flat_map(|(name, value)| {
                    strings_of(value, &[keys.to_vec(), vec![name.as_bytes().to_vec()]].concat())
                })
                .collect(),
            _scalar => Vec::new(),
        }
    }

    #[test]
    fn in_mutated_json_no_string_that_a_parser_finds_is_missed() {
        let sample = r#"{"a":[{"file_id":"x\\"},"{y\":}"],"\u0062" : {"c":1,"d":{}, "e":["z"]},"f":"w"}"#;
        fuzzing::check(&[sample], |json| {
            let mut seen: Vec<Found> = Vec::new();
            for_each_string(json, |keys, string| {
                seen.push((keys.iter().map(|key| key.to_vec()).collect(), unquoted(string).into_owned()));
            });
            let written = RawObject::parse_unique(json).map(|members| members.write());
            let Ok(parsed) = serde_json::from_slice::<serde_json::Value>(json) else { return };
            assert!(strings_of(&parsed, &[]).iter().all(|string| seen.contains(string)));
            assert!(
                written
                    .is_none_or(|text| serde_json::from_slice::<serde_json::Value>(&text).unwrap() == parsed)
            );
        });
    }
}
