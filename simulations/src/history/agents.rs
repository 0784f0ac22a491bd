//! Observations of agents: the clients of MCP tools and of a route with a cache and guardrails.

use base::Mono;

/// The price of every tool call, in nano-dollars.
pub const TOOL_PRICE: u64 = 10_000_000;
/// The tenants that call tools, each with the number of calls that its strict budget pays for.
pub const TOOL_TENANTS: [(&str, u64); 2] = [("tools-small", 120), ("tools-large", 100_000)];
/// The output cap of every chat request.
pub const AGENT_MAX_TOKENS: u64 = 16;
/// A guardrail blocks the requests that have this word.
pub const BLOCKED_WORD: &str = "classified";
/// A guardrail blocks the responses that have this text: those to every call whose number ends in 7.
pub const BLOCKED_ANSWER: &str = "7 by ";
/// A guardrail masks this address reversibly. A model server repeats only its placeholder.
pub const MASKED_ADDRESS: &str = "a.long.name@example.com";

/// An agent's request as the agent saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentCall {
    /// The number in its trace id, which its server also gets.
    pub id: u64,
    /// The tenant whose key it has.
    pub tenant: &'static str,
    /// The edge that it was sent to.
    pub edge: String,
    /// The prompt of a chat request; `None` for a tool call.
    pub prompt: Option<String>,
    /// The length of its body.
    pub body_bytes: u64,
    /// When it was sent.
    pub sent: Mono,
    /// When the agent had the response or disconnected.
    pub ended: Mono,
    /// `None` if the agent disconnected or lost its connection.
    pub response: Option<AgentResponse>,
}

/// A response that was read to its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentResponse {
    /// The header `Cache-Status`, or empty.
    pub cache_status: String,
    /// The text of the model or the tool.
    pub text: String,
    /// The code of its error or error event.
    pub error: Option<String>,
}

/// A tool call that an MCP server started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolRun {
    /// The call's number.
    pub call: u64,
    /// The machine that sent it.
    pub by: Option<String>,
}

/// A purge of the cache that central acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedPurge {
    /// `None` for all tenants.
    pub tenant: Option<&'static str>,
    /// The epoch that it made.
    pub epoch: u64,
}

impl AgentCall {
    /// The number of the call for which a server wrote the response.
    pub fn origin(&self) -> Option<u64> {
        self.response.as_ref()?.text.strip_prefix("call-")?.split_once(' ')?.0.parse().ok()
    }

    /// The code of the error that it got.
    pub fn error(&self) -> Option<&str> {
        self.response.as_ref()?.error.as_deref()
    }

    /// Whether its `Cache-Status` has `parameter`.
    pub fn has_cache_status(&self, parameter: &str) -> bool {
        self.response
            .iter()
            .flat_map(|response| response.cache_status.split("; "))
            .any(|own| own == parameter)
    }

    /// Whether its prompt has [`BLOCKED_WORD`].
    pub fn has_blocked_word(&self) -> bool {
        self.prompt.as_ref().is_some_and(|prompt| prompt.contains(BLOCKED_WORD))
    }
}

impl super::History {
    /// The agents' tool calls.
    pub fn tool_calls(&self) -> impl Iterator<Item = &AgentCall> {
        self.agent_calls.values().filter(|call| call.prompt.is_none())
    }

    /// The agents' chat requests.
    pub fn cacheable_calls(&self) -> impl Iterator<Item = &AgentCall> {
        self.agent_calls.values().filter(|call| call.prompt.is_some())
    }

    /// The requests that model servers received for the call numbered `id`.
    pub fn attempts(&self, id: u64) -> impl Iterator<Item = &super::ServedRequest> {
        self.served.iter().filter(move |served| served.call == Some(id))
    }
}
