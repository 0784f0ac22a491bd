//! A forwarded call: one full-duplex stream. The request is a head, data and a message end. The response is a reply
//! head, data, a message end and a tail; or a failure and a tail. Resetting the stream cancels the call. A cancelled
//! call still gets its tail.
//!
//! A call travels in the target's dialect. The serving side sends whole events in each data frame of an event stream,
//! so that the forwarding edge need not parse them.

use base::{Code, ModelName, Name, Priority, RequestId, Since, TenantName, Tokens};
use serde::{Deserialize, Serialize};

use crate::catalog::engine::ExtensionPath;
use crate::catalog::{Dialect, Operation, Residency, Timeouts};
use crate::ledger::{Outcome, Usage};

/// The upstreams that the receiving node should use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServeAt {
    /// The receiving edge's own replicas.
    Replicas,
    /// The provider whose credentials central holds.
    Provider,
}

/// The metadata of a forwarded call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallHead {
    pub request: RequestId,
    /// The attempt number, from 1.
    pub attempt: u16,
    pub tenant: TenantName,
    /// The key's name.
    pub key: Name,
    /// The physical model.
    pub model: ModelName,
    pub operation: Operation,
    pub serve_at: ServeAt,
    /// Whether the caller wants an event stream.
    pub stream: bool,
    /// Whether the gateway requested usage on its own, so that the usage event must be hidden from the client.
    pub hide_usage: bool,
    /// The timeouts, with `total_ms` set to the time that remains for the call.
    pub timeouts: Timeouts,
    /// Maximum wait for a slot when every instance is full; 0 rejects the call at once.
    pub queue_timeout_ms: u32,
    /// Headers for the upstream, hop-by-hop ones and credentials removed.
    pub headers: Vec<(String, Vec<u8>)>,
    /// W3C `traceparent` of the caller's side.
    pub traceparent: Option<String>,
    /// Upper bound of input plus output tokens, as far as known.
    pub tokens: u64,
    /// Queue priority.
    pub priority: Priority,
    /// The tenant's weight in queues.
    pub weight: u32,
    /// The dialect of the body. Only upstreams of that dialect are called, so a node whose configuration has another
    /// dialect calls none.
    pub dialect: Dialect,
    /// The regions that the call must stay in. The serving side checks them again.
    pub residency: Residency,
    /// Estimated input tokens.
    pub input: Tokens,
    /// A hash of the tenant and the conversation, for nodes that do not get `prompt`.
    pub session: Option<u64>,
    /// Set for the Responses dialect. Without it, a node of release 0.4 converts the response to a chat completion.
    #[serde(with = "Since::<2>")]
    pub native_responses: bool,
    /// Whether a call in the Responses dialect goes to its compaction endpoint.
    #[serde(with = "Since::<2>")]
    pub is_compaction: bool,
    /// Restricts the serving side's attempts for a call that is not a client's own request.
    #[serde(with = "Since::<2>")]
    pub purpose: CallPurpose,
    /// Tags that the replica must have. A provider has none. The serving side checks them again.
    #[serde(with = "Since::<2>")]
    pub replica_tags: crate::catalog::policy::replica::ReplicaTags,
    /// For a wildcard `model`, the part of the requested name that `*` stands for; for a model with LoRA adapters, the
    /// adapter's name. The serving side checks it again.
    #[serde(default, with = "Since::<2>")]
    pub wildcard_match: Option<String>,
    /// Maximum attempts of the serving side after its first; `None` is its default.
    #[serde(default, with = "Since::<2>")]
    pub retries: Option<u8>,
    /// Set if the call may share an upstream request with others.
    #[serde(default, with = "Since::<2>")]
    pub batch: Option<crate::catalog::policy::inference::BatchTerms>,
    /// The `timeouts` that the client lowered.
    #[serde(with = "Since::<2>")]
    pub shortened: crate::catalog::policy::ShortenedTimeouts,
    /// Empty if the call has only one possible target. Read it with [`CallHead::prompt_chain`].
    #[serde(with = "Since::<3>")]
    pub prompt: crate::prompt::PromptChain,
    /// The edge's choice among the provider's keys.
    #[serde(with = "Since::<3>")]
    pub keys: KeyChoice,
    /// Whether the request allows a distant node to keep its body for references. Its tenant must allow that too.
    #[serde(with = "Since::<3>")]
    pub may_retain: bool,
    /// Set if the provider is called with the client's own credential.
    #[serde(default, with = "Since::<4>")]
    pub credential: Option<Box<crate::client_credential::ForwardedCredential>>,
    /// Set for a line of a batch, which can wait and so leaves room for other calls: the tier that it is sent at.
    #[serde(default, with = "Since::<4>")]
    pub batch_line: Option<base::ServiceTier>,
}

