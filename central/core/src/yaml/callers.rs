//! Parsing and export of the routing settings of tenants, apps and keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use settings::scalar::NAME;
use settings::shape::Shape::{Defined, List, MapOf, Raw};
use settings::shape::{Shape, TEXT};
use settings::{FieldReader, SettingValue, ValueKind, text};
use wire::catalog::policy::mcp::McpAccess;
use wire::catalog::policy::{CallerPolicy, Override};

use super::values::token;
use super::{access, guardrails, mcp};
use crate::collect::CollectOrdered as _;

const MAX_LABELS: usize = 32;
const MAX_DISPLAY_NAME_CHARS: usize = 128;
const MAX_LABEL_BYTES: usize = 128;

pub(super) const LABELS: Shape =
    Defined("labels", &MapOf(&Raw(r#"{"type": ["string", "number", "boolean"]}"#)));

section! {
    pub(super) fn read(fields) -> CallerPolicy;
    /// Attributes for routing rules and spend reports, each of up to 128 bytes. A key's label overrides its app's, and that its tenant's.
    /// Range: 0 to 32.
    labels: custom(LABELS, labels(fields, "labels"), |labels| (!labels.is_empty()).then_some(labels));
    /// The deployment stage, such as `production`, for routing rules and spend reports. A key's overrides its app's, and that its
    /// tenant's.
    environment: optional(NAME);
    /// Addresses and CIDR ranges of clients. A request must be within the lists of its tenant, app and key. Default:
    /// any.
    allowed_ips: allow_list(access::ADDRESS_RANGE, access::MAX_RANGES);
    /// The guardrails of its requests.
    guardrails: distinct(NAME, guardrails::MAX_LISTED);
    { fields.reject_blank(&["mcp"]); }
    /// The MCP items that it may use, in up to 1,024 patterns. An omitted list allows nothing. A key may use what its
    /// tenant, its app and itself all allow. Default: none for a tenant, inherited otherwise.
    mcp: nested(McpAccess, mcp::access);
    /// The settings that a request may override by header. A key has those that all lists of its tenant, app and itself
    /// allow. Without any list, it has none.
    overrides: custom(
        List(&names_of!(Override)),
        fields.list("overrides", request_override).map(|list| list.map(|all| all.into_iter().collect_set())),
        |overrides| overrides
    );
    /// A name for people, in any script: one line of up to 128 characters.
    display_name: optional(TEXT.parsed_by(one_line));
}

fn one_line(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    let is_plain = settings::escape_controls(&name) == name.as_str();
    if name.trim().is_empty() || name.chars().count() > MAX_DISPLAY_NAME_CHARS || !is_plain {
        return Err(format!("must be one line of 1 to {MAX_DISPLAY_NAME_CHARS} characters"));
    }
    Ok(name)
}

fn request_override(value: &SettingValue) -> Result<Override, String> {
    let name = text(value)?;
    let known = Override::ALL.into_iter().find(|known| known.as_str() == name);
    known.ok_or_else(|| format!("must be one of {}", Override::ALL.map(Override::as_str).join(", ")))
}

/// The policy of an app or key, which stores none if it has no setting.
pub(super) fn read_optional(fields: &mut FieldReader<'_, '_>) -> Option<Option<Arc<CallerPolicy>>> {
    let policy = read(fields)?;
    Some((policy != CallerPolicy::default()).then(|| Arc::new(policy)))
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
