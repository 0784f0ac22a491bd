//! `portolan nodes probe`: an HTTP health check for images that hold no other program.
//!
//! A failed check exits with code 1, the only one that container engines define as unhealthy.

use std::time::Duration;

use bytes::Bytes;
use egress::{HttpClient, Origin, UpstreamTls};
use http::{Request, StatusCode};
use runtime::Host;
use wire::catalog::ProxyChoice;

use crate::args::ProbeArgs;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{environment, files, out, process};

/// Largest response that is read, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;

pub fn run(arguments: &ProbeArgs) -> CliResult {
    let (origin, request) = parse(&arguments.url)?;
    let authorities = arguments.ca.as_deref().map(files::read_authorities).transpose()?.unwrap_or_default();
    let status = process::block_on(async {
        // Reading the system's CA store would be most of the work of a cleartext probe.
        let host = if origin.is_tls() { environment::node_host() } else { Host::real() };
        let tls = origin.is_tls().then(|| UpstreamTls::new(&host, authorities.as_bytes())).transpose();
        let tls = tls.map_err(|error| CliError::new(ExitReason::Invalid, format!("--ca: {error}")))?;
        Ok(status(&host, tls.as_ref(), &origin, request, Duration::from_secs(arguments.timeout)).await)
    })?;
    if arguments.json {
        out::line(serde_json::json!({
            "healthy": status.as_ref().is_ok_and(StatusCode::is_success),
            "status": status.as_ref().ok().map(StatusCode::as_u16),
            "error": status.as_ref().err(),
        }));
    }
    let status = status.map_err(CliError::local)?;
    if !status.is_success() {
        return Err(CliError::local(format!("the response has status {status}")));
    }
    if !arguments.json {
        out::line(status);
    }
    Ok(())
}

/// Errors do not repeat the URL, which may hold a password.
pub fn parse(url: &str) -> Result<(Origin, Request<Bytes>), CliError> {
    let invalid = |why: &dyn std::fmt::Display| {
        CliError::new(ExitReason::Usage, format!("the URL is invalid: {why}"))
            .hint("write it like http://127.0.0.1:8080/readyz")
    };
    let (origin, path) = Origin::split(url).map_err(|error| invalid(&error.why))?;
    let request = Request::get(path).body(Bytes::new());
    Ok((origin, request.map_err(|error| invalid(&error))?))
}

/// Returns the status of the response, or why there is none. A health check uses no proxy.
pub async fn status(
    host: &Host,
    tls: Option<&UpstreamTls>,
    origin: &Origin,
    request: Request<Bytes>,
    timeout: Duration,
) -> Result<StatusCode, String> {
    let call = HttpClient::new(host, tls.cloned()).request(origin, request).proxy(ProxyChoice::Direct);
    let response = call.timeout(timeout).max_bytes(MAX_RESPONSE_BYTES).send().await;
    response.map(|response| response.status()).map_err(|error| error.kind.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn a_url_is_split_into_origin_and_target() {
        for (url, host, tls, target) in [
            ("http://localhost:8080/readyz", "localhost", false, "/readyz"),
            ("https://[::1]", "::1", true, "/"),
            ("http://a?b=c", "a", false, "/?b=c"),
            ("http://a/b/?c", "a", false, "/b/?c"),
        ] {
            let (origin, request) = parse(url).unwrap();
            assert_eq!((origin.host(), origin.is_tls(), &*request.uri().to_string()), (host, tls, target));
        }
        for url in
            ["", "localhost:8080/readyz", "ftp://a/", "http://", "http://a:99999/", "http://u:canary@a/"]
        {
            let error = parse(url).unwrap_err();
            assert!(error.has_reason(ExitReason::Usage) && !error.message().contains("canary"), "{url}");
        }
    }

    #[tokio::test]
    async fn a_probe_reports_the_status_or_a_timeout() {
        let host = Host::real();
        let listener = host.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let url = format!("http://{}/readyz", listener.local_addr().unwrap());
        let probe = async |timeout| {
            let (origin, request) = parse(&url).unwrap();
            status(&host, None, &origin, request, timeout).await
        };
        let answer = async {
            let (mut stream, _peer) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            assert!(request[..length].starts_with(b"GET /readyz "));
            stream.write_all(b"HTTP/1.1 503 Unavailable\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            stream
        };
        let (answered, _stream) = tokio::join!(probe(Duration::from_secs(30)), answer);
        assert_eq!(answered, Ok(StatusCode::SERVICE_UNAVAILABLE));
        assert_eq!(probe(Duration::ZERO).await, Err("no response within 0 s".to_owned()));
    }
}
