//! A simple client for edges: one cleartext HTTP/1.1 connection per call.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use runtime::Host;

use crate::deployment::CALLS;
use crate::http::{ExchangeError, exchange};

/// Longer than any call that a scenario waits for.
const PATIENCE: Duration = Duration::from_secs(60);

/// A client on its own host.
#[derive(Clone, Debug)]
pub struct SimClient {
    host: Host,
    key: String,
}

impl SimClient {
    /// A caller on `host` that shows `key`.
    pub fn new(host: Host, key: &str) -> Self {
        Self { host, key: key.to_owned() }
    }

    /// Its host.
    pub const fn host(&self) -> &Host {
        &self.host
    }

    /// Asks `model` where it is, at the edge called `edge`.
    ///
    /// # Errors
    /// [`ExchangeError`] when there is no whole answer.
    pub async fn chat(&self, edge: &str, model: &str, stream: bool) -> Result<EdgeResponse, ExchangeError> {
        let body = format!(
            r#"{{"model":"{model}","stream":{stream},"messages":[{{"role":"user","content":"Where are you?"}}]}}"#
        );
        let answer = self.post(edge, CALLS, "/v1/chat/completions", body).await?;
        let text = String::from_utf8_lossy(answer.body()).into_owned();
        Ok(EdgeResponse { status: answer.status().as_u16(), text })
    }

    /// Posts `body` to `path` of the edge called `edge`.
    ///
    /// # Errors
    /// [`ExchangeError`] when there is no whole answer.
    pub async fn post(
        &self,
        edge: &str,
        port: u16,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Response<Bytes>, ExchangeError> {
        let request = Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
        self.send(edge, port, request, body.into()).await
    }

    /// Sends any request to the edge called `edge`.
    pub(crate) async fn send(
        &self,
        edge: &str,
        port: u16,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<Response<Bytes>, ExchangeError> {
        let request = request
            .header(http::header::HOST, edge)
            .header(http::header::AUTHORIZATION, format!("Bearer {}", self.key))
            .body(Full::new(body))
            .map_err(ExchangeError::broken("making the request"))?;
        let host = self.host.clone();
        let edge = edge.to_owned();
        let calling = self.host.spawn("call", async move {
            let stream = host.connect(&edge, port).await;
            let stream = stream.map_err(ExchangeError::broken("connecting to the edge"))?;
            exchange(&host, stream, request, PATIENCE).await
        });
        calling.await?
    }
}

/// Status and body of an edge's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeResponse {
    /// HTTP status.
    pub status: u16,
    /// The body.
    pub text: String,
}

impl EdgeResponse {
    /// The code of an error in OpenAI's shape; empty when there is none.
    pub fn code(&self) -> String {
        let body: serde_json::Value = serde_json::from_str(&self.text).unwrap_or_default();
        let code = body.pointer("/error/code").and_then(serde_json::Value::as_str);
        code.unwrap_or_default().to_owned()
    }
}
