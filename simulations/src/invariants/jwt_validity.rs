//! A valid JWT works at every edge, also after a rotation of its issuer's key, and for `max_stale_s` while the issuer is
//! down. None is served after its expiry or with stale keys.
//!
//! A token whose issuer is removed, whose subject is denied or whose key is withdrawn stops as a revoked key does.

use super::minted_key_validity::mistake;
use super::{Violation, summary};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let wrong = evidence.history.tokens.iter().flat_map(|token| {
        token.probes.iter().filter_map(move |probe| {
            let what = mistake(evidence, token, probe)?;
            Some((
                Some(probe.sent),
                format!("{} {what}: a JWT of {}, {:?}", probe.edge, token.key, token.end),
            ))
        })
    });
    summary("tokens", wrong)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ObservedSecret, SecretEnd, SecretProbe};
    use crate::invariants::samples::{at, evidence};

    #[test]
    fn a_token_that_is_refused_before_its_keys_are_stale_or_served_after_that_is_found() {
        let found = |sent_ms, status| {
            let mut evidence = evidence();
            let sent = at(sent_ms);
            evidence.history.tokens.push(ObservedSecret {
                key: "idp".into(),
                issued: at(100),
                valid_until: Some(at(20_000)),
                end: Some(SecretEnd { acknowledged: None, at: at(30_000) }),
                probes: vec![SecretProbe { edge: "edge-eu".into(), sent, ended: sent, status }],
            });
            judge(&evidence).len()
        };
        assert_eq!(
            [19_000, 25_000, 31_000].map(|sent| [found(sent, 401), found(sent, 200)]),
            [[1, 0], [0, 0], [0, 1]]
        );
    }
}
