//! Renames, removes and sets top-level fields of a body as an upstream requires. Values pass byte for byte.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::value::RawValue;
use wire::catalog::RequestOverrides;

/// Applies `overrides` to `body`. A body that is not an object is returned unchanged.
#[must_use]
pub fn apply_overrides(body: &Bytes, overrides: &RequestOverrides) -> Bytes {
    if !overrides.changes_body() {
        body.clone()
    } else {
        rebuild(body, overrides).map_or_else(|_no_object| body.clone(), Bytes::from)
    }
}

fn rebuild(body: &[u8], overrides: &RequestOverrides) -> serde_json::Result<Vec<u8>> {
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_slice(body)?;
    let renamed: Vec<_> =
        overrides.rename.iter().filter_map(|(old, new)| Some((new, members.remove(old)?))).collect();
    members.extend(renamed.into_iter().map(|(name, value)| (name.clone(), value)));
    members.retain(|name, _value| !overrides.remove.contains(name));
    for (name, value) in &overrides.set {
        members.insert(name.clone(), serde_json::from_str(value)?);
    }
    // Done last so that nothing overwrites it. If a call has both caps, the hold covers either.
    if let Some(field) = &overrides.cap_field {
        let caps = ["max_completion_tokens", "max_tokens"].map(|name| members.remove(name));
        let cap = caps.into_iter().flatten().find(|cap| cap.get() != "null");
        members.extend(cap.map(|cap| (field.clone(), cap)));
    }
    serde_json::to_vec(&members)
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(apply_overrides(&body, &overrides), r#"{"most":5,"version":[1],"x":{"b": 1.50}}"#);
        }
    }
}
