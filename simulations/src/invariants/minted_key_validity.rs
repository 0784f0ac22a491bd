//! No acknowledged mint is lost, a minted secret works at every edge, and none is served past its end.
//!
//! A change reaches an edge within a second while no fault is near, and within [`WITHIN`] once the edge and a majority of
//! central are healthy. An expiry needs no contact. A cut-off edge is bound by the tenant's maximum staleness.

use std::time::Duration;

use base::Mono;

use super::config_propagation::{WITHIN, is_well, most_centrals_are_well};
use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::{ObservedSecret, SecretProbe};

const UNDISTURBED_WITHIN: Duration = Duration::from_secs(1);
/// Allows for the error of the cluster clock, and for a request's way to the edge.
const CLOCK_GRACE: Duration = Duration::from_millis(500);
/// Clocks may be some parts in a hundred slow.
const STALE_GRACE: Duration = Duration::from_secs(2);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let secrets = &evidence.history.secrets;
    let lost = evidence.history.key_listings.iter().flat_map(|listing| {
        let missing = secrets
            .iter()
            .filter(move |secret| secret.issued < listing.started && !listing.keys.contains(&secret.key));
        missing.map(move |secret| {
            (Some(listing.started), format!("key {} was minted, and is not listed", secret.key))
        })
    });
    let wrong = secrets.iter().flat_map(|secret| {
        secret.probes.iter().filter_map(move |probe| {
            let what = mistake(evidence, secret, probe)?;
            Some((Some(probe.sent), format!("{} {what}: key {}, {:?}", probe.edge, secret.key, secret.end)))
        })
    });
    summary("minted", lost.chain(wrong))
}

pub(super) fn mistake(
    evidence: &Evidence,
    secret: &ObservedSecret,
    probe: &SecretProbe,
) -> Option<&'static str> {
    let has_clock_fault = evidence.history.struck.iter().any(|struck| struck.what.starts_with("clock"));
    if probe.status == 401 {
        let is_valid =
            secret.valid_until.is_none_or(|until| probe.ended + CLOCK_GRACE < until && !has_clock_fault);
        return (is_valid && must_know(evidence, secret.issued, probe)).then_some("refused a valid secret");
    }
    let end = secret.end.filter(|_end| probe.status == 200)?;
    let is_over = end.acknowledged == Some(end.at) || (probe.sent > end.at + CLOCK_GRACE && !has_clock_fault);
    let is_known = end.acknowledged.is_none_or(|at| {
        let is_stale = evidence.facts.max_stale.is_some_and(|most| probe.sent > at + most + STALE_GRACE);
        is_stale || must_know(evidence, at, probe)
    });
    (is_over && is_known).then_some("served a secret after its end")
}

/// Whether the probed edge must have had a change that was `acknowledged` at that time.
fn must_know(evidence: &Evidence, acknowledged: Mono, probe: &SecretProbe) -> bool {
    let is_healthy = |from: Mono| {
        is_well(evidence, &probe.edge, from, probe.sent) && most_centrals_are_well(evidence, from, probe.sent)
    };
    let is_undisturbed =
        evidence.facts.machines.keys().all(|machine| is_well(evidence, machine, acknowledged, probe.sent));
    // `is_well` itself requires that the last fault healed `WITHIN` before the time that it is given.
    (is_undisturbed && probe.sent > acknowledged + UNDISTURBED_WITHIN)
        || (probe.sent > acknowledged + WITHIN && is_healthy(probe.sent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{InjectedFault, KeyListing, SecretEnd};
    use crate::invariants::samples::{at, evidence, struck};

    /// A run with one secret, issued at 100 ms, and one probe of it.
    fn probed(end: Option<SecretEnd>, sent_ms: u64, status: u16) -> Evidence {
        let mut evidence = evidence();
        let sent = at(sent_ms);
        let probes = vec![SecretProbe { edge: "edge-eu".into(), sent, ended: sent, status }];
        let valid_until = end.map(|end| end.at);
        evidence.history.secrets.push(ObservedSecret {
            key: "k".into(),
            issued: at(100),
            valid_until,
            end,
            probes,
        });
        evidence
    }

    #[test]
    fn a_mint_that_is_not_listed_or_is_refused_is_found() {
        assert_eq!([1_000, 1_200].map(|sent| judge(&probed(None, sent, 401)).len()), [0, 1]);
        let mut evidence = probed(None, 1_200, 200);
        evidence.history.key_listings.push(KeyListing { started: at(50), keys: Vec::new() });
        assert_eq!(judge(&evidence), []);
        evidence.history.key_listings.push(KeyListing { started: at(150), keys: Vec::new() });
        assert_eq!(judge(&evidence).len(), 1);
    }

    #[test]
    fn a_partition_excuses_a_revoked_secret_for_a_while_but_never_an_expired_one() {
        let revoked = SecretEnd { acknowledged: Some(at(2_000)), at: at(2_000) };
        assert_eq!([2_900, 3_100].map(|sent| judge(&probed(Some(revoked), sent, 200)).len()), [0, 1]);
        let cut_off = |end, sent| {
            let mut evidence = probed(Some(end), sent, 200);
            let fault = InjectedFault { healed: Some(at(10_000)), ..struck("partition", "edge-eu", 1_000) };
            evidence.history.struck.push(fault);
            judge(&evidence).len()
        };
        assert_eq!([cut_off(revoked, 17_000), cut_off(revoked, 18_100)], [0, 1]);
        assert_eq!(cut_off(SecretEnd { acknowledged: None, ..revoked }, 3_000), 1);
    }
}
