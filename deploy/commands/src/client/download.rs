//! A response that is streamed instead of buffered.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use runtime::{AbortOnDrop, Host};

use super::{NodeRequestError, RESPONSE_TIMEOUT, timed_out};
use crate::failure::{CliError, ExitReason};

/// Longest silence within a body.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of an error response, in bytes.
const MAX_ERROR_BYTES: usize = 1024 * 1024;

/// A response whose body is still arriving.
pub struct Download {
    pub(super) host: Host,
    pub(super) node: String,
    pub(super) body: Incoming,
    pub(super) _connection: AbortOnDrop<hyper::Result<()>>,
}

impl Download {
    /// The next bytes of the body; `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, CliError> {
        let why = match self.host.timeout(CHUNK_TIMEOUT, self.body.frame()).await {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(frame))) => return Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => NodeRequestError::from(&error),
            Err(elapsed) => timed_out(elapsed),
        };
        let message = format!("the transfer from {} broke off: {}", self.node, why.message);
        Err(CliError::new(ExitReason::Unreachable, message))
    }

    /// The body of an error response; empty if it cannot be read.
    pub(super) async fn error_body(&mut self) -> Bytes {
        let body = self
            .host
            .timeout(RESPONSE_TIMEOUT, Limited::new(&mut self.body, MAX_ERROR_BYTES).collect())
            .await;
        body.ok().and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default()
    }
}
