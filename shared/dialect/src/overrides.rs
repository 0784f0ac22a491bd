//! Renames, removes and sets top-level fields of a body as an upstream requires. Fields keep their order, and values
//! pass byte for byte.

use bytes::Bytes;
use json::{Cursor, IndexedJson, RawObject};
use memchr::memmem;
use wire::catalog::RequestOverrides;

const CAP_FIELDS: [&str; 2] = ["max_completion_tokens", "max_tokens"];

/// The fields that hold a conversation's history, in any API.
const HISTORY_FIELDS: [&str; 3] = ["messages", "input", "contents"];

/// A shorter body costs less to copy than to split.
const MIN_SPLIT_BYTES: usize = 64 * 1024;

/// Applies `overrides` to `body`. A body that is not an object is returned unchanged.
pub fn apply_overrides(body: &Bytes, overrides: &RequestOverrides) -> Bytes {
    if !overrides.changes_body() {
        body.clone()
    } else {
        rebuild(body, overrides).unwrap_or_else(|| body.clone())
    }
}

/// The history of a body that is already indexed, as a slice of its buffer.
pub fn indexed_history(json: &IndexedJson) -> Option<Bytes> {
    if json.index_bytes() == 0 {
        return None;
    }
    let history = HISTORY_FIELDS.into_iter().find_map(|name| json.get(name))?;
    Some(json.body().slice(history.span()))
}

/// As [`apply_overrides`] for a large body in `parts`, without copying its history. Returns the bytes before the
/// history, the history, and the bytes after it; `None` unless it lies within one part and stays as it is.
/// The history is not read either if it is the memory of `indexed`, which is from [`indexed_history`].
pub fn apply_overrides_around_history(
    parts: &[Bytes],
    indexed: Option<&Bytes>,
    overrides: &RequestOverrides,
) -> Option<[Bytes; 3]> {
    let largest = parts.iter().enumerate().max_by_key(|(_index, part)| part.len());
    let (index, part) = largest.filter(|(_index, part)| part.len() >= MIN_SPLIT_BYTES)?;
    let is_replaced =
        |name: &str| overrides.set.contains_key(name) || overrides.rename.values().any(|new| new == name);
    HISTORY_FIELDS.into_iter().filter(|name| !is_replaced(name)).find_map(|name| {
        let key = format!("\"{name}\":");
        let rest = part.get(memmem::find(part, key.as_bytes())? + key.len()..)?.trim_ascii_start();
        let len = match indexed.filter(|indexed| std::ptr::eq(indexed.as_ptr(), rest.as_ptr())) {
            Some(indexed) => indexed.len(),
            None => Cursor::new(rest).skip_value()?.end,
        };
        let (history, after) = rest.split_at_checked(len)?;
        // The other fields are edited around an empty list, whose place also proves that the key was at the top level.
        let mut others: Vec<u8> = parts.get(..index)?.concat();
        others.extend_from_slice(part.get(..part.len() - rest.len())?);
        let place = others.len();
        others.extend_from_slice(b"[]");
        others.extend_from_slice(after);
        parts.iter().skip(index + 1).for_each(|later| others.extend_from_slice(later));
        empty_list_at(&others, name).filter(|found| *found == place)?;
        let edited = rebuild(&others, overrides)?;
        let place = empty_list_at(&edited, name)?;
        Some([edited.slice(..place), part.slice_ref(history), edited.slice(place + 2..)])
    })
}

/// The offset of a top-level field's value, if that is `[]`.
fn empty_list_at(body: &[u8], name: &str) -> Option<usize> {
    let value = RawObject::parse(body)?.get(name).filter(|value| *value == b"[]")?;
    value.as_ptr().addr().checked_sub(body.as_ptr().addr())
}

