//! The response on a passthrough route, which reaches the client unparsed.

use http::HeaderMap;
use http::response::Parts;
use upstream::HealthSignal;

use super::opaque::{BodyReader, OpaqueStream};
use super::source::BodySource;
use super::{AttemptProgress, ExchangeError, ResponseContent, UpstreamAttempt};
use crate::credential::RequestAuth;

/// The headers that clients need beyond those of a model's response: for redirects, polling and stored files.
const HEADERS: [&str; 5] =
    ["content-encoding", "location", "openai-poll-after-ms", "operation-location", "retry-after"];

/// Whether a status concerns the client's request. The others concern the gateway's key or the upstream's health.
pub(super) const fn is_for_client(status: u16) -> bool {
    matches!(status, 200..500) && !matches!(status, 401 | 402 | 407 | 429)
}

pub(super) fn copy_headers(from: &HeaderMap, to: &mut HeaderMap) {
    for name in HEADERS {
        if let Some(value) = from.get(name) {
            to.insert(name, value.clone());
        }
    }
}

impl UpstreamAttempt<'_> {
    /// Streams a successful response, whatever its size. Any other is read whole, since it may quote the credential.
    pub(super) async fn read_passthrough(
        &self,
        source: Box<BodySource>,
        head: &Parts,
        auth: Option<&RequestAuth>,
        progress: &mut AttemptProgress,
    ) -> Result<ResponseContent, ExchangeError> {
        let mut reader = BodyReader::new(source, None);
        progress.first_byte = Some(self.now());
        if head.status.is_success() {
            return Ok(ResponseContent::Opaque(Box::new(OpaqueStream::new(reader, None, None, None))));
        }
        let body = self.read_all(&mut reader, self.shared.options.max_reply).await?;
        reader.source.permit.set_health(HealthSignal::Good);
        reader.source.finish();
        let masked = auth.map(|auth| auth.mask_secrets(&body)).filter(|masked| *masked != body);
        Ok(ResponseContent::Buffered(masked.unwrap_or(body), None))
    }
}
