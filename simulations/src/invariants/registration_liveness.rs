//! A registered server that no fault has struck stays registered, whatever happens to edges and central. One that has
//! died is removed soon after the mesh is free of faults. Every running server is registered at the end.

use std::collections::BTreeSet;
use std::time::Duration;

use base::Mono;

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::{InjectedFault, RegistrationEvent, ReplicaListing};

/// Time beyond the heartbeat timeout for links to reconnect, an election, a report and a commit.
const REMOVAL_DELAY: Duration = Duration::from_secs(6);
/// Faults that keep a server that they strike from sending heartbeats.
const SILENCING: [&str; 6] = ["crash", "power_off", "lose_region", "pause", "partition", "flap"];

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let servers: BTreeSet<&str> = history.registrations.iter().map(|event| event.server.as_str()).collect();
    let mut findings = Vec::new();
    if !servers.is_empty() && history.listings.is_empty() {
        findings.push((None, "central never listed the registered servers".to_owned()));
    }
    for server in servers {
        let events: Vec<_> = history.registrations.iter().filter(|event| event.server == server).collect();
        for listing in &history.listings {
            let wrong = match listing.servers.contains(server) {
                true => is_overdue(evidence, &events, listing)
                    .then_some("is still registered long after its last heartbeat"),
                false => {
                    is_live(evidence, server, &events, listing).then_some("was removed although it runs")
                }
            };
            findings.extend(wrong.map(|what| (Some(listing.ended), format!("{server} {what}"))));
        }
        let is_running = evidence.struck(server, &SILENCING).all(|fault| fault.healed.is_some());
        if is_running && history.listings.last().is_some_and(|last| !last.servers.contains(server)) {
            findings.push((None, format!("{server} runs, and is not registered at the end")));
        }
    }
    summary("registered", findings.into_iter())
}

fn overlaps(fault: &InjectedFault, from: Mono, to: Mono, aftermath: Duration) -> bool {
    fault.at <= to && fault.healed.is_none_or(|healed| healed + aftermath >= from)
}

/// Whether the server had registered before `listing`, and no fault has struck it since.
fn is_live(
    evidence: &Evidence,
    server: &str,
    events: &[&RegistrationEvent],
    listing: &ReplicaListing,
) -> bool {
    let registered = events.iter().rev().find(|event| event.status == 201 && event.at < listing.started);
    registered.is_some_and(|event| {
        !evidence
            .struck(server, &SILENCING)
            .any(|fault| overlaps(fault, event.at, listing.ended, Duration::ZERO))
    })
}

/// Whether the server has been silent, and all nodes free of faults, for long enough to remove it.
fn is_overdue(evidence: &Evidence, events: &[&RegistrationEvent], listing: &ReplicaListing) -> bool {
    let timeout = evidence.facts.registration_timeout;
    let allowed = timeout + REMOVAL_DELAY;
    // A registration is committed a moment before its response arrives.
    let last = events.iter().rev().find(|event| event.status < 300 && event.at <= listing.ended + timeout);
    let Some(last) = last.filter(|last| last.at + allowed < listing.started) else { return false };
    let mut others = evidence.history.struck.iter().filter(|fault| fault.machines != [last.server.as_str()]);
    !others.any(|fault| overlaps(fault, listing.started, listing.ended, allowed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{at, evidence, struck};

    /// The findings if server `a` registers at 1 s, and is or is not listed at 30 s.
    fn judged(is_listed: bool, faults: Vec<InjectedFault>) -> String {
        let mut evidence = evidence();
        evidence.facts.registration_timeout = Duration::from_secs(4);
        evidence.history.registrations =
            vec![RegistrationEvent { server: "a".into(), at: at(1_000), status: 201 }];
        let servers = is_listed.then(|| "a".to_owned()).into_iter().collect();
        evidence.history.listings = vec![ReplicaListing { started: at(30_000), ended: at(30_010), servers }];
        evidence.history.struck = faults;
        judge(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn the_removal_of_a_live_server_is_found() {
        assert!(judged(false, vec![struck("partition", "edge-eu", 2_000)]).contains("removed although"));
        assert_eq!(judged(false, vec![struck("crash", "a", 2_000)]), "");
    }

    #[test]
    fn a_dead_server_may_stay_only_during_other_faults() {
        assert!(judged(true, vec![struck("crash", "a", 2_000)]).contains("still registered"));
        assert_eq!(judged(true, vec![struck("crash", "a", 2_000), struck("crash", "central-eu", 3_000)]), "");
    }
}
