//! Finds selected fields in an indexed request, and describes a body that is invalid.

use std::borrow::Cow;
use std::collections::BTreeMap;

use json::IndexedJson;
use json::index::Value;
use json::shape::{self, ShapeCheck};
use json::tree::{self, Json, Object};
use serde::de::IgnoredAny;

use super::BadRequestError;
use crate::canon::ConversionError;

/// The members that hold tool arguments and schemas in the request APIs. Readers copy them or convert them whole.
const COPIED_MEMBERS: [&str; 5] = ["args", "input", "input_schema", "parameters", "parametersJsonSchema"];

/// The values of the requested fields, in request order. `None` means absent; null is a value.
pub(crate) type ScannedFields<'a, const N: usize> = [Option<Value<'a>>; N];

/// Reads a request body's top-level `names`.
///
/// # Errors
/// [`BadRequestError`] if the body is not one JSON object, nests too deeply, or repeats one of the fields.
pub(crate) fn object<'a, const N: usize>(
    json: &'a IndexedJson,
    names: &'static [&'static str; N],
) -> Result<ScannedFields<'a, N>, BadRequestError> {
    object_and(json, names, &[]).map(|(fields, [])| fields)
}

/// Parses a request body. It rejects what [`object`] rejects, but scans only a body that needs an error message.
pub(crate) fn parse_body<'a>(
    body: &'a [u8],
    names: &'static [&'static str; 1],
) -> Result<Json<'a>, ConversionError> {
    let scan = || check_object(body, names);
    // The parser limits the depth itself, but not the size.
    if body.len() > shape::ALWAYS_SMALL_BYTES && shape::check(body, ShapeCheck::Size).is_err() {
        scan()?;
    }
    let parsed = json::utf8(body).and_then(|text| tree::parse_members(text, &COPIED_MEMBERS));
    let Some((members, has_unique_names)) = parsed else {
        scan()?;
        return Err(not_json(body));
    };
    let mut found = members.0.iter().filter_map(|(key, _value)| find_name(names, &[], key));
    if !matches!((found.next(), found.next()), (None | Some((_, true)), None)) {
        scan()?;
    }
    Ok(if has_unique_names { Object(members.0) } else { members.merge_repeated() }.into())
}

/// Rejects what [`object`] rejects, in a body that has no index.
pub(crate) fn check_object(body: &[u8], names: &'static [&'static str; 1]) -> Result<(), ConversionError> {
    let json = IndexedJson::from(body.to_vec());
    object(&json, names)
        .map(|_fields| ())
        .map_err(|bad| ConversionError::new(bad.param.unwrap_or_default(), bad.message))
}

/// The error for a body that a reader refused, with the reason that `serde_json` gives.
pub(crate) fn not_json(body: &[u8]) -> ConversionError {
    let why = serde_json::from_slice::<serde_json::Value>(body).err().map(|error| format!(": {error}"));
    ConversionError::new("", format!("the body is not valid JSON{}", why.unwrap_or_default()))
}

/// Like [`object`], but also reads the `more` names in the same pass.
pub(crate) fn object_and<'a, const N: usize, const M: usize>(
    json: &'a IndexedJson,
    names: &'static [&'static str; N],
    more: &'static [&'static str; M],
) -> Result<(ScannedFields<'a, N>, ScannedFields<'a, M>), BadRequestError> {
    let is_readable = |root: &Value<'_>| {
        root.is_object() && !root.has_invalid_key() && json.check_shape(ShapeCheck::Size).is_ok()
    };
    let root =
        json.root().filter(is_readable).ok_or_else(|| BadRequestError::body(describe_fault(json.body())))?;
    fields(root, names, more)
}

/// The reason why a body is not one JSON object within the limits.
#[cold]
fn describe_fault(body: &[u8]) -> String {
    match (str::from_utf8(body), shape::check(body, ShapeCheck::Size)) {
        (Err(error), _) => {
            format!("the body is not UTF-8 (byte {}); send JSON as UTF-8", error.valid_up_to())
        }
        (_, Err(excess)) => ConversionError::from(excess).to_string(),
        (Ok(text), _) if text.trim_start().starts_with('{') => {
            format!("the body is not valid JSON: {}", syntax_error(text))
        }
        _other => "the body must be one JSON object, such as {\"model\": …}".to_owned(),
    }
}

/// The reason that `serde_json` gives for refusing an object, with its position.
pub(super) fn syntax_error(object: &str) -> String {
    let parsed = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(object);
    parsed.err().map(|error| error.to_string()).unwrap_or_default()
}

/// Reads two lists of names from an object. A field that is repeated, or in another letter case, is an error.
pub(crate) fn fields<'a, const N: usize, const M: usize>(
    object: Value<'a>,
    names: &'static [&'static str; N],
    more: &'static [&'static str; M],
) -> Result<(ScannedFields<'a, N>, ScannedFields<'a, M>), BadRequestError> {
    let mut found = ([None; N], [None; M]);
    let mut repeated = None;
    for (key, value) in object.members() {
        let Some((index, is_exact)) = find_name(names, more, &key) else { continue };
        let slot = found.0.iter_mut().chain(&mut found.1).nth(index);
        if !is_exact || slot.is_some_and(|slot| slot.replace(value).is_some()) {
            repeated = names.iter().chain(more).nth(index).copied();
        }
    }
    let Some(name) = repeated else { return Ok(found) };
    Err(BadRequestError::field(
        name,
        "is given more than once, or in a different letter case; send it once".to_owned(),
    ))
}

/// The members with exactly these names, unless they are null. `None` if `object` is of another type, repeats one of them,
/// or has a key that is not Unicode. It is inlined so that the names are compared as constants.
#[inline(always)]
pub(crate) fn unique_fields<'a, const N: usize>(
    object: Value<'a>,
    names: [&str; N],
) -> Option<ScannedFields<'a, N>> {
    let mut found = [None; N];
    for (key, value) in object.pairs() {
        let key = key.string()?;
        if let Some(slot) = names.iter().position(|name| *name == key).and_then(|at| found.get_mut(at))
            && slot.replace(value).is_some()
        {
            return None;
        }
    }
    object.is_object().then(|| found.map(non_null))
}

/// The text of a field that may be absent; `None` if it is of another type.
pub(crate) fn optional_string(field: Option<Value<'_>>) -> Option<Option<Cow<'_, str>>> {
    field.map_or(Some(None), |value| value.string().map(Some))
}

/// The value, unless it is absent or null.
pub(crate) fn non_null(value: Option<Value<'_>>) -> Option<Value<'_>> {
    value.filter(|value| !value.is_null())
}

/// The index of a decoded key in two lists of names, and whether the match is exact: servers written in Go ignore case and
/// accept two non-ASCII letters for `s` and `k`.
fn find_name(names: &[&str], more: &[&str], key: &str) -> Option<(usize, bool)> {
    let folded = (!key.is_ascii()).then(|| key.replace('\u{17f}', "s").replace('\u{212a}', "k"));
    let mut all = names.iter().chain(more).enumerate();
    let wanted = folded.as_deref().unwrap_or(key);
    all.find(|(_at, name)| name.eq_ignore_ascii_case(wanted)).map(|(at, name)| (at, *name == key))
}
