//! Evidence of correct runs of agents. Call `n` is sent to `edge-eu` 100 ms into second `n`.

use base::Amount;

use super::{at, evidence, record};
use crate::evidence::Evidence;
use crate::history::{AgentCall, AgentResponse, TOOL_PRICE, TOOL_TENANTS, ToolRun};
use crate::invariants::InvariantCheck;

/// Tool calls of the tenant with the small budget, which ran and were paid.
pub(crate) fn tool_calls(count: u64) -> Evidence {
    let mut evidence = charged(TOOL_TENANTS[0].0, (0..count).map(|_id| TOOL_PRICE));
    evidence.history.tool_runs = (0..count).map(|call| ToolRun { call, by: None }).collect();
    evidence
}

/// A request of `cache-a` that cost 1,000, and a hit of its response.
pub(crate) fn miss_and_hit() -> Evidence {
    let mut evidence = charged("cache-a", [1_000, 0].into_iter());
    for (id, status) in [(0, "portolan; fwd=miss"), (1, "portolan; hit; ttl=9")] {
        call(&mut evidence, id).prompt = Some("Who?".into());
        *response(&mut evidence, id) = AgentResponse {
            cache_status: status.into(),
            text: "call-0 by model-eu word".into(),
            error: None,
        };
    }
    evidence
}

pub(crate) fn call(evidence: &mut Evidence, id: u64) -> &mut AgentCall {
    evidence.history.agent_calls.get_mut(&id).unwrap()
}

pub(crate) fn response(evidence: &mut Evidence, id: u64) -> &mut AgentResponse {
    call(evidence, id).response.as_mut().unwrap()
}

pub(crate) fn findings(judge: InvariantCheck, evidence: &Evidence) -> String {
    judge(evidence).into_iter().map(|violation| violation.what).collect()
}

fn charged(tenant: &'static str, costs: impl Iterator<Item = u64>) -> Evidence {
    let mut evidence = Evidence { records: Vec::new(), ..evidence() };
    for (id, cost) in (0..).zip(costs) {
        let response =
            Some(AgentResponse { text: format!("call-{id} by model-eu"), ..AgentResponse::default() });
        let edge = "edge-eu".into();
        let sent = at(id * 1_000 + 100);
        let ended = at(id * 1_000 + 200);
        let call = AgentCall { id, tenant, edge, prompt: None, body_bytes: 100, sent, ended, response };
        evidence.history.agent_calls.insert(id, call);
        let mut record = record();
        (record.paid.call, record.cost) = (Some(id), cost);
        evidence.records.push(record);
    }
    evidence.history.tenant_budgets.insert(tenant.into(), tenant.into());
    let row = &mut evidence.ledger.as_mut().unwrap().rows[0];
    row.budget = tenant.parse().unwrap();
    row.receipts = Amount(evidence.records.iter().map(|record| record.cost).sum());
    evidence
}
