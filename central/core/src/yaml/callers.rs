//! Parsing and export of the routing settings of tenants, apps and keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Since;
use serde_json::{Value as Json, json};
use settings::{FieldReader, SettingValue, ValueKind, text, word};
use wire::catalog::policy::CallerPolicy;
use wire::catalog::policy::overrides::Override;

use super::values::token;

const MAX_LABELS: usize = 32;
const MAX_LABEL_BYTES: usize = 128;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<CallerPolicy> {
    let (labels, environment) = (labels(fields, "labels"), fields.optional("environment", word));
    let allowed_ips = super::access::allowed_ips(fields);
    let (guardrails, mcp) = (super::guardrails::names(fields, "guardrails"), super::mcp::access(fields));
    let overrides = fields.list("overrides", request_override)?.map(|list| list.into_iter().collect());
    Some(CallerPolicy {
        labels: labels?,
        environment: environment?,
        overrides,
        allowed_ips: allowed_ips?,
        guardrails: guardrails?,
        mcp: mcp?,
    })
}

fn request_override(value: &SettingValue) -> Result<Override, String> {
    let name = text(value)?;
    let known = Override::ALL.into_iter().find(|known| known.as_str() == name);
    known.ok_or_else(|| format!("must be one of {}", Override::ALL.map(Override::as_str).join(", ")))
}

/// The policy of an app or key, which stores none if it has no setting.
pub(super) fn read_optional(fields: &mut FieldReader<'_, '_>) -> Option<Since<2, Option<Arc<CallerPolicy>>>> {
    let policy = read(fields)?;
    Some(Since((policy != CallerPolicy::default()).then(|| Arc::new(policy))))
}

/// Reads a mapping from names to short strings.
pub(super) fn labels(
    fields: &mut FieldReader<'_, '_>,
    name: &'static str,
) -> Option<BTreeMap<String, String>> {
    let labels = fields.entries(name, token, label_value)?;
    if labels.len() > MAX_LABELS {
        fields.invalid(name, format!("has {} entries; the limit is {MAX_LABELS}", labels.len()));
        return None;
    }
    Some(labels)
}

fn label_value(value: &SettingValue) -> Result<String, String> {
    let text = if let ValueKind::Bool(flag) = value.kind { flag.to_string() } else { text(value)? };
    if text.len() > MAX_LABEL_BYTES || text.chars().any(char::is_control) {
        return Err(format!("must be one line of at most {MAX_LABEL_BYTES} bytes"));
    }
    Ok(text)
}

/// Adds the fields of `policy` to the exported `object`.
pub(super) fn extended(mut object: Json, policy: Option<&CallerPolicy>) -> Json {
    if let Some((fields, policy)) = object.as_object_mut().zip(policy) {
        fields.insert("overrides".to_owned(), json!(policy.overrides));
        fields.insert("allowed_ips".to_owned(), super::access::list_json(&policy.allowed_ips));
        fields.insert("guardrails".to_owned(), super::access::list_json(&policy.guardrails));
        fields.insert("mcp".to_owned(), json!(policy.mcp.as_deref().map(super::mcp::access_json)));
        fields.insert("environment".to_owned(), json!(policy.environment));
        fields.insert("labels".to_owned(), json!(Some(&policy.labels).filter(|labels| !labels.is_empty())));
    }
    object
}
