//! Sends a request to one of an external guard's endpoints, within the call's residency and with its credentials.

use std::time::Duration;

use base::base64;
use bytes::Bytes;
use egress::{FetchError, FetchErrorKind, Origin};
use guardrails::external::litellm::API_KEY_HEADER;
use http::header::CONTENT_TYPE;
use http::request::Builder;
use http::{HeaderValue, Request};
use ring::hmac;
use wire::catalog::guardrail::GuardEndpoint;
use wire::catalog::{Auth, Provider};
use wire::credentials::UpstreamId;

use super::{GuardCheck, GuardError};

/// A response may have this many bytes, plus [`RESPONSE_GROWTH`] times those of its request.
const RESPONSE_BYTES: usize = 1 << 20;
/// A guard that returns the texts with `\u` escapes makes them up to three times as long.
const RESPONSE_GROWTH: usize = 3;

/// Marks a secret of Standard Webhooks.
const SIGNING_PREFIX: &str = "whsec_";

impl GuardCheck<'_> {
    /// Posts JSON to the endpoints in this region and then to the others, until one responds with a success.
    pub(super) async fn post(&self, path: &str, body: Bytes) -> Result<Bytes, GuardError> {
        let caller = &self.policy.caller;
        let home = Some(&self.policy.services.node.region);
        let catalog = caller.snapshot().catalog();
        let mut endpoints: Vec<_> = self
            .guard
            .endpoints
            .iter()
            .filter(|one| caller.residency().allows(one.region(catalog)))
            .collect();
        endpoints.sort_by_key(|endpoint| endpoint.region(catalog) != home);
        let _slot = self.acquire_slot().await?;
        let mut first_error = None;
        for endpoint in endpoints {
            match self.post_to(endpoint, path, &body).await {
                Ok(response) => return Ok(response),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(GuardError::Residency))
    }

    async fn post_to(&self, endpoint: &GuardEndpoint, path: &str, body: &Bytes) -> Result<Bytes, GuardError> {
        let head = Request::post(path).header(CONTENT_TYPE, "application/json");
        let parse = |url: &str| url.parse::<Origin>().map_err(|_invalid| GuardError::Unreachable);
        let client = self.policy.services.providers.http();
        let (client, origin, head) = match endpoint {
            GuardEndpoint::Url { url, .. } => (client.direct_if_internal(), parse(url)?, head),
            GuardEndpoint::Provider(name) => {
                let provider = self
                    .policy
                    .caller
                    .snapshot()
                    .catalog()
                    .providers
                    .get(name)
                    .ok_or(GuardError::Credentials)?;
                let head = self.authenticate(head, provider, body).ok_or(GuardError::Credentials)?;
                (client, parse(&provider.base_url)?.with_proxy(provider.network.proxy.clone()), head)
            }
        };
        let request = head.body(body.clone()).map_err(|_bad_header| GuardError::Credentials)?;
        let max_bytes = body.len().saturating_mul(RESPONSE_GROWTH).saturating_add(RESPONSE_BYTES);
        let call = client.request(&origin, request).max_bytes(max_bytes);
        let timeout = Duration::from_millis(self.guard.timeout_ms.into());
        match call.pool(&self.guardrail.connections).timeout(timeout).send().await {
            Ok(response) if response.status().is_success() => Ok(response.into_body()),
            Ok(response) => Err(GuardError::Status(response.status().as_u16())),
            Err(FetchError { kind: FetchErrorKind::TooLong(_), .. }) => Err(GuardError::TooLarge),
            Err(FetchError { kind: FetchErrorKind::Timeout(_), .. }) => Err(GuardError::Timeout),
            Err(error) => {
                tracing::debug!(guardrail = %self.guardrail.name(), %error, "cannot reach an external guard");
                Err(GuardError::Unreachable)
            }
        }
    }

    /// Adds the provider's first API key, and a signature by each of its signing secrets.
    fn authenticate(&self, mut head: Builder, provider: &Provider, body: &[u8]) -> Option<Builder> {
        let services = &self.policy.services;
        let id = UpstreamId::Provider(provider.name.clone());
        let credentials = services.credentials.load();
        let keys = credentials.get(&id, &provider.base_url, &provider.auth)?.keys.values();
        let secrets: Vec<_> = keys.map(|key| key.secret.as_deref()).collect::<Option<_>>()?;
        if let Some(key) = secrets.iter().find(|secret| !secret.starts_with(SIGNING_PREFIX)) {
            let (name, prefix) = match &provider.auth {
                Auth::Dialect => (API_KEY_HEADER, ""),
                Auth::Bearer => ("authorization", "Bearer "),
                Auth::Header { name, prefix } => (name.as_str(), prefix.as_str()),
                _unsupported => return None,
            };
            let mut value = HeaderValue::try_from(format!("{prefix}{key}").into_bytes()).ok()?;
            value.set_sensitive(true);
            head = head.header(name, value);
        }
        let message = format!("msg_{:032x}", services.node.rng.next_u128());
        let timestamp = services.node.host.wall().as_millis() / 1_000;
        let signing = secrets.iter().filter_map(|secret| secret.strip_prefix(SIGNING_PREFIX));
        let signatures: Vec<_> =
            signing.map(|secret| sign(secret, &message, timestamp, body)).collect::<Option<_>>()?;
        if signatures.is_empty() {
            return Some(head);
        }
        Some(
            head.header("webhook-id", message)
                .header("webhook-timestamp", timestamp)
                .header("webhook-signature", signatures.join(" ")),
        )
    }
}

/// A signature of Standard Webhooks; `None` if `secret` is not Base64.
fn sign(secret: &str, message: &str, timestamp: u64, body: &[u8]) -> Option<String> {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &base64::decode(secret).ok()?));
    mac.update(format!("{message}.{timestamp}.").as_bytes());
    mac.update(body);
    Some(format!("v1,{}", base64::encode(mac.sign())))
}
