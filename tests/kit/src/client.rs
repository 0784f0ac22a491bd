//! A client connection of HTTP/1.1 or HTTP/2 over any byte stream, and a fully read response.

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use runtime::{AbortOnDrop, BoxFuture, ByteStream, Host, Task};

use crate::body::{self, Body};
use crate::executor::HostExecutor;

type HttpFuture<'a, T> = BoxFuture<'a, hyper::Result<T>>;

/// A client connection. It stays open until it is dropped and its responses have ended.
#[derive(Debug)]
pub struct Connection {
    sender: Sender,
    /// Drives the connection. How that ends shows in the responses.
    task: Option<Task<()>>,
    _closing: Option<AbortOnDrop<()>>,
}

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Connection {
    /// Opens an HTTP/1.1 connection, which may be upgraded.
    pub fn http1(host: &Host, stream: ByteStream) -> HttpFuture<'_, Self> {
        Box::pin(async move {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            let task = host.spawn("http client", async move { drop(connection.with_upgrades().await) });
            Ok(Self { sender: Sender::Http1(sender), task: Some(task), _closing: None })
        })
    }

    /// Opens an HTTP/2 connection. Its requests need absolute URIs.
    pub fn http2(host: &Host, stream: ByteStream) -> HttpFuture<'_, Self> {
        Box::pin(async move {
            let handshake = http2::handshake(HostExecutor(host.clone()), TokioIo::new(stream));
            let (sender, connection) = handshake.await?;
            let task = host.spawn("http client", async move { drop(connection.await) });
            Ok(Self { sender: Sender::Http2(sender), task: Some(task), _closing: None })
        })
    }

    /// Makes a drop close an HTTP/1.1 connection at once, even during a response.
    pub fn close_on_drop(self) -> Self {
        Self { sender: self.sender, task: None, _closing: self.task.map(Task::abort_on_drop) }
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    /// Waits until the connection can take another request.
    pub fn ready(&mut self) -> HttpFuture<'_, ()> {
        match &mut self.sender {
            Sender::Http1(sender) => Box::pin(sender.ready()),
            Sender::Http2(sender) => Box::pin(sender.ready()),
        }
    }

    /// Sends a request at once. The future resolves to the response, with its body unread.
    pub fn send(&mut self, request: Request<Full<Bytes>>) -> HttpFuture<'static, Response<Incoming>> {
        self.send_streaming(request.map(body::from_full))
    }

    /// Like [`Self::send`], with any body.
    pub fn send_streaming(&mut self, request: Request<Body>) -> HttpFuture<'static, Response<Incoming>> {
        match &mut self.sender {
            Sender::Http1(sender) => Box::pin(sender.send_request(request)),
            Sender::Http2(sender) => Box::pin(sender.send_request(request)),
        }
    }

    /// Sends a request once the connection is ready, and reads the whole response.
    pub fn exchange(&mut self, request: Request<Full<Bytes>>) -> HttpFuture<'_, TestResponse> {
        Box::pin(async move {
            self.ready().await?;
            TestResponse::read(self.send(request).await?).await
        })
    }
}

/// A fully read response.
#[derive(Clone, Debug)]
pub struct TestResponse {
    pub status: StatusCode,
    /// The headers and the trailers.
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    /// Reads the rest of a response.
    pub fn read(response: Response<Incoming>) -> HttpFuture<'static, Self> {
        Box::pin(async move {
            let (mut head, body) = response.into_parts();
            let body = body.collect().await?;
            head.headers.extend(body.trailers().cloned().unwrap_or_default());
            Ok(Self { status: head.status, headers: head.headers, body: body.to_bytes() })
        })
    }

    /// The body, which must be UTF-8.
    pub fn text(&self) -> String {
        String::from_utf8(self.body.to_vec()).unwrap()
    }

    /// The body, which must be JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error} in {:?}", String::from_utf8_lossy(&self.body)))
    }

    /// The code of an error in OpenAI's shape; empty for other JSON.
    pub fn code(&self) -> String {
        self.json()["error"]["code"].as_str().unwrap_or_default().to_owned()
    }

    /// The status and code of an edge's error, which must have OpenAI's shape and a request id.
    pub fn error(&self) -> (u16, String) {
        assert!(self.headers["x-request-id"].to_str().unwrap().starts_with("req_"));
        let error = &self.json()["error"];
        assert!(!error["message"].as_str().unwrap().is_empty());
        assert!(error["type"].is_string());
        (self.status.as_u16(), error["code"].as_str().unwrap().to_owned())
    }
}
