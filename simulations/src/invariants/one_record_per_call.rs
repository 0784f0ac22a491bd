//! Each call has exactly one record at the edge that accepted it, and the record agrees with the client's observation.
//! An edge that died may have lost unwritten records.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Mono;

use super::{Violation, violation};
use crate::evidence::{EdgeRecord, Evidence};
use crate::history::{CallOutcome, SESSION_MODEL};

/// Records wait at most this long for the disk.
const WRITTEN_WITHIN: Duration = Duration::from_secs(5);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut by_request: BTreeMap<&str, Vec<&EdgeRecord>> = BTreeMap::new();
    // A realtime session has a record for each response.
    for record in evidence.records.iter().filter(|record| record.paid.model.as_deref() != Some(SESSION_MODEL))
    {
        by_request.entry(&record.request).or_default().push(record);
    }
    let mut found = Vec::new();
    for (request, records) in by_request.iter().filter(|(_, records)| records.len() > 1) {
        found.push(violation(
            "receipts",
            None,
            format!("{} records of {request}: {records:?}", records.len()),
        ));
    }
    for call in &evidence.history.calls {
        let Some(request) = &call.request else { continue };
        match by_request.get(request.as_str()).and_then(|records| records.first()) {
            None if !may_be_lost(evidence, &call.edge, call.started, call.ended.unwrap_or(call.started)) => {
                found.push(violation("receipts", call.ended, format!("no record of {call:?}")));
            }
            Some(record) if call.outcome == CallOutcome::Complete && record.outcome != "complete" => {
                found.push(violation("receipts", call.ended, format!("{record:?} of a complete call")));
            }
            Some(record) if call.outcome == CallOutcome::Refused && record.outcome == "complete" => {
                found.push(violation("receipts", call.ended, format!("{record:?} of {call:?}")));
            }
            None | Some(_) => {}
        }
    }
    found
}

/// Whether `edge` may have died before it wrote the record of a call.
pub(super) fn may_be_lost(evidence: &Evidence, edge: &str, started: Mono, ended: Mono) -> bool {
    let without_sync = evidence.struck(edge, &["power_off", "lose_region", "disk"]);
    let killed = evidence.struck(edge, &["crash"]);
    let mut lost = without_sync.chain(killed.filter(|struck| struck.at < ended + WRITTEN_WITHIN));
    lost.any(|struck| struck.healed.is_none_or(|healed| healed > started))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{evidence, record, struck};

    #[test]
    fn a_second_record_and_a_missing_one_are_found() {
        let mut twice = evidence();
        twice.records.push(record());
        assert!(judge(&twice)[0].what.starts_with("2 records"));
        let mut missing = evidence();
        missing.records.clear();
        assert!(judge(&missing)[0].what.starts_with("no record"));
        missing.history.struck.push(struck("crash", "edge-eu", 300));
        assert_eq!(judge(&missing), [], "it died before it wrote");
    }

    #[test]
    fn a_record_that_tells_another_story_is_found() {
        let mut evidence = evidence();
        evidence.records[0].outcome = "cut".into();
        assert_eq!(judge(&evidence).len(), 1);
    }

    #[test]
    fn a_disk_that_hangs_loses_a_record_only_if_its_edge_is_stopped_meanwhile() {
        let mut missing = evidence();
        missing.records.clear();
        missing.history.struck.push(struck("disk_hang", "edge-eu", 50));
        missing.history.struck.push(struck("crash", "central-eu", 9_000));
        missing.history.mark_lost_writes();
        assert_eq!(judge(&missing).len(), 1);
        missing.history.struck.push(struck("crash", "edge-eu", 9_000));
        missing.history.mark_lost_writes();
        assert_eq!(judge(&missing), []);
    }
}
