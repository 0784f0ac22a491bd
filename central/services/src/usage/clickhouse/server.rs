//! Requests to ClickHouse's HTTP interface. A statement is the body of a POST.

use std::time::Duration;

use bytes::Bytes;
use egress::{FetchError, FetchErrorKind, HttpClient, UpstreamTls};
use http::{HeaderValue, Request, Response, StatusCode};
use runtime::Host;

use super::ClickHouseConfig;

/// Timeout of one request, including the insert of a batch.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of a server message quoted in an error, in characters.
pub(super) const MAX_MESSAGE_CHARS: usize = 300;

/// A request to the server failed. The message never contains the password.
#[derive(Debug, thiserror::Error)]
pub(in crate::usage) enum ClickHouseError {
    #[error(
        "cannot reach ClickHouse: {0}; if its certificate is from a private CA, set `authorities` in \
         [usage.clickhouse] to that CA's file, or in the integration to its PEM"
    )]
    Insecure(FetchError),
    #[error("cannot reach ClickHouse: {0}")]
    Unfetched(FetchError),
    #[error("ClickHouse refused with {status}: {message}")]
    Refused { status: StatusCode, message: String },
    #[error("unexpected response from ClickHouse: {0:?}")]
    UnexpectedResponse(String),
    #[error(
        "a later release has migrated ClickHouse: the table {table} has schema version {version}, and this release \
         knows versions up to {known}; upgrade this node"
    )]
    SchemaTooNew { table: String, version: usize, known: usize },
    #[error("{why}; the user needs `ALTER ADD COLUMN`, or an administrator can run: {statement}")]
    Migration { statement: String, why: Box<Self> },
    #[error("the password file cannot be read: {0}")]
    Password(String),
    #[error("a receipt cannot be written as JSON")]
    Row(#[from] serde_json::Error),
}

impl From<FetchError> for ClickHouseError {
    fn from(unfetched: FetchError) -> Self {
        if matches!(unfetched.kind, FetchErrorKind::Tls(_)) {
            Self::Insecure(unfetched)
        } else {
            Self::Unfetched(unfetched)
        }
    }
}

/// The address of a server, and the credentials for it.
pub(in crate::usage) struct ClickHouseServer {
    host: Host,
    options: ClickHouseConfig,
    http: HttpClient,
}

impl ClickHouseServer {
    pub(in crate::usage) fn new(host: &Host, options: ClickHouseConfig, tls: Option<UpstreamTls>) -> Self {
        Self { host: host.clone(), options, http: HttpClient::new(host, tls).direct_if_internal() }
    }

    pub(super) const fn config(&self) -> &ClickHouseConfig {
        &self.options
    }

    pub(in crate::usage) async fn post(
        &self,
        path: &str,
        body: Bytes,
        max_bytes: usize,
    ) -> Result<Bytes, ClickHouseError> {
        let password = self.password().await?;
        let mut request = Request::post(path)
            .body(body)
            .map_err(|error| ClickHouseError::UnexpectedResponse(error.to_string()))?;
        let headers = request.headers_mut();
        if let Some(user) = &self.options.user {
            headers.insert("x-clickhouse-user", header(user)?);
        }
        if let Some(password) = &password {
            let mut key = header(password)?;
            key.set_sensitive(true);
            headers.insert("x-clickhouse-key", key);
        }
        let call = self.http.request(&self.options.url, request);
        let response = call.timeout(REQUEST_TIMEOUT).max_bytes(max_bytes).send().await?;
        let failed = response.headers().contains_key("x-clickhouse-exception-code");
        if response.status().is_success() && !failed {
            return Ok(response.into_body());
        }
        Err(refused(&response, password.as_deref()))
    }

    async fn password(&self) -> Result<Option<String>, ClickHouseError> {
        let Some(password) = &self.options.password else { return Ok(None) };
        password.read(&self.host).await.map(Some).map_err(ClickHouseError::Password)
    }
}

fn header(text: &str) -> Result<HeaderValue, ClickHouseError> {
    let wrong =
        |_text| ClickHouseError::Password("the user or password is not a valid header value".to_owned());
    HeaderValue::from_bytes(text.as_bytes()).map_err(wrong)
}

/// Builds an error from the server's response, on one line and with the password redacted.
fn refused(response: &Response<Bytes>, password: Option<&str>) -> ClickHouseError {
    let text = String::from_utf8_lossy(response.body());
    let text = match password.filter(|password| !password.is_empty()) {
        Some(password) => text.replace(password, "…"),
        None => text.into_owned(),
    };
    let message =
        text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_MESSAGE_CHARS).collect();
    ClickHouseError::Refused { status: response.status(), message }
}
