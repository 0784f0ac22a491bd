//! Delivers spans to an OTLP collector over HTTP or gRPC, in cleartext or over TLS.

pub(crate) mod variables;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::{Role, base64};
use bytes::Bytes;
use dialect::framing::prefixed::LengthPrefix;
use http::header::{CONTENT_TYPE, RETRY_AFTER, TE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri};
use mesh::NodeIdentity;
use percent_encoding::{percent_decode, percent_decode_str};
use runtime::{Host, StopToken};
use settings::{CollectorConfig, OtlpProtocol, collector_header};
use telemetry::metrics::TraceMetrics;
use telemetry::trace::{ExportError, SpanTransport, Tracer, node_resource};
use tonic::Code;

use crate::{FetchErrorKind, FetchPool, HttpClient, Origin, UpstreamTls};
use variables::CollectorTarget;

/// Maximum size of a collector's response, in bytes.
const MAX_RESPONSE: usize = 64 * 1024;
const GRPC_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The flag and the length before a message.
const PREFIX_BYTES: usize = 5;

/// A setting of the collector cannot be used. The message quotes no header value.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct CollectorError {
    setting: String,
    problem: String,
}

/// One collector, with everything that a request to it needs.
struct Collector {
    host: Host,
    client: HttpClient,
    pool: FetchPool,
    origin: Origin,
    path: Uri,
    protocol: OtlpProtocol,
    timeout: Duration,
    headers: HeaderMap,
}

/// Exports a node's spans until `stop`, as its `[traces]` table or else OpenTelemetry's variables say. Without a
/// collector the tracer does nothing.
///
/// # Errors
/// [`CollectorError`] if the table's collector cannot be used. One that only variables name is logged and left off.
pub async fn start_tracer(
    host: &Host,
    table: Option<&CollectorConfig>,
    node: &NodeIdentity,
    metrics: TraceMetrics,
    stop: StopToken,
) -> Result<Tracer, CollectorError> {
    let Some(target) = CollectorTarget::resolve(host.environment(), table) else {
        return Ok(Tracer::default());
    };
    let transport = match transport(host, &target).await {
        Err(error) if table.is_none() => {
            tracing::warn!(%error, "traces are not exported");
            return Ok(Tracer::default());
        }
        transport => transport?,
    };
    let service = if node.role == Role::Central { "portolan-central" } else { "portolan-edge" };
    let name = node.node.as_str();
    let region = node.region.as_str();
    let more = variables::resource(host.environment());
    let resource = node_resource(service, env!("CARGO_PKG_VERSION"), name, region, more);
    Ok(Tracer::otlp(host, transport, target.url, &resource, metrics, &stop))
}

/// Reads the files that `target` names, and returns the transport to its collector.
pub(crate) async fn transport(
    host: &Host,
    target: &CollectorTarget,
) -> Result<SpanTransport, CollectorError> {
    let (origin, path) = Origin::split(&target.url).map_err(|error| invalid("traces.endpoint", &error))?;
    let collector = Arc::new(Collector {
        host: host.clone(),
        client: client(host, &target.config).await?,
        pool: FetchPool::default(),
        origin,
        path,
        protocol: target.protocol,
        timeout: variables::timeout(host.environment()),
        headers: headers(host, &target.config).await?,
    });
    Ok(Box::new(move |body| Box::pin(Arc::clone(&collector).send(body))))
}

async fn client(host: &Host, config: &CollectorConfig) -> Result<HttpClient, CollectorError> {
    let of_table = config.authorities.clone().map(|file| ("traces.authorities".to_owned(), file));
    let of_variable = variables::exporter(host.environment(), "CERTIFICATE")
        .map(|(name, file)| (name, PathBuf::from(file)));
    let Some((setting, file)) = of_table.or(of_variable) else { return Ok(HttpClient::system(host)) };
    let pem = read(host, &setting, &file).await?;
    if let Some(problem) = UpstreamTls::missing_certificate(&file, &pem) {
        return Err(invalid(&setting, &problem));
    }
    Ok(HttpClient::new(host, Some(UpstreamTls::new(host, &pem).map_err(|error| invalid(&setting, &error))?)))
}

