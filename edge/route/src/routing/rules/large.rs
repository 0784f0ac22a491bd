//! Evaluates the conditions of a large call on the compute pool.

use std::sync::Arc;

use rules::{Variable, Verdict};
use wire::catalog::policy::rule::RuleException;

use super::facts::CallFacts;
use crate::convert::{ParsedCall, large};
use crate::request::CallRequest;
use crate::routing::Router;

/// The verdicts up to the first match that cannot be skipped. `None` if they are quick to compute, or a job is lost.
pub(super) async fn evaluate(
    router: &Router,
    request: &CallRequest,
    call: &ParsedCall,
) -> Option<Vec<Verdict>> {
    let len = Some(call.client_body().len()).filter(|len| *len > runtime::MAX_INLINE_BYTES)?;
    let host = &router.node.host;
    let conditions = &super::rules_of(&request.caller, call)?.conditions;
    let mut tokens = None;
    if conditions.reads_variable(Variable::PromptTokens) && large::is_large(call.client_json()) {
        let estimating = host.compute_if_large(len, call.text_estimator());
        tokens = Some(estimating.await.ok()?);
    } else if !conditions.reads_body() {
        return None;
    }
    let facts = conditions.copy_facts(
        &CallFacts::new(router, &request.arrival, &request.caller, call).with_tokens(tokens),
        call.client_body().clone(),
    );
    let conditions = Arc::clone(conditions);
    let evaluating = host.compute_if_large(len, move || {
        let mut verdicts = Vec::new();
        let _last = conditions.select(
            &facts,
            |_index, verdict| verdicts.push(verdict),
            |index| conditions.rules().get(index).filter(|one| !one.rule.allows(RuleException::NextRule)),
        );
        verdicts
    });
    evaluating.await.ok()
}
