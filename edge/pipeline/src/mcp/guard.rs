//! Applies a caller's guardrails and content log to whole JSON-RPC messages, in both directions.

use std::sync::Arc;

use bytes::Bytes;
use content::BodyKind;
use edge_front::rejection::Rejection;
use edge_stages::guardrails::CallPolicy;
use wire::catalog::Operation;

/// The guardrails of one request. Each check returns the masked copy, or `None` if nothing changes.
#[derive(Clone, Debug, Default)]
pub(super) struct MessageGuard(pub(super) Option<Arc<CallPolicy>>);

impl MessageGuard {
    /// Checks a client's message.
    pub(super) async fn check_input(&self, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        self.check(BodyKind::Request(Operation::Mcp), message).await
    }

    /// Checks a message on which a tool of `server` acts.
    pub(super) async fn check_tool_input(
        &self,
        server: &str,
        message: &Bytes,
    ) -> Result<Option<Bytes>, Rejection> {
        let Some((masked, policy)) = self.check_input(message).await?.zip(self.0.as_ref()) else {
            return Ok(None);
        };
        Box::pin(policy.restore_for_tool(server, masked)).await.map(Some)
    }

    /// Checks a server's message, and restores the request's values in it.
    pub(super) async fn check_output(&self, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        let checked = self.check(BodyKind::Response(Operation::Mcp), message).await?;
        let Some(policy) = self.0.as_ref().filter(|_policy| !message.is_empty()) else { return Ok(checked) };
        Ok(policy.restore_body(checked.as_ref().unwrap_or(message)).await?.or(checked))
    }

    /// Checks an event that the gateway wrote, whose message is on its last line. Returns the event to send.
    pub(super) async fn filter_event(&self, event: Bytes) -> Result<Bytes, Rejection> {
        let Some(start) = self.0.as_ref().and_then(|_policy| memchr::memchr(b'{', &event)) else {
            return Ok(event);
        };
        Ok(match self.check_output(&event.slice(start..event.trim_ascii_end().len())).await? {
            Some(masked) => [&*event.slice(..start), &masked, b"\n\n"].concat().into(),
            None => event,
        })
    }

    async fn check(&self, kind: BodyKind, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        let Some(policy) = self.0.as_ref().filter(|_policy| !message.is_empty()) else { return Ok(None) };
        let checked = Box::pin(policy.check_body(kind, message)).await;
        let sent = checked.as_ref().ok().and_then(Option::as_ref).unwrap_or(message);
        Box::pin(policy.log_mcp_message(kind, sent, checked.is_err())).await;
        checked
    }
}
