//! Parsing and export of the `content_log` of a tenant.

use settings::scalar::{NAME, REGION_NAME, between};
use settings::shape::Shape::Required;
use settings::shape::{INTEGER, TEXTS};
use settings::{SettingValue, whole};
use wire::catalog::policy::ContentLog;

use super::guardrails;
use super::values::distinct_list;

const DAY_S: u32 = 86_400;
const DEFAULT_RETENTION_S: u32 = 7 * DAY_S;
const MAX_RETENTION_S: u32 = 90 * DAY_S;
const MAX_REGIONS: usize = 256;
const MIN_BYTES: u64 = 1 << 20;
const DEFAULT_BYTES: u64 = 256 << 20;
const MAX_BYTES: u64 = 1 << 40;

section! {
    pub(super) fn read(fields) -> ContentLog as "content_log";
    { fields.reject_blank(&["retention_s"]); }
    /// The regions whose edges keep the log, and whose central nodes may read it. They must be within the tenant's
    /// `residency`. Range: 1 to 256.
    regions: custom(Required(&TEXTS), distinct_list(fields, "regions", REGION_NAME.parse, MAX_REGIONS), |all| all);
    {
        if regions.as_ref().is_some_and(Vec::is_empty) {
            fields.missing("regions", "is required; list the regions that may store the log");
        }
    }
    /// How long an entry is kept.
    retention_s: or_shown(range!(u32, 60, MAX_RETENTION_S, between, ""), DEFAULT_RETENTION_S);
    /// Guardrails whose rules redact the entries. Default: every built-in detector.
    redact: distinct(NAME, guardrails::MAX_LISTED);
    /// The size of the log at one edge. Range: 1 MiB to 1 TiB.
    max_bytes: or_shown(INTEGER.parsed_by(size), DEFAULT_BYTES);
}

fn size(value: &SettingValue) -> Result<u64, String> {
    let bytes = Some(whole(value)?).filter(|bytes| (MIN_BYTES..=MAX_BYTES).contains(bytes));
    bytes.ok_or_else(|| format!("must lie between {MIN_BYTES} (1 MiB) and {MAX_BYTES} (1 TiB)"))
}
