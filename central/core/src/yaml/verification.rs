//! Parsing and export of a model's `verify`.

use base::ModelName;
use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, decimal, dollars, flag, text, whole, word};
use wire::catalog::policy::verification::VerificationPolicy;
use wire::verification::CheckKind;

use super::values;

/// The shortest and the longest interval between rechecks, in seconds.
const INTERVALS_S: std::ops::RangeInclusive<u32> = 10..=31_536_000;
/// The sample is stored in the configuration of every node.
const MAX_SAMPLE_BYTES: usize = 64 * 1024;

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    model: Option<&ModelName>,
) -> Option<VerificationPolicy> {
    fields.reject_empty("verify");
    fields.mapping("verify", |fields| policy(fields, model)).map(Option::unwrap_or_default)
}

fn policy(fields: &mut FieldReader<'_, '_>, model: Option<&ModelName>) -> Option<VerificationPolicy> {
    fields.reject_blank(&["required", "max_cost"]);
    let required = fields.or("required", flag, false);
    let every_s = fields.optional("every_s", interval);
    let suspend_after = fields.optional("suspend_after", failures);
    let max_cost = fields.optional("max_cost", dollars);
    let skip = fields.list("skip", check);
    let sample_model: Option<Option<ModelName>> = fields.optional("sample_model", word);
    let sample_request = fields.optional("sample_request", sample_request);
    let (required, every_s, suspend_after, sample_model) =
        (required?, every_s?, suspend_after?, sample_model?);
    if suspend_after.is_some() && !required {
        fields.invalid("suspend_after", "needs `required: true`");
    }
    match (model?.is_pattern(), &sample_model) {
        (false, Some(_)) => fields.invalid("sample_model", "applies only to a wildcard model; leave it out"),
        (true, Some(sample)) if sample.is_pattern() || !model?.covers(sample.as_str()) => {
            fields.invalid("sample_model", format!("must be one name that {} matches", model?));
        }
        (true, None) if required || every_s.is_some() => {
            fields.missing(
                "sample_model",
                "is required to verify a wildcard model; give one name that it matches",
            );
        }
        _valid => {}
    }
    let mut skip = skip?.unwrap_or_default();
    skip.sort_unstable();
    skip.dedup();
    Some(VerificationPolicy {
        required,
        every_s,
        suspend_after,
        max_cost: max_cost?,
        skip,
        sample_model: sample_model.map(|name| name.to_string()),
        sample_request: sample_request?,
        is_verified: false,
    })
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

fn check(value: &SettingValue) -> Result<CheckKind, String> {
    let given = text(value)?;
    CheckKind::ALL.into_iter().find(|check| check.as_str() == given).ok_or_else(|| {
        format!(
            "{given:?} is not a check; expected one of {}",
            CheckKind::ALL.map(CheckKind::as_str).join(", ")
        )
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

pub(super) fn to_json(policy: &VerificationPolicy) -> Value {
    if *policy == VerificationPolicy::default() {
        return Value::Null;
    }
    json!({
        "required": policy.required.then_some(true),
        "every_s": policy.every_s,
        "suspend_after": policy.suspend_after,
        "max_cost": policy.max_cost.map(decimal::text),
        "skip": (!policy.skip.is_empty()).then_some(&policy.skip),
        "sample_model": policy.sample_model,
        "sample_request": policy.sample_request.as_deref().map(values::template_json),
    })
}
