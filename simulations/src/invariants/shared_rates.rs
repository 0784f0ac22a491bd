//! With `expect.shared_limits`, a tenant's `requests_per_s` holds for all edges together, and is usable in full. The
//! tenant must ask for more than its rate throughout.

use std::time::Duration;

use base::{Mono, RateBucket};

use super::{Violation, violation};
use crate::evidence::Evidence;

/// The time for which calls may wait for a destroyed edge, which also takes its last counts with it.
const LOSS: Duration = Duration::from_secs(3);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let facts = &evidence.facts;
    let history = &evidence.history;
    let mut found = Vec::new();
    for (tenant, crowd) in facts.crowds.iter().filter(|_crowd| facts.expect.shared_limits) {
        let Some(rate) = crowd.limits.requests_per_s else { continue };
        let calls = history.calls.iter().filter(|call| call.crowd.as_ref() == Some(tenant));
        let served =
            calls.filter_map(|call| history.served.iter().find(|served| served.call == Some(call.id)));
        let mut times: Vec<Mono> = served.map(|served| served.asked).collect();
        times.sort_unstable();
        let losses = u32::try_from(history.fleet.lost_disks.len()).unwrap_or_default();
        found.extend(
            wrong(&times, rate.into(), LOSS * losses)
                .map(|(at, what)| violation("rates", Some(at), format!("{tenant} got {what}"))),
        );
    }
    found
}

fn wrong(times: &[Mono], rate: u64, excused: Duration) -> Option<(Mono, &'static str)> {
    // Twice the burst, because the way to the server varies.
    let mut bucket = RateBucket::new(rate * 2, Duration::from_secs(2));
    for at in times {
        if bucket.remaining(*at) == 0 {
            return Some((*at, "more than its rate"));
        }
        bucket.take(1, *at);
    }
    let last = *times.last()?;
    let due = last.since(*times.first()?).saturating_sub(excused).as_secs() * rate;
    (due * 9 > times.len() as u64 * 10).then_some((last, "under 90 % of its rate"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::at;

    #[test]
    fn too_many_and_too_few_calls_are_found() {
        let every = |ms: u64| {
            let times: Vec<_> = (0..200).map(|call| at(call * ms)).collect();
            wrong(&times, 10, Duration::ZERO).map(|(_at, what)| what)
        };
        assert_eq!(
            [80, 100, 125].map(every),
            [Some("more than its rate"), None, Some("under 90 % of its rate")]
        );
    }
}
