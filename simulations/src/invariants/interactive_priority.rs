//! Batch calls yield to interactive ones: while an interactive call is queued, no batch call in that queue gets a slot
//! unless it has aged by waiting 10 s.
//!
//! The check applies where all queued calls can use the same slot: tenants without their own limits, waiting for one
//! model's limits or servers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::waits::{CallWait, QueueId, waits};

/// After so long a batch call counts as interactive.
const AGES: Duration = Duration::from_secs(10);
/// From sending a call until it is in line, and from its turn until a server is asked.
const AROUND: Duration = Duration::from_millis(500);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let waits = waits(evidence);
    let mut lines: BTreeMap<QueueId<'_>, Vec<&CallWait<'_>>> = BTreeMap::new();
    for wait in &waits {
        if let Some(place) = wait.place(evidence) {
            lines.entry(place).or_default().push(wait);
        }
    }
    let mut found = Vec::new();
    for (place, line) in lines {
        let (batch, interactive): (Vec<&CallWait<'_>>, Vec<&CallWait<'_>>) =
            line.into_iter().partition(|wait| wait.call.batch);
        for early in batch {
            let Some(asked) = early.asked() else { continue };
            let waits = |other: &&&CallWait<'_>| {
                other.sent + AROUND < asked && other.asked().is_some_and(|turn| turn > asked + AROUND)
            };
            let has_aged = asked.since(early.sent) + AROUND >= AGES;
            if let Some(passed) = interactive.iter().find(waits).filter(|_| !has_aged) {
                let what = format!("at {place:?} {:?} went before {:?}", early.call, passed.call);
                found.push(violation("yields", Some(asked), what));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ObservedCall, ServedRequest};
    use crate::invariants::samples::{at, call, crowded, served};
    use crate::scenario::LimitsSpec;

    #[test]
    fn a_batch_call_that_goes_first_is_found_unless_it_has_aged() {
        let mut evidence = crowded();
        evidence.facts.limits.insert("m".into(), LimitsSpec { streams: Some(1), ..LimitsSpec::default() });
        for (id, batch, asked) in [(0, false, 5_000), (1, true, 3_000)] {
            let crowd = Some("gold".to_owned());
            let ended = Some(at(15_000));
            let call = ObservedCall { id, batch, crowd, sent: Some(at(1_000)), ended, ..call() };
            evidence.history.calls.push(call);
            evidence.history.served.push(ServedRequest { call: Some(id), asked: at(asked), ..served() });
        }
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.calls[1].batch = false;
        assert_eq!(judge(&evidence), []);
        evidence.history.calls[1].batch = true;
        (evidence.history.served[0].asked, evidence.history.served[1].asked) = (at(14_000), at(11_000));
        assert_eq!(judge(&evidence), [], "it has waited for ten seconds");
    }
}
