//! A client for the calls to Vault's HTTP API that are needed: a login, its renewal, and a read of a secret's newest version.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use egress::{FetchErrorKind, HttpClient, UpstreamTls};
use http::{HeaderValue, Request, StatusCode, request};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use settings::VaultField;

use super::{VaultAuth, VaultConfig};

/// Timeout of one request. After one timeout, the rest of a batch is not attempted.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of a response: Vault's own limit for an entry in its integrated storage, and a margin.
const MAX_RESPONSE_BYTES: usize = 2 * 1024 * 1024;

/// A longer lease, or one without an end, is treated as one of this many seconds.
const MAX_LEASE_S: u64 = 86_400;

/// After a timeout, requests fail at once for this long, so that a start of `serve` waits for a silent Vault only once.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses before the retries of a request that Vault asks to repeat. A server error gets only the first.
const RETRY_PAUSES_MS: [u64; 3] = [100, 500, 2_000];

/// A field could not be read. No message quotes a response, a token or a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VaultError {
    #[error("Vault is unavailable: {0}")]
    Unavailable(String),
    #[error("cannot log in to Vault: {0}; check [vault] or [vault_login] in central.toml")]
    Login(String),
    #[error(
        "Vault denies reading {0}; check that central's token is valid and that its policy allows `read` there"
    )]
    Denied(String),
    #[error(
        "Vault has no current version of {0}; give the path as for `vault kv get`, without `data/`, in a KV version 2 engine"
    )]
    NotFound(String),
    #[error("{0} is missing in Vault, or is not a string with a value")]
    NoField(VaultField),
    #[error(
        "is outside {0}/, the `prefix` of the Vault settings; give the path with its mount and without `data/`"
    )]
    OutsidePrefix(String),
}

/// A client of one server.
pub struct VaultClient {
    host: Host,
    config: VaultConfig,
    http: HttpClient,
    /// Locked during a login, since a secret ID may allow only one.
    login: tokio::sync::Mutex<Option<VaultLogin>>,
    last_timeout: Lock<Option<Mono>>,
}

/// The token of the last login. It is used until Vault refuses it and another login succeeds.
struct VaultLogin {
    token: HeaderValue,
    /// `None` once Vault does not renew it.
    renew_at: Option<Mono>,
}

impl fmt::Debug for VaultClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VaultClient({})", self.config.url.host())
    }
}

impl VaultClient {
    pub fn new(host: &Host, config: VaultConfig, tls: Option<UpstreamTls>) -> Self {
        Self {
            host: host.clone(),
            config,
            http: HttpClient::new(host, tls).direct_if_internal(),
            login: tokio::sync::Mutex::default(),
            last_timeout: Lock::default(),
        }
    }

    pub(super) const fn refresh_interval(&self) -> Duration {
        self.config.refresh
    }

    /// Reads fields, with one request for each path.
    pub async fn read(
        &self,
        fields: BTreeSet<VaultField>,
    ) -> BTreeMap<VaultField, Result<String, VaultError>> {
        let mut values = BTreeMap::new();
        let mut may_log_in_again = true;
        let mut last: Option<(String, Result<Value, VaultError>)> = None;
        let mut outage = None;
        for field in fields {
            if last.as_ref().is_none_or(|(path, _data)| *path != field.path) {
                let data = match (self.api_path(&field.path), outage.clone()) {
                    (Err(error), _) | (Ok(_), Some(error)) => Err(error),
                    (Ok(api_path), None) => {
                        self.read_data(&field.path, &api_path, &mut may_log_in_again).await
                    }
                };
                if let Err(error @ (VaultError::Unavailable(_) | VaultError::Login(_))) = &data {
                    outage = Some(error.clone());
                }
                last = Some((field.path.clone(), data));
            }
            let Some((_path, data)) = &last else { continue };
            let value = data.as_ref().map_err(VaultError::clone).and_then(|data| {
                field_text(data, &field.field).ok_or_else(|| VaultError::NoField(field.clone()))
            });
            values.insert(field, value);
        }
        values
    }

