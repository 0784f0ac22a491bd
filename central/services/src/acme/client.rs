//! HTTP to the CA, over the transport for upstreams, so that proxies and additional trusted CAs apply.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use bytes::Bytes;
use egress::{Origin, UpstreamTls};
use http::header::RETRY_AFTER;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{BodyWrapper, BytesResponse, CertificateIdentifier, HttpClient};
use runtime::{Host, Lock};
use serde_json::Value;
use wire::catalog::ProxyChoice;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Also bounds a certificate chain, which is replicated.
const MAX_RESPONSE_BYTES: usize = 128 * 1024;

/// The reason why an attempt to get a certificate ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum OrderError {
    /// The same order may still succeed.
    #[error("{0}")]
    Temporary(String),
    /// The CA refused the order. A new one counts against its rate limits.
    #[error("{0}")]
    Rejected(String),
    /// The CA does not know the account.
    #[error("{0}")]
    UnknownAccount(String),
    /// A step was not committed, usually because another node leads.
    #[error("{0}")]
    NotCommitted(String),
}

impl From<instant_acme::Error> for OrderError {
    fn from(error: instant_acme::Error) -> Self {
        let instant_acme::Error::Api(problem) = error else { return Self::Temporary(error.to_string()) };
        let kind = problem.r#type.as_deref().and_then(|kind| kind.rsplit(':').next()).unwrap_or_default();
        let is_busy = problem.status.is_some_and(|status| status == 429 || status >= 500);
        let message = problem.to_string().replacen("API error", "the CA answered", 1);
        match kind {
            "accountDoesNotExist" => Self::UnknownAccount(message),
            "badNonce" | "orderNotReady" | "rateLimited" | "serverInternal" => Self::Temporary(message),
            _other if is_busy => Self::Temporary(message),
            _other => Self::Rejected(message),
        }
    }
}

/// Sends one request at a time to the CA. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct CaClient {
    host: Host,
    http: egress::HttpClient,
    directory: String,
    /// The `Retry-After` of the last response, which the ACME library does not pass on.
    retry_after: Arc<Lock<Option<Duration>>>,
}

impl CaClient {
    pub(super) fn new(host: &Host, tls: UpstreamTls, directory: &str) -> Self {
        Self {
            host: host.clone(),
            http: egress::HttpClient::new(host, Some(tls)),
            directory: directory.to_owned(),
            retry_after: Arc::default(),
        }
    }

    /// The delay that the last response asked for, unless it was taken already.
    pub(super) fn take_retry_after(&self) -> Option<Duration> {
        self.retry_after.lock().take()
    }

    /// The start and end of the CA's suggested renewal window (RFC 9773); `None` if the CA has no such service.
    pub(super) async fn renewal_window(
        &self,
        certificate: &CertificateIdentifier<'_>,
    ) -> Result<Option<(WallMs, WallMs)>, String> {
        let directory = self.get(&self.directory).await?;
        let Some(service) = directory.get("renewalInfo").and_then(Value::as_str) else { return Ok(None) };
        let info = self.get(&format!("{}/{certificate}", service.trim_end_matches('/'))).await?;
        parse_window(&info).map(Some).ok_or_else(|| "the CA's renewal window is invalid".to_owned())
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let request = Request::get(url).body(Bytes::new()).map_err(|error| error.to_string())?;
        let response = self.send(request).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("{url} answered {}", response.status()));
        }
        serde_json::from_slice(response.body()).map_err(|error| format!("{url}: {error}"))
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let url = request.uri().to_string();
        let allows_cleartext = ca_origin(&self.directory, true).is_some_and(|origin| !origin.is_tls());
        let origin = ca_origin(&url, allows_cleartext).ok_or_else(|| format!("{url} is not an https URL"))?;
        *self.retry_after.lock() = None;
        let call = self.http.request(&origin, request).timeout(REQUEST_TIMEOUT).max_bytes(MAX_RESPONSE_BYTES);
        let response = call.send().await.map_err(|error| error.to_string())?;
        let delay = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        *self.retry_after.lock() = delay.and_then(|delay| upstream::retry_after(delay, self.host.wall()));
        // The library would report the error page of a proxy or a wrong URL as invalid JSON.
        let is_error = response.status().is_client_error() || response.status().is_server_error();
        if is_error && serde_json::from_slice::<Value>(response.body()).is_err() {
            return Err(format!("{url} answered {}", response.status()));
        }
        Ok(response)
    }
}