fn rebuild(body: &[u8], overrides: &RequestOverrides) -> Option<Bytes> {
    let mut members = RawObject::parse(body)?;
    members.rename(overrides.rename.iter().map(|(old, new)| (old.as_str(), new.as_str())));
    overrides.remove.iter().for_each(|name| members.remove(name));
    for (name, value) in &overrides.set {
        members.set_borrowed(name, json::whole_value(value.as_bytes())?);
    }
    // Done last so that nothing overwrites it. If a call has both caps, the hold covers either.
    if let Some(field) = &overrides.cap_field {
        let given = CAP_FIELDS.into_iter().find(|name| members.get(name).is_some());
        CAP_FIELDS.into_iter().filter(|name| Some(*name) != given).for_each(|name| members.remove(name));
        members.rename(given.map(|given| (given, field.as_str())));
    }
    Some(members.write())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_history_is_not_copied_and_the_bytes_are_the_same() {
        let overrides = RequestOverrides {
            cap_field: Some("most".into()),
            set: [("contents".into(), "[]".into())].into(),
            ..RequestOverrides::default()
        };
        for (members, is_split) in [
            (r#""messages": [{"input":LONG}] , "n":1"#, true),
            (r#""a":{"messages":[]},"input":LONG"#, true),
            (r#""a":{"messages":[LONG]},"messages":[]"#, false),
            (r#""messages":[LONG],"messages":[]"#, false),
            (r#""contents":[LONG]"#, false),
        ] {
            let middle = Bytes::from(members.replace("LONG", &json::quoted(&"x".repeat(MIN_SPLIT_BYTES))));
            let parts = [Bytes::from(r#"{"model":"m","#), middle, Bytes::from(r#","max_tokens":1}"#)];
            let split = apply_overrides_around_history(&parts, None, &overrides);
            assert_eq!(split.is_some(), is_split, "{members}");
            if let Some(split) = split {
                assert!(
                    apply_overrides(&Bytes::from(parts.concat()), &overrides) == split.concat(),
                    "{members}"
                );
                assert!(parts[1].as_ptr_range().contains(&split[1].as_ptr()), "{members}");
            }
        }
    }

    #[test]
    fn an_indexed_history_gives_the_same_result_as_a_scan() {
        let overrides = RequestOverrides { cap_field: Some("most".into()), ..RequestOverrides::default() };
        for (members, is_split) in [
            (r#""messages": [LONG] "#, true),
            (r#""messages":[1],"input":LONG"#, true),
            (r#""a":{"messages":[1]},"messages":[LONG]"#, false),
            (r#""messages":[LONG],"messages":[1]"#, false),
        ] {
            let long = members.replace("LONG", &json::quoted(&"x".repeat(MIN_SPLIT_BYTES)));
            let body = IndexedJson::from(format!(r#"{{{long},"max_tokens":1}}"#));
            assert!(indexed_history(&body).is_none() && body.root().is_some());
            let history = indexed_history(&body).unwrap();
            let mut start = body.into_body();
            let whole = [start.clone()];
            let split = apply_overrides_around_history(&whole, Some(&history), &overrides);
            assert_eq!(split.is_some(), is_split, "{members}");
            assert!(split == apply_overrides_around_history(&whole, None, &overrides), "{members}");

            let end = start.split_off(MIN_SPLIT_BYTES);
            let edited = [start, Bytes::from("y"), end];
            let split = apply_overrides_around_history(&edited, Some(&history), &overrides);
            assert!(split == apply_overrides_around_history(&edited, None, &overrides), "{members}");
        }
    }

    #[test]
    fn a_caller_cannot_lift_a_cap_by_the_name_that_the_upstream_has_for_it() {
        let overrides = RequestOverrides {
            cap_field: Some("most".into()),
            rename: [("w".into(), "x".into())].into(),
            remove: ["model".into()].into(),
            set: [("version".into(), "[1]".into())].into(),
            ..RequestOverrides::default()
        };
        for caps in [r#""max_tokens":5,"max_completion_tokens":null"#, r#""max_completion_tokens":5"#] {
            let body = format!(r#"{{"model":"m",{caps},"m\u006fst":999,"w":{{"b": 1.50}}}}"#).into();
            assert_eq!(apply_overrides(&body, &overrides), r#"{"most":5,"x":{"b": 1.50},"version":[1]}"#);
        }
    }

    #[test]
    fn fields_keep_their_order() {
        let overrides = RequestOverrides {
            rename: [("z".into(), "y".into()), ("y".into(), "z".into())].into(),
            set: [("m".into(), "0".into())].into(),
            ..RequestOverrides::default()
        };
        let body = r#"{"z":1,"m":2,"y":3,"a":4}"#.into();
        assert_eq!(apply_overrides(&body, &overrides), r#"{"y":1,"m":0,"z":3,"a":4}"#);
    }
}
