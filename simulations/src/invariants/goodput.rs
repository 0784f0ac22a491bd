//! Overload wastes little: a crowd gets the share of answers that its scenario requires, of all its calls and of those on
//! which a model server worked.

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::history::CallOutcome;
use crate::waits::waits;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let all = waits(evidence);
    let mut found = Vec::new();
    for (tenant, crowd) in &evidence.facts.crowds {
        let own = || all.iter().filter(|wait| wait.call.crowd.as_ref() == Some(tenant));
        let answered = own().filter(|wait| wait.call.outcome == CallOutcome::Complete).count();
        let served = own().filter(|wait| wait.served.is_some()).count();
        for (least, of, what) in
            [(crowd.min_answered, own().count(), "calls"), (crowd.min_useful, served, "calls at a server")]
        {
            if answered as u64 * 1_000_000 < of as u64 * u64::from(least.0) {
                found.push(violation(
                    "goodput",
                    None,
                    format!("{tenant} got {answered} answers for {of} {what}"),
                ));
            }
        }
    }
    found
}
