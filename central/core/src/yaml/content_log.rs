//! Parsing and export of the `content_log` of a tenant.

use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, whole, word};
use wire::catalog::policy::content_log::ContentLog;

use super::values::{bounded, distinct_list};

const DAY_S: u32 = 86_400;
const DEFAULT_RETENTION_S: u32 = 7 * DAY_S;
const MAX_RETENTION_S: u32 = 90 * DAY_S;
const MAX_REGIONS: usize = 256;
const MIN_BYTES: u64 = 1 << 20;
const DEFAULT_BYTES: u64 = 256 << 20;
const MAX_BYTES: u64 = 1 << 40;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ContentLog> {
    fields.reject_blank(&["retention_s"]);
    let regions = distinct_list(fields, "regions", word, MAX_REGIONS);
    if regions.as_ref().is_some_and(Vec::is_empty) {
        fields.missing("regions", "is required; list the regions that may store the log");
    }
    let retention_s = fields.or("retention_s", bounded::<60, MAX_RETENTION_S>, DEFAULT_RETENTION_S);
    let (redact, max_bytes) =
        (super::guardrails::names(fields, "redact"), fields.or("max_bytes", size, DEFAULT_BYTES));
    Some(ContentLog { regions: regions?, retention_s: retention_s?, redact: redact?, max_bytes: max_bytes? })
}

fn size(value: &SettingValue) -> Result<u64, String> {
    let bytes = Some(whole(value)?).filter(|bytes| (MIN_BYTES..=MAX_BYTES).contains(bytes));
    bytes.ok_or_else(|| format!("must lie between {MIN_BYTES} (1 MiB) and {MAX_BYTES} (1 TiB)"))
}

pub(super) fn to_json(log: &ContentLog) -> Value {
    json!({
        "regions": log.regions,
        "retention_s": log.retention_s,
        "redact": super::access::list_json(&log.redact),
        "max_bytes": log.max_bytes,
    })
}
