//! The pipeline's forms of a message for an MCP server. The `mcp` crate has read and written it already.

use std::time::Duration;

use base::{Name, Priority, RequestId, TenantName, Tokens};
use bytes::Bytes;
use dialect::openai::ScannedRequest;
use edge_core::plan::TargetAttempt;
use edge_front::ingress::CallTarget;
use mcp::{ServerName, UpstreamRequest};
use wire::call::{CallHead, CallPurpose, McpCall, McpCallKind, McpCaller, ServeAt};
use wire::catalog::{Operation, Residency, Timeouts};

use super::{ParsedCall, timeouts};

/// The longest life of one GET at a server, in milliseconds. The edge then sends another.
const LISTEN_MS: u32 = 300_000;

/// On whose behalf a message is sent.
#[derive(Clone, Debug)]
pub struct McpSender {
    pub request: RequestId,
    pub tenant: TenantName,
    pub key: Name,
    pub priority: Priority,
    pub weight: u32,
    pub residency: Residency,
    /// Set if the server is told about callers.
    pub caller: Option<McpCaller>,
}

/// A message for a server.
#[derive(Clone, Copy, Debug)]
pub struct McpMessage<'a> {
    pub sender: &'a McpSender,
    pub kind: McpCallKind,
    pub request: &'a UpstreamRequest,
}

impl ParsedCall {
    /// A client's request to `server`, as admission sees it: it has no tokens and no optional features.
    pub fn of_mcp(target: &CallTarget, server: &ServerName, body: Bytes) -> Self {
        Self::unread(target, server.as_str(), body)
    }

    /// A request for the model `name` whose body is not parsed.
    pub fn unread(target: &CallTarget, name: &str, body: Bytes) -> Self {
        let mut scanned = ScannedRequest::default();
        scanned.model.push_str(name);
        Self::of_scanned(target, body.into(), scanned)
    }
}

impl McpMessage<'_> {
    /// The head of an attempt that starts after `elapsed`; `None` if the server's total timeout has passed.
    pub fn head(
        self,
        attempt: &TargetAttempt,
        elapsed: Duration,
        queue_timeout: Duration,
    ) -> Option<CallHead> {
        let Self { sender, kind, request } = self;
        let model = &attempt.candidate.model;
        let configured = match kind {
            McpCallKind::Listen => {
                Timeouts { total_ms: LISTEN_MS, connect_ms: model.timeouts.connect_ms, ..Timeouts::default() }
            }
            _other => model.timeouts,
        };
        Some(CallHead {
            purpose: CallPurpose::Mcp(Box::new(McpCall {
                kind,
                owner: request.owner.clone(),
                headers: request.header_lines(),
                caller: self.sender.caller.clone(),
                is_redirected: false,
            })),
            ..sender.head(attempt, configured, elapsed, queue_timeout)?
        })
    }
}

impl McpSender {
    /// The head of an attempt without tokens and without a purpose; `None` if its total timeout has passed.
    pub fn head(
        &self,
        attempt: &TargetAttempt,
        configured: Timeouts,
        elapsed: Duration,
        queue_timeout: Duration,
    ) -> Option<CallHead> {
        let model = &attempt.candidate.model;
        Some(CallHead {
            request: self.request,
            attempt: 1,
            tenant: self.tenant.clone(),
            key: self.key.clone(),
            model: model.name.clone(),
            operation: Operation::Mcp,
            serve_at: if attempt.path.is_provider() { ServeAt::Provider } else { ServeAt::Replicas },
            stream: false,
            hide_usage: false,
            timeouts: timeouts::for_attempt(configured, Operation::Mcp, false, elapsed)?,
            queue_timeout_ms: u32::try_from(queue_timeout.as_millis()).unwrap_or(u32::MAX),
            headers: Vec::new(),
            traceparent: None,
            tokens: 0,
            priority: self.priority,
            weight: self.weight,
            dialect: model.dialect,
            residency: self.residency.clone(),
            input: Tokens(0),
            session: None,
            prompt: Default::default(),
            keys: Default::default(),
            native_responses: Default::default(),
            is_compaction: Default::default(),
            batch_line: Default::default(),
            purpose: Default::default(),
            replica_tags: Default::default(),
            wildcard_match: Default::default(),
            retries: Default::default(),
            batch: Default::default(),
            shortened: Default::default(),
            may_retain: Default::default(),
            credential: Default::default(),
        })
    }
}
