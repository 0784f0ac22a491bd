//! The HTTP responses of the MCP gateway.

use base::Code;
use dialect::ClientApi;
use edge_front::ingress::ResponseBody;
use edge_front::ingress::event_stream::disable_buffering;
use edge_front::rejection::Rejection;
use edge_route::context::NodeContext;
use egress::CallError;
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use mcp::{McpError, Reply, ReplyTo, ServerName};
use wire::call::CallFailure;

use crate::mcp_servers::link::SESSION_ID;

pub(super) type McpResult<T> = Result<T, RefusalError>;

/// The reason why the gateway answers a request with an error.
#[derive(Debug)]
pub(super) enum RefusalError {
    /// The protocol prescribes the error.
    Protocol(McpError),
    /// A limit, a budget, a guardrail or a failure.
    Gateway(Box<Rejection>),
}

impl RefusalError {
    /// The error for a failed dispatch. It has none of the server's text, and it says whether a retry is safe.
    pub(super) fn of_failure(server: &ServerName, failed: &CallError, may_have_run: bool) -> Self {
        let CallFailure { code, upstream_status, retry_after_ms, .. } = failed.failure;
        if code == Code::Forbidden && upstream_status.is_none() {
            return Rejection::new(
                code,
                format!("The MCP server {server} cannot be used: {}.", failed.failure.message),
            )
            .into();
        }
        let problem = match (upstream_status, code) {
            (Some(status), _) => format!("answered with HTTP status {status}"),
            (None, Code::UpstreamTimeout | Code::DeadlineExceeded) => "did not answer in time".to_owned(),
            (None, Code::ModelOverloaded | Code::QueueFull | Code::RateLimited) => {
                "is at its limit".to_owned()
            }
            (None, _) if may_have_run => "did not send a complete and valid response".to_owned(),
            (None, _) => "is unavailable".to_owned(),
        };
        let effect = if may_have_run { "The tool may have run." } else { "The request can be sent again." };
        let message = format!("The MCP server {server} {problem}. {effect}");
        let retry_after_ms = retry_after_ms.filter(|_| !may_have_run);
        Rejection::from(CallFailure { code, message, upstream_status, body: None, retry_after_ms }).into()
    }

    /// The form for records. A protocol error's message is left out, since it may repeat the client's text.
    pub(super) fn to_rejection(&self) -> Rejection {
        match self {
            Self::Protocol(error) => {
                let code = if error.is_internal() { Code::NoTarget } else { Code::InvalidRequest };
                Rejection::new(code, format!("The MCP request was refused with {error}."))
            }
            Self::Gateway(rejection) => Rejection::clone(rejection),
        }
    }

    pub(super) fn into_response(self, node: &NodeContext, reply_to: &ReplyTo) -> Response<ResponseBody> {
        match self {
            Self::Protocol(error) => response(&error.reply()),
            Self::Gateway(rejection) => rejection_response(node, *rejection, reply_to),
        }
    }
}

impl From<McpError> for RefusalError {
    fn from(error: McpError) -> Self {
        Self::Protocol(error)
    }
}

impl From<Rejection> for RefusalError {
    fn from(rejection: Rejection) -> Self {
        Self::Gateway(Box::new(rejection))
    }
}

/// Counts a rejection, and returns it as a JSON-RPC error with its usual headers.
pub fn rejection_response(
    node: &NodeContext,
    rejection: Rejection,
    reply_to: &ReplyTo,
) -> Response<ResponseBody> {
    node.metrics.record_rejection(rejection.code());
    let mut response = response(&reply_to.refusal(rejection.code(), rejection.message()).reply());
    *response.headers_mut() = rejection.response(ClientApi::Openai).into_parts().0.headers;
    response
}

pub(super) fn response(reply: &Reply) -> Response<ResponseBody> {
    let body = reply.body.to_bytes();
    let media_type = (!body.is_empty()).then(|| (CONTENT_TYPE, HeaderValue::from_static("application/json")));
    let session = reply.session_id.as_ref().and_then(|id| Some((SESSION_ID, id.as_str().try_into().ok()?)));
    let allowed = (reply.status == 405).then(|| (ALLOW, HeaderValue::from_static("POST")));
    let mut response = Response::new(ResponseBody::buffered(body));
    *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().extend([media_type, session, allowed].into_iter().flatten());
    response
}

pub(super) fn event_stream(body: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    disable_buffering(response.headers_mut());
    response
}
