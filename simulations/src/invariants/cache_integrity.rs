//! A response of a cached route is the whole text that a server wrote for the same tenant, prompt and region. It is marked
//! exactly if it was written for another request, and its own request then reaches no server.

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::{AgentCall, History, ServedEnd};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let wrong = history
        .cacheable_calls()
        .filter_map(|call| Some((Some(call.ended), format!("{call:?} {}", wrong_response(history, call)?))));
    summary("cached", wrong)
}

/// An edge's name without its number.
fn region(edge: &str) -> &str {
    edge.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-')
}

fn wrong_response(history: &History, call: &AgentCall) -> Option<&'static str> {
    let response = call.response.as_ref()?;
    let Some(origin) = call.origin().and_then(|id| history.agent_calls.get(&id)) else {
        return response.error.is_none().then_some("got a response that was written for no agent");
    };
    let is_marked = call.has_cache_status("hit") || call.has_cache_status("collapsed");
    let tokens = 1 + response.text.matches(" word").count() as u64;
    let is_whole = history
        .attempts(origin.id)
        .any(|served| served.end == ServedEnd::Complete && served.output == tokens);
    let checks = [
        (origin.tenant != call.tenant, "got another tenant's response"),
        (origin.prompt != call.prompt, "got the response to another prompt"),
        (region(&origin.edge) != region(&call.edge), "got another region's response"),
        (is_marked == (origin.id == call.id), "has a wrong Cache-Status"),
        (is_marked && history.attempts(call.id).next().is_some(), "is a hit that reached a server"),
        (response.error.is_none() && !is_whole, "got other text than the server wrote"),
        (response.error.is_some() && call.has_cache_status("hit"), "got a stored failure"),
    ];
    checks.into_iter().find_map(|(is_wrong, what)| is_wrong.then_some(what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::agents::{call, findings, miss_and_hit, response};

    #[test]
    fn a_hit_of_another_tenant_prompt_or_region_is_found() {
        assert_eq!(judge(&miss_and_hit()), []);
        assert!(after(|run| call(run, 1).tenant = "cache-b").contains("another tenant"));
        assert!(after(|run| call(run, 1).prompt = Some("Why?".into())).contains("another prompt"));
        assert!(after(|run| call(run, 1).edge = "edge-us".into()).contains("another region"));
    }

    #[test]
    fn an_unmarked_forwarded_truncated_or_failed_hit_is_found() {
        assert!(after(|run| response(run, 1).cache_status.clear()).contains("wrong Cache-Status"));
        assert!(after(|run| response(run, 1).text = "call-0 by model-eu".into()).contains("other text"));
        assert!(after(|run| response(run, 1).text.clear()).contains("for no agent"));
        assert!(after(|run| response(run, 1).error = Some("upstream_cut".into())).contains("stored failure"));
        let forwarded = after(|run| {
            run.history.served.push(run.history.served[0].clone());
            run.history.served[1].call = Some(1);
        });
        assert!(forwarded.contains("reached a server"));
    }

    fn after(change: fn(&mut Evidence)) -> String {
        let mut evidence = miss_and_hit();
        change(&mut evidence);
        findings(judge, &evidence)
    }
}