    fn api_path(&self, path: &str) -> Result<String, VaultError> {
        let VaultConfig { prefix, mount, .. } = &self.config;
        let is_inside = format!("{path}/").starts_with(&format!("{prefix}/"));
        let below = path.strip_prefix(mount.as_str()).filter(|below| is_inside && !below.is_empty());
        below
            .map(|below| format!("/v1/{mount}/data{below}"))
            .ok_or_else(|| VaultError::OutsidePrefix(prefix.clone()))
    }

    async fn read_data(
        &self,
        path: &str,
        api_path: &str,
        may_log_in_again: &mut bool,
    ) -> Result<Value, VaultError> {
        let (mut token, is_cached) = self.token(None).await?;
        loop {
            match self.send(Request::get(api_path).header("x-vault-token", &token), Bytes::new()).await? {
                (StatusCode::OK, body) => {
                    return secret_data(body).ok_or_else(|| VaultError::NotFound(path.to_owned()));
                }
                // Vault gives the same status for an expired or revoked token and for a path outside the policy.
                (StatusCode::FORBIDDEN, _) if is_cached && std::mem::take(may_log_in_again) => {
                    token = match self.token(Some(&token)).await {
                        Ok((token, _is_cached)) => token,
                        // The old token may still read the other paths.
                        Err(VaultError::Login(why)) => {
                            return Err(VaultError::Denied(format!("{path}, and a new login ({why})")));
                        }
                        Err(error) => return Err(error),
                    };
                }
                (StatusCode::FORBIDDEN, _) => return Err(VaultError::Denied(path.to_owned())),
                (StatusCode::NOT_FOUND, _) => return Err(VaultError::NotFound(path.to_owned())),
                (status, _) => return Err(VaultError::Unavailable(format!("it responds with {status}"))),
            }
        }
    }

    /// Renews the token once half of its lease has passed. While Vault is unavailable, the renewal stays due.
    pub(super) async fn renew_if_due(&self) {
        let (mut login, now) = (self.login.lock().await, self.host.now());
        let Some(login) = login.as_mut().filter(|login| login.renew_at.is_some_and(|at| at <= now)) else {
            return;
        };
        let request = Request::post("/v1/auth/token/renew-self").header("x-vault-token", &login.token);
        let request = request.header("content-type", "application/json");
        if let Ok((status, body)) = self.send(request, Bytes::from_static(b"{}")).await
            && (status.is_success() || is_rejection(status))
        {
            login.renew_at = renewal_delay(&body).map(|delay| now + delay);
        }
    }

    /// Returns a token other than the `refused` one, and whether it is from an earlier login.
    async fn token(&self, refused: Option<&HeaderValue>) -> Result<(HeaderValue, bool), VaultError> {
        let (mut last, now) = (self.login.lock().await, self.host.now());
        if let Some(login) = last.as_ref().filter(|login| Some(&login.token) != refused) {
            return Ok((login.token.clone(), true));
        }
        let (mount, login) = match &self.config.auth {
            VaultAuth::TokenFile(file) => return Ok((token_header(&self.read_file(file).await?)?, false)),
            VaultAuth::AppRole { mount, role_id, secret_id_file } => {
                let secret_id = self.read_file(secret_id_file).await?;
                (mount, json!({"role_id": role_id, "secret_id": secret_id}))
            }
            VaultAuth::Kubernetes { mount, role, token_file } => {
                let jwt = self.read_file(token_file).await?;
                (mount, json!({"role": role, "jwt": jwt}))
            }
        };
        let request =
            Request::post(format!("/v1/auth/{mount}/login")).header("content-type", "application/json");
        let (status, body) = self.send(request, login.to_string().into()).await?;
        let Some(token) = body.pointer("/auth/client_token").and_then(Value::as_str) else {
            let why = format!("auth/{mount} responds with {status}");
            return Err(if is_rejection(status) {
                VaultError::Login(why)
            } else {
                VaultError::Unavailable(why)
            });
        };
        let token = token_header(token)?;
        let renew_at = renewal_delay(&body).map(|delay| now + delay);
        *last = Some(VaultLogin { token: token.clone(), renew_at });
        Ok((token, false))
    }

    async fn read_file(&self, path: &Path) -> Result<String, VaultError> {
        egress::secret_file::read(&self.host, path).await.map_err(VaultError::Login)
    }