impl HttpClient for CaClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let sent = client.send(Request::from_parts(head, body.to_bytes())).await;
            Ok(sent.map_err(|why| instant_acme::Error::Other(why.into()))?.map(Full::new).into())
        })
    }
}

/// The server of an https URL. With `allows_cleartext`, an http URL of a loopback address has one too.
fn ca_origin(url: &str, allows_cleartext: bool) -> Option<Origin> {
    let (origin, _path) = Origin::split(url).ok()?;
    if origin.is_tls() {
        return Some(origin);
    }
    let is_loopback = origin.host().parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    (allows_cleartext && is_loopback).then(|| origin.with_proxy(ProxyChoice::Direct))
}

/// A window that does not end after its start is invalid (RFC 9773, 4.2).
fn parse_window(info: &Value) -> Option<(WallMs, WallMs)> {
    let at = |field: &str| WallMs::parse(info.get("suggestedWindow")?.get(field)?.as_str()?);
    at("start").zip(at("end")).filter(|(start, end)| start < end)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cleartext_is_only_for_a_directory_on_loopback() {
        let allowed = |url, cleartext| ca_origin(url, cleartext).map(|origin| origin.port());
        assert_eq!(allowed("https://ca.test/a?b", false), Some(443));
        assert_eq!(allowed("http://127.0.0.1:9/a", true), Some(9));
        assert_eq!(allowed("http://127.0.0.1:9/a", false), None);
        for url in ["http://ca.test/a", "grpcs://ca.test", "https://user:key@ca.test", "ca.test"] {
            assert_eq!(allowed(url, true), None, "{url}");
        }
    }

    #[test]
    fn a_window_has_two_times_in_order() {
        let window = |start, end| parse_window(&json!({"suggestedWindow": {"start": start, "end": end}}));
        let early = "1970-01-01T00:00:01.5Z";
        let late = "1970-01-01T01:00:02+01:00";
        assert_eq!(window(early, late), Some((WallMs::from_millis(1_500), WallMs::from_millis(2_000))));
        assert_eq!([window(late, early), window(late, late), window("soon", late)], [None; 3]);
    }

    #[test]
    fn only_a_refusal_ends_an_order() {
        let error = |kind: &str, status: u16| {
            let problem = json!({"type": format!("urn:ietf:params:acme:error:{kind}"), "status": status});
            OrderError::from(instant_acme::Error::Api(serde_json::from_value(problem).unwrap()))
        };
        assert!(matches!(error("rateLimited", 429), OrderError::Temporary(_)));
        assert!(matches!(error("unheardOf", 503), OrderError::Temporary(_)));
        assert!(matches!(error("caa", 403), OrderError::Rejected(_)));
        assert!(matches!(error("accountDoesNotExist", 400), OrderError::UnknownAccount(_)));
    }

    #[test]
    fn a_mutated_response_gives_no_empty_window_and_no_cleartext_url() {
        let info =
            r#"{"suggestedWindow":{"start":"2025-01-02T04:00:00Z","end":"2025-01-03T04:00:00.5+01:00"}}"#;
        fuzzing::check(&[info], |body| {
            let window = parse_window(&serde_json::from_slice(body).unwrap_or_default());
            assert!(window.is_none_or(|(start, end)| start < end));
        });
        fuzzing::check_text(
            &["https://ca.test:8443/order/1", "http://127.0.0.1:9/a", "http://[::1]/"],
            |url| {
                assert!(ca_origin(url, false).is_none_or(|origin| origin.is_tls()));
            },
        );
    }
}