/// The keys of a provider that suit a call. Unknown names are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChoice {
    /// The call takes the first of these that is available, and otherwise the next key in turn.
    pub preferred: Vec<Name>,
    /// The keys whose accounts cannot read the call's encrypted items.
    pub excluded: Vec<Name>,
}

/// The reason why an edge makes a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallPurpose {
    /// A client's request.
    #[default]
    Request,
    /// The rest of a stream. It is not sent to these replicas, which failed during that stream.
    Continuation(Vec<Name>),
    /// A copy of a request, which gets one attempt.
    Shadow,
    /// A message for an MCP server.
    Mcp(Box<McpCall>),
    /// A client's request on a passthrough route.
    Passthrough(#[serde(with = "base::Only::<3>")] Box<RequestLine>),
    /// A client's streamed request that the provider is asked to run in the background.
    Background(#[serde(with = "base::Only::<3>")] BackgroundMode),
    /// A client's request of the operation `extension`, with its path.
    Extension(#[serde(with = "base::Only::<4>")] String),
    /// The rest of a background response that another call has started. The body is not sent to the provider.
    Resumption(#[serde(with = "base::Only::<4>")] Box<ProviderResponse>),
}

/// A response that a provider runs in the background.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderResponse {
    /// The provider's id for it.
    pub id: String,
    /// The name of the key whose account has it.
    pub key: Option<Name>,
}

/// The method and target of a request whose operation has no path of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestLine {
    pub method: String,
    /// The path below the upstream's URL, and the query.
    pub target: String,
    /// The only replica that may get the request.
    #[serde(default, with = "Since::<5>")]
    pub replica: Option<Name>,
}

/// The way in which a client follows its background response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackgroundMode {
    /// The request had no `stream`.
    Polled,
    /// The request had `stream: true`.
    Streamed,
}

/// The handling of a message for an MCP server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpCall {
    /// The kind of message.
    pub kind: McpCallKind,
    /// The only upstream that may get the message, if it belongs to a session.
    pub owner: Option<SessionOwner>,
    /// The headers that the gateway wrote, as one `name:value` line each.
    pub headers: String,
    /// Set if the server is told about callers. It is empty in the gateway's own messages.
    #[serde(default, with = "Since::<3>")]
    pub caller: Option<McpCaller>,
    /// Set within one attempt, after the server redirected to its URL with or without a final slash.
    #[serde(skip)]
    pub is_redirected: bool,
}

/// The facts about a caller that go to an MCP server. `Debug` shows none of them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpCaller {
    /// Names and values of headers.
    pub headers: Vec<(String, String)>,
    /// Set if the server needs the caller's JWT. The text is empty if the caller has none.
    pub token: Option<(crate::catalog::policy::mcp::McpTokenUse, String)>,
}

impl std::fmt::Debug for McpCaller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("McpCaller(..)")
    }
}

/// The kinds of messages for an MCP server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum McpCallKind {
    /// A tool call, which is never sent again once a server may have it.
    ToolCall,
    /// A client's request without side effects, such as reading a resource.
    Read,
    /// A handshake, a request for a list, a notification or a response.
    Control,
    /// The GET that opens a session's event stream.
    Listen,
    /// The DELETE that ends a session.
    Close,
}

/// The upstream that has an MCP session or a stored response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionOwner {
    /// The replica of this name.
    Replica(Name),
    /// The provider, with the name of the key that opened the session.
    Provider(Option<Name>),
}

impl CallHead {
    /// Set if the call is for an MCP server.
    pub fn mcp(&self) -> Option<&McpCall> {
        if let CallPurpose::Mcp(call) = &self.purpose { Some(call) } else { None }
    }

    /// Set if the call is on a passthrough route.
    pub fn passthrough(&self) -> Option<&RequestLine> {
        if let CallPurpose::Passthrough(line) = &self.purpose { Some(line) } else { None }
    }

    /// The path of a call of the operation `extension`, if it is an allowed one.
    pub fn extension(&self) -> Option<ExtensionPath> {
        if let CallPurpose::Extension(path) = &self.purpose { ExtensionPath::find(path) } else { None }
    }

    /// Whether the server answers with its tokenizer alone.
    pub fn only_tokenizes(&self) -> bool {
        self.extension().is_some_and(ExtensionPath::is_tokenizer)
    }