    /// Returns the status and the body; null if the body is not JSON.
    async fn send(
        &self,
        mut request: request::Builder,
        body: Bytes,
    ) -> Result<(StatusCode, Value), VaultError> {
        if self.last_timeout.lock().is_some_and(|at| self.host.now() < at + PAUSE_AFTER_TIMEOUT) {
            return Err(VaultError::Unavailable(FetchErrorKind::Timeout(REQUEST_TIMEOUT).to_string()));
        }
        if let Some(namespace) = &self.config.namespace {
            request = request.header("x-vault-namespace", namespace.as_bytes());
        }
        // Vault Agent can be set to reject requests without this header.
        let request = request.header("x-vault-request", "true").body(body);
        let request = request.map_err(|error| VaultError::Unavailable(error.to_string()))?;
        let mut response = self.send_once(request.clone()).await?;
        for (retries, pause_ms) in RETRY_PAUSES_MS.into_iter().enumerate() {
            if !(asks_to_retry(response.0) || (retries == 0 && response.0.is_server_error())) {
                break;
            }
            self.host.sleep(Duration::from_millis(pause_ms)).await;
            response = self.send_once(request.clone()).await?;
        }
        Ok(response)
    }

    async fn send_once(&self, request: Request<Bytes>) -> Result<(StatusCode, Value), VaultError> {
        let call = self.http.request(&self.config.url, request).timeout(REQUEST_TIMEOUT);
        let response = call.max_bytes(MAX_RESPONSE_BYTES).send().await.map_err(|error| {
            if matches!(error.kind, FetchErrorKind::Timeout(_)) {
                *self.last_timeout.lock() = Some(self.host.now());
            }
            VaultError::Unavailable(error.to_string())
        })?;
        Ok((response.status(), serde_json::from_slice(response.body()).unwrap_or_default()))
    }
}

/// The fields in the response to a read.
fn secret_data(mut body: Value) -> Option<Value> {
    body.pointer_mut("/data/data").map(Value::take).filter(Value::is_object)
}

fn field_text(data: &Value, name: &str) -> Option<String> {
    Some(data.get(name)?.as_str()?.trim()).filter(|text| !text.is_empty()).map(str::to_owned)
}

/// The time after which to renew the token in the response to a login or a renewal; `None` if it is not renewable.
fn renewal_delay(body: &Value) -> Option<Duration> {
    let lease_s = body.pointer("/auth/lease_duration").and_then(Value::as_u64).filter(|lease| *lease > 0);
    let lease = Duration::from_secs(lease_s.map_or(MAX_LEASE_S, |lease| lease.min(MAX_LEASE_S)));
    body.pointer("/auth/renewable")?.as_bool()?.then_some(lease / 2)
}

fn is_rejection(status: StatusCode) -> bool {
    status.is_client_error() && !asks_to_retry(status)
}

/// A standby answers 412 until it has replicated a new token.
fn asks_to_retry(status: StatusCode) -> bool {
    status == StatusCode::PRECONDITION_FAILED || status == StatusCode::TOO_MANY_REQUESTS
}

fn token_header(token: &str) -> Result<HeaderValue, VaultError> {
    let mut header = HeaderValue::from_bytes(token.as_bytes())
        .map_err(|_invalid| VaultError::Login("the token is not one line of ASCII".to_owned()))?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutated_response_gives_no_blank_secret_and_no_endless_token() {
        let sample = r#"{"auth":{"client_token":"t","renewable":true,"lease_duration":60},"data":{"data":{"key":" s\n"}}}"#;
        fuzzing::check_text(&[sample], |text| {
            let body: Value = serde_json::from_str(text).unwrap_or_default();
            let usable_s = renewal_delay(&body).map(|delay| delay.as_secs());
            let secret = secret_data(body).and_then(|data| field_text(&data, "key"));
            assert!(text != sample || (usable_s, secret.as_deref()) == (Some(30), Some("s")));
            assert!(usable_s.is_none_or(|usable_s| usable_s <= MAX_LEASE_S));
            assert!(secret.is_none_or(|secret| !secret.is_empty() && secret.trim() == secret));
        });
    }
}
