//! The HTTP client of the edges' registration endpoints.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use egress::{HttpClient, Origin, UpstreamTls};
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use runtime::Host;
use serde_json::Value;
use wire::catalog::{ProxyChoice, Transport};

use crate::failure::{CliError, ExitReason};

const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// A request failed at every edge, or one edge refused it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EdgeError {
    /// The edge's error code; empty if no edge's response arrived.
    pub(super) code: String,
    pub(super) message: String,
}

impl EdgeError {
    /// Whether the same request will always fail. `not_found` comes from a URL with a wrong path.
    pub(super) fn is_permanent(&self) -> bool {
        ["invalid_api_key", "missing_api_key", "forbidden", "invalid_request", "body_too_large", "not_found"]
            .contains(&self.code.as_str())
    }

    /// Whether another edge would give the same answer. One that is cut off from central may not know a new token.
    fn is_final(&self) -> bool {
        ["not_registered", "registration_conflict", "probe_failed"].contains(&self.code.as_str())
    }
}

/// Sends requests to the first edge that serves them.
pub(super) struct EdgeClient {
    http: HttpClient,
    origins: Vec<Origin>,
    /// The index of the edge that answered last, which is tried first.
    preferred: Cell<usize>,
    authorization: String,
}

impl EdgeClient {
    pub(super) fn new(
        host: &Host,
        tls: &UpstreamTls,
        urls: &[String],
        token: &str,
    ) -> Result<Self, CliError> {
        let origin = |url: &String| {
            let origin = url.trim_end_matches('/').trim_end_matches("/v1").parse::<Origin>().ok();
            origin.filter(|origin| origin.transport() == Transport::Http).ok_or_else(|| {
                CliError::new(ExitReason::Usage, "--edge is not the URL of an edge")
                    .hint("write it like https://eu.gateway.example")
            })
        };
        Ok(Self {
            http: HttpClient::new(host, Some(tls.clone())),
            origins: urls.iter().map(origin).collect::<Result<_, _>>()?,
            preferred: Cell::new(0),
            authorization: format!("Bearer {token}"),
        })
    }

    /// `timeout` applies to each edge. The error is permanent only if it is so at every edge.
    pub(super) async fn post(
        &self,
        action: &str,
        body: &Value,
        timeout: Duration,
    ) -> Result<Value, EdgeError> {
        let mut failure: Option<EdgeError> = None;
        let in_turn = self.origins.iter().enumerate().cycle().skip(self.preferred.get());
        for (index, origin) in in_turn.take(self.origins.len()) {
            match self.post_to(origin, action, body, timeout).await {
                Err(error) if !error.is_final() => {
                    failure = failure.filter(|first| !first.is_permanent()).or(Some(error));
                }
                answer => {
                    self.preferred.set(index);
                    return answer;
                }
            }
        }
        Err(failure
            .unwrap_or_else(|| EdgeError { code: String::new(), message: "no edge was given".to_owned() }))
    }

    async fn post_to(
        &self,
        origin: &Origin,
        action: &str,
        body: &Value,
        timeout: Duration,
    ) -> Result<Value, EdgeError> {
        let failed = |why: &dyn std::fmt::Display| EdgeError {
            code: String::new(),
            message: format!("the edge at {}:{}: {why}", origin.host(), origin.port()),
        };
        let request = Request::post(format!("/v1/replicas/{action}"))
            .header(AUTHORIZATION, self.authorization.as_bytes())
            .header(CONTENT_TYPE, "application/json")
            .body(Bytes::from(body.to_string()))
            .map_err(|error| failed(&error))?;
        // Edges call a replica directly, so the two share a network.
        let call = self.http.request(origin, request).proxy(ProxyChoice::Direct).timeout(timeout);
        let response =
            call.max_bytes(MAX_RESPONSE_BYTES).send().await.map_err(|error| failed(&error.kind))?;
        let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let text = |pointer| json.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        match text("/error/code").zip(text("/error/message")) {
            Some((code, message)) => Err(EdgeError { code, message }),
            None if response.status().is_success() && text("/name").is_some() => Ok(json),
            None => Err(failed(&format_args!("an unexpected response with status {}", response.status()))),
        }
    }
}
