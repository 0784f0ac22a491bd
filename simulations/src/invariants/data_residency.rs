//! Data residency holds: outside a tenant's regions, no edge accepts its calls, no node forwards them, and no server
//! sees any part of them.

use super::{Violation, violation};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let facts = &evidence.facts;
    let mut found = Vec::new();
    for call in &evidence.history.calls {
        let Some(bound) = call.crowd.as_ref().and_then(|crowd| facts.crowds.get(crowd)?.residency.as_ref())
        else {
            continue;
        };
        for served in evidence.history.served.iter().filter(|served| served.call == Some(call.id)) {
            let machines = [&call.edge, &served.server].into_iter().chain(&served.by);
            for abroad in machines
                .filter(|machine| facts.regions.get(*machine).is_none_or(|region| !bound.contains(region)))
            {
                found.push(violation(
                    "resident",
                    Some(served.asked),
                    format!("{abroad} had a call that is bound to {bound:?}: {call:?}"),
                ));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples;

    #[test]
    fn a_server_abroad_is_found() {
        let mut evidence = samples::evidence();
        let call = samples::call();
        let served = samples::served();
        evidence.facts.regions = [call.edge, served.server.clone()]
            .into_iter()
            .chain(served.by)
            .map(|name| (name, "eu".to_owned()))
            .collect();
        evidence
            .facts
            .crowds
            .insert("bank".into(), toml::from_str("tenant = 'bank'\nburst = 1\nresidency = ['eu']").unwrap());
        evidence.history.calls[0].crowd = Some("bank".into());
        assert_eq!(judge(&evidence), []);
        evidence.facts.regions.insert(served.server, "us".into());
        assert_eq!(judge(&evidence).len(), 1);
    }
}