    /// Whether the call may be sent again after an upstream may have received it.
    pub fn is_repeatable(&self) -> bool {
        self.mcp().is_none_or(|call| call.kind != McpCallKind::ToolCall)
            && self.passthrough().is_none_or(|line| line.method == "GET")
    }

    /// Whether the call counts against a replica's limits. An idle event stream must not take the slot of a tool call,
    /// and the answer that a running tool waits for must not queue behind that tool.
    pub fn takes_slot(&self) -> bool {
        self.mcp().is_none_or(|call| matches!(call.kind, McpCallKind::ToolCall | McpCallKind::Read))
    }

    /// Whether the response starts as soon as the input is processed, rather than after all output is generated.
    pub const fn responds_early(&self) -> bool {
        self.stream
            || matches!(
                self.operation,
                Operation::Embeddings | Operation::Rerank | Operation::Moderations | Operation::Extension
            )
    }
}

/// The head of the upstream's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHead {
    /// HTTP status.
    pub status: u16,
    /// The headers that the caller may see.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The name of the provider key that was used.
    pub provider_key: Option<Name>,
    /// The replica that has answered, if it may have stored the response.
    #[serde(default, with = "Since::<5>")]
    pub replica: Option<Name>,
}

/// An error before the response began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallFailure {
    pub code: Code,
    /// The cause and a hint for the client, without secrets or internals.
    pub message: String,
    /// The upstream's HTTP status, if any.
    pub upstream_status: Option<u16>,
    /// The upstream's error body, if the client caused the error and may see it; at most 64 KiB.
    pub body: Option<Vec<u8>>,
    pub retry_after_ms: Option<u32>,
}

/// The call's result at the serving side; always the last frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTail {
    pub outcome: Outcome,
    /// The error code, unless the call succeeded.
    pub code: Option<Code>,
    /// The usage that the upstream reported.
    pub usage: Option<Usage>,
    /// Whether the upstream may have started work: false only when it certainly did not.
    pub reached_upstream: bool,
    /// Attempts at the serving side, in order.
    pub hops: Vec<Hop>,
    /// Of an unfinished stream: bytes of text after the upstream's last report. `usage` counts each as an output token.
    #[serde(default, with = "Since::<2>")]
    pub unreported_bytes: Option<u64>,
    /// The paths of the counters in the upstream's usage that the serving node does not know.
    #[serde(with = "Since::<3>")]
    pub unknown_counters: Vec<String>,
    /// The upstream's reason for failing a stream that had started, if the request is at fault.
    #[serde(default, with = "Since::<4>")]
    pub reason: Option<Box<str>>,
}

impl CallTail {
    /// The tail of a call for which no usage was reported.
    pub const fn without_usage(
        outcome: Outcome,
        code: Option<Code>,
        reached_upstream: bool,
        hops: Vec<Hop>,
    ) -> Self {
        Self {
            outcome,
            code,
            usage: None,
            reached_upstream,
            hops,
            unreported_bytes: None,
            unknown_counters: Vec::new(),
            reason: None,
        }
    }
}

/// Details of a failed attempt. Shown to operators, never to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptNote {
    /// The attempt's index among the hops of its exchange, from 0.
    pub hop: u16,
    /// The upstream's HTTP status, if any.
    pub status: Option<u16>,
    /// The upstream's error message, truncated and with possible secrets redacted; empty if there was none.
    pub message: String,
    /// The usage that the upstream reported despite the failure.
    #[serde(default, with = "Since::<2>")]
    pub usage: Option<Usage>,
    /// The id that the upstream gave to the request.
    #[serde(default, with = "Since::<2>")]
    pub request_id: Option<String>,
    /// Whether the account has reached a quota of all its models, as when it has no credit.
    #[serde(default, with = "Since::<4>")]
    pub is_account_limit: bool,
}

/// One attempt at an upstream, or at a node that reported nothing about its own attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hop {
    /// The node that made the attempt.
    pub node: Name,
    /// The replica, provider or node that was called.
    pub upstream: Name,
    /// The name of the provider key that was used.
    pub key: Option<Name>,
    /// The HTTP status or the error code.
    pub result: Result<u16, Code>,
    /// Time from the attempt's start until a connection was available.
    pub connected_us: u32,
    /// Time until the first body byte; `None` if none arrived.
    pub first_byte_us: Option<u32>,
    /// Time until the attempt ended.
    pub total_us: u32,
}
