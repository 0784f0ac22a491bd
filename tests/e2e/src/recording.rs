//! A server that records every request and always sends the same response.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use runtime::{Host, Lock};
use test_kit::{Handler, TestServer, body, response};

/// Headers and body of a received request.
pub type RecordedRequest = (HeaderMap, Bytes);

/// A running recording server, stopped on drop.
#[derive(Debug)]
pub struct RecordingServer {
    /// Where it listens.
    pub url: String,
    asked: Arc<Lock<Vec<RecordedRequest>>>,
    _server: TestServer,
}

impl RecordingServer {
    /// Starts a server whose every answer is `body` of `content_type`.
    pub async fn start(content_type: &'static str, body: &'static str) -> Self {
        let asked = Arc::<Lock<Vec<RecordedRequest>>>::default();
        let remembered = Arc::clone(&asked);
        let handler = Handler::immediate(move |request| {
            let (head, sent) = request.into_parts();
            remembered.lock().push((head.headers, sent));
            response(200, content_type, body::full(body))
        });
        let server = TestServer::start(&Host::real(), handler.without_polls()).await;
        Self { url: server.url(), asked, _server: server }
    }

    /// What it was asked, in order.
    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.asked.lock().clone()
    }
}