impl Collector {
    async fn send(self: Arc<Self>, body: Bytes) -> Result<Bytes, ExportError> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.path.clone();
        *request.headers_mut() = self.headers.clone();
        let call = match self.protocol {
            OtlpProtocol::Http => self.client.request(&self.origin, request),
            OtlpProtocol::Grpc => self.client.request(&self.origin, grpc_frame(request)).http2(),
        };
        let response = call.pool(&self.pool).timeout(self.timeout).max_bytes(MAX_RESPONSE).send().await;
        let response = response.map_err(|error| ExportError {
            reason: match error.kind {
                FetchErrorKind::Broken => {
                    format!("{error}; check that this port takes the configured `protocol`")
                }
                _ => error.to_string(),
            },
            retry_after: (!matches!(error.kind, FetchErrorKind::TooLong(_))).then_some(Duration::ZERO),
        })?;
        let status = response.status();
        if status.is_success() {
            return match self.protocol {
                OtlpProtocol::Http => Ok(response.into_body()),
                OtlpProtocol::Grpc => grpc_message(&response),
            };
        }
        let asked = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let asked = asked.and_then(|value| upstream::retry_after(value, self.host.wall()));
        // OTLP allows a retry after these statuses only.
        let is_temporary = matches!(status.as_u16(), 429 | 502 | 503 | 504);
        Err(ExportError {
            reason: format!("the collector responded with status {status}"),
            retry_after: is_temporary.then(|| asked.unwrap_or_default()),
        })
    }
}

/// The headers of every export. Those of the configuration replace those of the environment.
async fn headers(host: &Host, config: &CollectorConfig) -> Result<HeaderMap, CollectorError> {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    let mut add = |setting: &str, name: &str, value: &[u8]| {
        let header = collector_header(name.trim(), &String::from_utf8_lossy(value));
        header
            .map(|(name, value)| drop(headers.insert(name, value)))
            .map_err(|error| invalid(setting, &error))
    };
    if let Some((variable, pairs)) = variables::exporter(host.environment(), "HEADERS") {
        for pair in pairs.split(',').filter(|pair| !pair.trim().is_empty()) {
            let (name, value) =
                pair.split_once('=').ok_or_else(|| invalid(&variable, &"must be a list such as a=1,b=2"))?;
            add(&variable, name, &percent_decode_str(value).collect::<Vec<u8>>())?;
        }
    }
    if let Some(user_info) = &config.user_info {
        let mut pair: Vec<u8> = percent_decode(user_info.as_bytes()).collect();
        if !user_info.as_bytes().contains(&b':') {
            pair.push(b':');
        }
        add("traces.endpoint", "authorization", format!("Basic {}", base64::encode(pair)).as_bytes())?;
    }
    for (name, value) in &config.headers {
        add("traces.headers", name, value.as_bytes())?;
    }
    for (name, file) in &config.header_files {
        let setting = format!("traces.header_files.{name}");
        let value = crate::secret_file::read(host, file).await.map_err(|error| invalid(&setting, &error))?;
        add(&setting, name, value.as_bytes())?;
    }
    Ok(headers)
}

async fn read(host: &Host, setting: &str, file: &Path) -> Result<Bytes, CollectorError> {
    let content = runtime::read_text(host, file).await;
    content.map_err(|error| invalid(setting, &format!("cannot read {}: {error}", file.display())))
}

fn invalid(setting: &str, problem: &impl ToString) -> CollectorError {
    CollectorError { setting: setting.to_owned(), problem: problem.to_string() }
}

fn grpc_frame(mut request: Request<Bytes>) -> Request<Bytes> {
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    request.map(|message| LengthPrefix::Grpc.frame(&message))
}

/// The message of a response whose trailers are among its headers. An error leaves out the collector's text, which may
/// quote a credential.
fn grpc_message(response: &Response<Bytes>) -> Result<Bytes, ExportError> {
    let headers = response.headers();
    let body = response.body();
    let code = headers.get("grpc-status").map_or(Code::Unknown, |code| Code::from_bytes(code.as_bytes()));
    // These are the codes that OTLP allows a retry for. A collector that can recover from exhaustion adds details.
    let is_temporary = match code {
        Code::Ok => return Ok(body.slice(PREFIX_BYTES.min(body.len())..)),
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => headers.contains_key("grpc-status-details-bin"),
        _permanent => false,
    };
    Err(ExportError {
        reason: format!("the collector responded with gRPC status {code:?}"),
        retry_after: is_temporary.then_some(Duration::ZERO),
    })
}
