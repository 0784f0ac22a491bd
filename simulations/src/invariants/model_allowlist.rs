//! No routing rule widens a key's `models`: a call reaches only the listed models and the own targets of listed routes.

use super::{Violation, summary};
use crate::evidence::Evidence;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let facts = &evidence.facts;
    let history = &evidence.history;
    let wrong = history.served.iter().filter_map(|served| {
        let call = history.call(served.call?)?;
        let listed = facts.crowds.get(call.crowd.as_ref()?)?.key_models.as_ref()?;
        let mut reached =
            listed.iter().chain(listed.iter().filter_map(|name| facts.routes.get(name)).flatten());
        (!reached.any(|model| *model == served.model))
            .then(|| (Some(served.asked), format!("a key for {listed:?} reached {served:?}: {call:?}")))
    });
    summary("permitted", wrong)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::evidence;

    #[test]
    fn a_model_that_the_keys_list_does_not_lead_to_is_found() {
        let mut evidence = evidence();
        let crowd = toml::from_str("tenant = 'trial'\nburst = 1\nkey_models = ['best']").unwrap();
        evidence.facts.crowds.insert("trial".into(), crowd);
        evidence.history.calls[0].crowd = Some("trial".into());
        assert_eq!(judge(&evidence).len(), 1);
        evidence.facts.routes.insert("best".into(), vec!["m".into()]);
        assert_eq!(judge(&evidence), []);
    }
}
