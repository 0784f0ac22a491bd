//! A webhook's receiver accepts every event, signed and in order, and each occurrence has one event whoever leads. An
//! accepted event arrives again only after a fault, which can interrupt the one delivery that is in flight.

use std::collections::{BTreeMap, BTreeSet};

use central_core::events::FIRST_UNQUEUED_NUMBER;
use serde_json::Value;

use super::{Violation, summary, violation};
use crate::evidence::Evidence;
use crate::history::ReceivedEvent;

const NAME: &str = "notified";

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let received = &evidence.history.webhooks;
    let mut findings = Vec::new();
    let mut ids = BTreeSet::new();
    let mut events = Vec::new();
    let mut due = 0;
    let mut repeats = 0_usize;
    for event in received {
        if !event.is_signed {
            findings.push((Some(event.at), format!("{} has no valid signature", event.id)));
        }
        if ids.contains(&event.id) {
            repeats += 1;
        } else if event.is_accepted {
            if event.number().is_none_or(|number| number < FIRST_UNQUEUED_NUMBER) {
                if event.number() != Some(due) {
                    findings.push((Some(event.at), format!("{} came when number {due} was due", event.id)));
                }
                due += 1;
            }
            ids.insert(&event.id);
            events.push(event);
        }
    }
    let mut found = summary(NAME, findings.into_iter());
    let faults = evidence.history.struck.len();
    if repeats > faults {
        found.push(violation(
            NAME,
            None,
            format!("{repeats} accepted events came again after {faults} faults"),
        ));
    }
    found.extend(repeated_occurrences(&events));
    for kind in &evidence.facts.expect.webhooks {
        if !events.iter().any(|event| event.body.get("type").and_then(Value::as_str) == Some(kind)) {
            found.push(violation(NAME, None, format!("no event of the type {kind} was accepted")));
        }
    }
    found
}

/// Events with new ids that say what the last event about the same budget, region or problem said.
fn repeated_occurrences(events: &[&ReceivedEvent]) -> Vec<Violation> {
    let mut last = BTreeMap::new();
    let repeated = events.iter().filter_map(|event| {
        let field = |pointer: &&str| event.body.pointer(pointer).map(Value::to_string);
        let subject = ["/data/budget", "/data/region", "/data/id"].iter().find_map(field)?;
        let state: Vec<_> = ["/type", "/data/percent", "/data/limit", "/data/window_start", "/data/since"]
            .iter()
            .map(field)
            .collect();
        let is_repeat = last.insert(subject.clone(), state.clone()) == Some(state);
        is_repeat.then(|| (Some(event.at), format!("{} repeats the last event about {subject}", event.id)))
    });
    summary(NAME, repeated)
}

#[cfg(test)]
mod tests {
    use base::Mono;
    use serde_json::json;

    use super::*;
    use crate::invariants::samples::evidence;

    fn event(number: u64, kind: &str) -> ReceivedEvent {
        let id = format!("evt_5_{number}");
        let body = json!({"type": kind, "data": {"region": "eu"}});
        ReceivedEvent { at: Mono::ZERO, id, body, is_signed: true, is_accepted: true }
    }

    fn findings(events: &[ReceivedEvent]) -> String {
        let mut evidence = evidence();
        evidence.history.struck.clear();
        evidence.history.webhooks = events.to_vec();
        evidence.facts.expect.webhooks = vec!["region.lost".to_owned()];
        judge(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn lost_repeated_and_unsigned_events_are_found() {
        let lost = || event(0, "region.lost");
        let back = || event(1, "region.recovered");
        let refused = || ReceivedEvent { is_accepted: false, ..lost() };
        assert_eq!(findings(&[refused(), lost(), back(), event(2, "region.lost")]), "");
        assert!(findings(&[refused(), back()]).contains("when number 0 was due"));
        assert!(findings(&[lost(), lost()]).contains("1 accepted events came again"));
        assert!(findings(&[lost(), event(1, "region.lost")]).contains("repeats the last event"));
        assert!(findings(&[ReceivedEvent { is_signed: false, ..lost() }]).contains("no valid signature"));
        assert!(findings(&[]).contains("no event of the type region.lost"));
    }
}
