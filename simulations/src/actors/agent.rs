//! Agents: clients that call priced MCP tools, or send a few recurring prompts to a route with a cache and guardrails.
//! Their tenants have no other clients, so each budget can be compared with the work of the servers.

mod catalog;

use std::time::Duration;

use bytes::Bytes;
use central::api::ChangeResponse;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use http::request::Builder;
use http::{Request, Response};
use http_body_util::Full;
use runtime::{Host, StopToken};
use serde_json::{Value, json};
use simulation_hooks::Random;

use super::KeyOperator;
use crate::deployment::CALLS;
use crate::history::{
    AGENT_MAX_TOKENS, AgentCall, AgentResponse, BLOCKED_WORD, HistoryRecorder, MASKED_ADDRESS, ObservedCall,
    ObservedPurge,
};
use crate::http::exchange;
pub use catalog::AgentKind;
use catalog::{CACHE_TENANTS, CACHED_ROUTE, MCP_SERVERS, secret};

/// The first call's number, above those of all other clients.
const FIRST_CALL: u64 = 1 << 31;
/// An agent gives up after this long.
const PATIENCE: Duration = Duration::from_secs(25);
const PURGE_INTERVAL: Duration = Duration::from_secs(3);

/// A client of one edge. It disconnects early from a fifth of its calls, and never retries.
#[derive(Debug)]
pub struct AgentClient {
    /// The client's machine.
    pub host: Host,
    /// The edge's name.
    pub edge: String,
    /// The kind of its requests.
    pub kind: AgentKind,
    /// The tenant whose key it has.
    pub tenant: &'static str,
    /// The source of its choices.
    pub random: Random,
    /// The run's history.
    pub recorder: HistoryRecorder,
}

impl AgentClient {
    /// Makes one call after another until `stop`.
    pub async fn run(mut self, stop: StopToken) {
        while !stop.is_requested() {
            self.host.sleep(Duration::from_millis(100 + self.random.below(600))).await;
            if let Some(call) = self.call().await {
                self.recorder.write(|history| history.agent_calls.insert(call.id, call));
            }
        }
    }

    /// Returns `None` if nothing was sent.
    async fn call(&mut self) -> Option<AgentCall> {
        let connecting = self.host.connect(&self.edge, CALLS);
        let stream = self.host.timeout(Duration::from_secs(1), connecting).await.ok()?.ok()?;
        let id = self.recorder.write(|history| {
            history.agent_calls_started += 1;
            FIRST_CALL + history.agent_calls_started
        });
        let prompt = (self.kind == AgentKind::Cache).then(|| self.prompt());
        let (request, body) = match &prompt {
            Some(prompt) => self.chat_request(id, prompt),
            None => self.tool_request(id)?,
        };
        let body = Bytes::from(body.to_string());
        let body_bytes = body.len() as u64;
        let sent = self.recorder.now();
        let request = request
            .header(HOST, &self.edge)
            .header(CONTENT_TYPE, "application/json")
            .header(AUTHORIZATION, format!("Bearer {}", secret(self.tenant)))
            .header("traceparent", ObservedCall::traceparent(id))
            .body(Full::new(body))
            .ok()?;
        let leaves = self.random.below(5) == 0;
        let patience = if leaves { Duration::from_millis(self.random.below(300)) } else { PATIENCE };
        let response = exchange(&self.host, stream, request, patience).await.ok().as_ref().map(read_response);
        let edge = self.edge.clone();
        let ended = self.recorder.now();
        Some(AgentCall { id, tenant: self.tenant, edge, prompt, body_bytes, sent, ended, response })
    }

    /// All agents draw from the same prompts. One lasts for the whole run, so only a purge removes its response. Another
    /// changes each second, so that identical requests are in flight together.
    fn prompt(&mut self) -> String {
        match self.random.below(12) {
            0 => format!("Is this {BLOCKED_WORD}?"),
            1..=2 => format!("Write to {MASKED_ADDRESS}"),
            // This text is long enough for an edge to reuse its scan.
            3..=4 => format!("{:256}Write to {MASKED_ADDRESS}", ""),
            _ => format!("What happened in second {}?", self.recorder.now().as_nanos() / 1_000_000_000),
        }
    }

    /// The call's number is in a header, which is not part of the cache key.
    fn chat_request(&mut self, id: u64, prompt: &str) -> (Builder, Value) {
        let messages = json!([{"role": "user", "content": prompt}]);
        let stream = self.random.below(3) > 0;
        (
            Request::post("/v1/chat/completions").header("baggage", format!("sim=call-{id}")),
            json!({"model": CACHED_ROUTE, "messages": messages, "max_tokens": AGENT_MAX_TOKENS, "stream": stream}),
        )
    }

    fn tool_request(&mut self, id: u64) -> Option<(Builder, Value)> {
        let server = MCP_SERVERS.get(usize::try_from(self.random.below(MCP_SERVERS.len() as u64)).ok()?)?;
        let name = format!("{server}__run");
        let request = Request::post("/mcp")
            .header(ACCEPT, "application/json, text/event-stream")
            .header("mcp-protocol-version", "2026-07-28")
            .header("mcp-method", "tools/call")
            .header("mcp-name", &name);
        let meta = json!({
            "io.modelcontextprotocol/protocolVersion": "2026-07-28",
            "io.modelcontextprotocol/clientCapabilities": {},
        });
        let params = json!({"name": name, "arguments": {"call": id}, "_meta": meta});
        Some((request, json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params})))
    }
}

/// Reads a JSON body or an event stream, of either API.
fn read_response(response: &Response<Bytes>) -> AgentResponse {
    let body = String::from_utf8_lossy(response.body());
    let messages: Vec<Value> =
        body.lines().filter_map(|line| line.trim_start_matches("data:").parse().ok()).collect();
    let find = |pointers: &'static [&'static str]| {
        messages.iter().filter_map(move |message| pointers.iter().find_map(|at| message.pointer(at)))
    };
    let texts = find(&["/choices/0/message/content", "/choices/0/delta/content", "/result/content/0/text"]);
    let code = find(&["/error/data/code", "/error/code"]).next();
    let cache_status = response.headers().get("cache-status").and_then(|value| value.to_str().ok());
    AgentResponse {
        cache_status: cache_status.unwrap_or_default().to_owned(),
        text: texts.filter_map(Value::as_str).collect(),
        error: code.map(|code| code.as_str().map_or_else(|| code.to_string(), str::to_owned)),
    }
}

impl KeyOperator {
    /// Purges the cached route and each of its tenants in turn.
    pub fn start_purging(self) {
        self.operations.clone().spawn("purges", async move {
            let scopes =
                CACHE_TENANTS.into_iter().flat_map(|tenant| [None, Some(tenant)]).collect::<Vec<_>>();
            for (turn, tenant) in scopes.into_iter().cycle().enumerate() {
                self.operations.operator.host().sleep(PURGE_INTERVAL).await;
                let scope = json!({"route": CACHED_ROUTE, "tenant": tenant});
                let Some(done) = self.post::<ChangeResponse>(turn, "/v1/cache/purge", &scope).await else {
                    return;
                };
                let purge = ObservedPurge { tenant, epoch: done.epoch.0 };
                self.operations.recorder.write(|history| history.purges.push(purge));
            }
        });
    }
}
