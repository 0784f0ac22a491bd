//! A request that a guardrail must block reaches no model server, and no client gets text that a guardrail must block.
//! `paid` checks the cost of both. A reversibly masked address reaches the server as a placeholder, and is restored.

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::{BLOCKED_ANSWER, MASKED_ADDRESS};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let wrong = history.cacheable_calls().filter_map(|call| {
        let what = if call.has_blocked_word() {
            history.attempts(call.id).next().map(|_served| "reached a model server")
        } else {
            let text = &call.response.as_ref()?.text;
            let expects_address = call.error().is_none() && call.prompt.as_ref()?.contains(MASKED_ADDRESS);
            let unrestored =
                (expects_address && !text.contains(MASKED_ADDRESS)).then_some("did not get its address back");
            text.contains(BLOCKED_ANSWER).then_some("got blocked text").or(unrestored)
        }?;
        Some((Some(call.ended), format!("{call:?} {what}")))
    });
    summary("guarded", wrong)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::BLOCKED_WORD;
    use crate::invariants::samples::agents::{call, findings, miss_and_hit, response};

    #[test]
    fn an_address_that_is_not_restored_is_found() {
        let mut evidence = miss_and_hit();
        call(&mut evidence, 1).prompt = Some(MASKED_ADDRESS.into());
        assert!(findings(judge, &evidence).contains("its address back"));
    }

    #[test]
    fn blocked_text_at_a_client_or_a_server_is_found() {
        let mut evidence = miss_and_hit();
        assert_eq!(judge(&evidence), []);
        response(&mut evidence, 1).text = "call-17 by model-eu".into();
        assert!(findings(judge, &evidence).contains("got blocked text"));
        call(&mut evidence, 0).prompt = Some(BLOCKED_WORD.into());
        assert!(findings(judge, &evidence).contains("reached a model server"));
    }
}
