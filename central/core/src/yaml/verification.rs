//! Parsing and export of a model's `verify`.

use base::ModelName;
use serde_json::Value;
use settings::scalar::{DOLLARS, FLAG, MODEL_NAME, Scalar, one_of};
use settings::shape::Shape::Raw;
use settings::shape::{ANY_MAP, TEXT};
use settings::{FieldReader, SettingValue, whole};
use wire::catalog::policy::VerificationPolicy;
use wire::verification::CheckKind;

use super::values;

/// The shortest and the longest interval between rechecks, in seconds.
const INTERVALS_S: std::ops::RangeInclusive<u32> = 10..=31_536_000;
/// The sample is stored in the configuration of every node.
const MAX_SAMPLE_BYTES: usize = 64 * 1024;

const SAMPLE_REQUEST: Scalar<String> =
    Scalar { shape: ANY_MAP, parse: sample_request, export: |text| values::template_json(text) };

section! {
    pub(super) fn read(fields, model: Option<&ModelName>) -> VerificationPolicy;
    { fields.reject_blank(&["required", "max_cost"]); }
    /// Whether the model takes no traffic until it has passed. Routes use their other models meanwhile.
    required: or(FLAG, false);
    /// Seconds between rechecks. Range: 10 to 31536000. Default: never.
    every_s: optional(Raw(r#"{"type": "integer", "minimum": 10, "maximum": 31536000}"#).parsed_by(interval));
    /// Failed rechecks since the last pass after which a required model takes no traffic. Range: from 2. Default:
    /// never.
    suspend_after: optional(Raw(r#"{"type": "integer", "minimum": 2}"#).parsed_by(failures));
    /// The spending cap of one verification, in dollars. Default: `0.05`.
    max_cost: optional(DOLLARS);
    /// Checks to waive.
    skip: list(choice!(CheckKind, "a check", one_of));
    /// Of a wildcard model: the name to request. Its result counts for the whole pattern.
    sample_model: custom(TEXT, fields.optional("sample_model", MODEL_NAME.parse), |name| name);
    /// Fields to set in each generated request, such as `{voice: nova}`; at most 64 KiB. For a tensor model: `inputs`,
    /// or its parameters and `data` in Base64.
    sample_request: optional(SAMPLE_REQUEST);
    is_verified: computed(Some(false));
    {
        let is_required = required?;
        let is_periodic = every_s?.is_some();
        let sample = sample_model?;
        if suspend_after?.is_some() && !is_required {
            fields.invalid("suspend_after", "needs `required: true`");
        }
        check_sample(fields, model?, sample.as_ref(), is_required || is_periodic);
        let sample_model = Some(sample.map(|name| name.to_string()));
        let skip = skip.map(sorted);
    }
}

fn check_sample(
    fields: &mut FieldReader<'_, '_>,
    model: &ModelName,
    sample: Option<&ModelName>,
    is_automatic: bool,
) {
    match (model.is_pattern(), sample) {
        (false, Some(_)) => fields.invalid("sample_model", "applies only to a wildcard model; leave it out"),
        (true, Some(sample)) if sample.is_pattern() || !model.covers(sample.as_str()) => {
            fields.invalid("sample_model", format!("must be one name that {model} matches"));
        }
        (true, None) if is_automatic => {
            fields.missing(
                "sample_model",
                "is required to verify a wildcard model; give one name that it matches",
            );
        }
        _valid => {}
    }
}

fn sorted(mut checks: Vec<CheckKind>) -> Vec<CheckKind> {
    checks.sort_unstable();
    checks.dedup();
    checks
}

fn interval(value: &SettingValue) -> Result<u32, String> {
    let seconds = whole(value).ok().filter(|seconds| INTERVALS_S.contains(seconds));
    seconds
        .ok_or_else(|| format!("must be whole seconds from {} to {}", INTERVALS_S.start(), INTERVALS_S.end()))
}

fn failures(value: &SettingValue) -> Result<u32, String> {
    let count = whole(value).ok().filter(|count| *count >= 2);
    count.ok_or_else(|| {
        "must be a whole number of at least 2, so that one bad response suspends no model".to_owned()
    })
}

fn sample_request(value: &SettingValue) -> Result<String, String> {
    let Value::Object(fields) = values::json(value)? else {
        return Err("must be a mapping of request fields, such as {voice: nova}".to_owned());
    };
    if let Some(field) = ["model", "stream"].into_iter().find(|field| fields.contains_key(*field)) {
        return Err(format!("may not set `{field}`, which verification sets itself"));
    }
    if fields.values().any(has_null) {
        return Err("contains a null, which is never sent; leave it out".to_owned());
    }
    let sample = Value::Object(fields).to_string();
    if sample.len() > MAX_SAMPLE_BYTES {
        return Err(format!("may have at most {MAX_SAMPLE_BYTES} bytes as JSON"));
    }
    Ok(sample)
}

fn has_null(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_null),
        Value::Object(fields) => fields.values().any(has_null),
        plain => plain.is_null(),
    }
}
