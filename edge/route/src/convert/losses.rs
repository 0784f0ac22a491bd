//! Formats the fields that a call lost in conversion, for its record and for a response header.
//!
//! Field names come from the client, so their length is bounded here. Field values are never reported.

use dialect::canon::LossReport;
use http::HeaderValue;

const MAX_HEADER_BYTES: usize = 1_024;

/// Maximum characters for one field's name and what happened to it.
const MAX_ENTRY_CHARS: usize = 120;

/// One entry per loss, plus a count of those that are not listed.
pub fn describe(losses: &LossReport) -> Vec<String> {
    let one = |loss: &dialect::canon::FieldLoss| loss.to_string().chars().take(MAX_ENTRY_CHARS).collect();
    let more = (losses.unlisted() > 0).then(|| more(losses.unlisted()));
    losses.listed().iter().map(one).chain(more).collect()
}

/// The header value; `None` if nothing was lost. Characters that a header or a list cannot hold are replaced.
pub fn header(losses: &LossReport) -> Option<HeaderValue> {
    let entries: Vec<String> =
        describe(losses).iter().map(|entry| entry.chars().map(sanitize).collect()).collect();
    let mut value = String::new();
    for (at, one) in entries.iter().enumerate() {
        let left = more(entries.len() - at);
        if value.len() + one.len() + left.len() + 4 > MAX_HEADER_BYTES {
            value.push_str("; ");
            value.push_str(&left);
            break;
        }
        if at > 0 {
            value.push_str("; ");
        }
        value.push_str(one);
    }
    (!value.is_empty()).then(|| HeaderValue::try_from(value.into_bytes()).ok()).flatten()
}

fn more(count: usize) -> String {
    format!("and {count} more")
}

fn sanitize(character: char) -> char {
    match character {
        ';' => ',',
        ' '..='~' => character,
        _other => '?',
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_bounded_and_plain_whatever_fields_are_called() {
        let mut losses = LossReport::new(|_facet| "");
        assert_eq!(header(&losses), None);
        losses.drop("a\r\nset-cookie: x; é", "");
        losses.drop("top_k", "this API has no such parameter");
        let entries = header(&losses).unwrap();
        assert_eq!(entries, "a??set-cookie: x, ?; top_k (this API has no such parameter)");
        for field in 0..40 {
            losses.drop(format!("{field}{}", "é".repeat(500)), "");
        }
        let entries = header(&losses).unwrap();
        assert!(
            entries.len() <= MAX_HEADER_BYTES && entries.to_str().unwrap().ends_with(" more"),
            "{entries:?}"
        );
        assert!(describe(&losses).iter().all(|words| words.chars().count() <= MAX_ENTRY_CHARS));
        assert_eq!(describe(&losses).last().unwrap(), "and 26 more");
    }
}
