//! Keeps tenants apart inside an inference engine: sets `cache_salt` and `priority` in the body that it gets.

use std::sync::Arc;

use base::{Code, Mono, base64};
use bytes::Bytes;
use dialect::history::RefusalText;
use http::{Response, StatusCode};
use json::RawObject;
use ring::hmac;
use wire::catalog::Operation;

use super::source::{DeadlineTimer, RawBody};
use super::{AttemptProgress, ExchangeError, UpstreamAttempt, large};
use crate::credential::RequestAuth;
use crate::pool::engine::SaltUse;
use crate::pool::instance::{InstancePermit, UpstreamInstance};
use crate::{Egress, Payload};

/// This header marks a call that joins the inputs of several tenants. It is not sent.
pub(crate) const SEVERAL_TENANTS: &str = "x-portolan-several-tenants";

/// This header has the generation of a tenant that is not the first of its name. It is not sent.
pub const TENANT_GENERATION: &str = "x-portolan-tenant-generation";

const SALT: &str = "cache_salt";
const PRIORITY: &str = "priority";

/// The changes to one body.
#[derive(Clone)]
struct EngineFields {
    /// The salt's computation, which lacks only the client's own salt.
    salt: Option<hmac::Context>,
    removes_priority: bool,
    priority: Option<i8>,
}

impl Egress {
    /// Sets the mesh's secret. Without one, salts can be computed, but a client still cannot choose its own.
    pub fn set_salt_secret(&self, secret: Option<&str>) {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.unwrap_or_default().as_bytes());
        self.shared.salt_key.store(Arc::new(key));
    }
}

impl UpstreamAttempt<'_> {
    pub(super) fn sets_engine_fields(&self, instance: &UpstreamInstance) -> bool {
        use Operation::{Chat, Completions, Embeddings, Extension, Rerank};
        let has_fields = || {
            instance.salt_use(self.shared.host.now()) != SaltUse::Never
                || instance.spec.serving.client_priority == Some(false)
                || instance.engine().is_some()
        };
        matches!(self.call.operation, Chat | Completions | Embeddings | Rerank | Extension)
            && self.call.passthrough().is_none()
            && instance.spec.mapping().is_none()
            && !self.call.only_tokenizes()
            && has_fields()
    }

    /// Sends `body` with the gateway's fields. Older versions of vLLM refuse a priority unless they schedule by it, and
    /// an unknown server may refuse a salt, so a refused request is sent once more without that field, unless the
    /// refusal names another cause.
    pub(super) async fn send_to_engine(
        &self,
        permit: &InstancePermit,
        body: &Payload,
        timer: &mut DeadlineTimer,
        attempt: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono, Option<RequestAuth>), ExchangeError> {
        let body = if body.parts().is_some() { body.clone() } else { self.buffer_body().await?.into() };
        let instance = permit.instance();
        let salt_use = instance.salt_use(self.shared.host.now());
        let mut fields = self.engine_fields(instance, salt_use);
        let is_optional = fields.salt.is_some() && salt_use != SaltUse::Always;
        let mut was_refused = false;
        loop {
            let edited = self.with_fields(body.clone(), fields.clone()).await?;
            let (mut response, sent, auth) = self.send_body(permit, &edited, timer, attempt).await?;
            let status = response.status();
            if was_refused && status.is_success() {
                instance.note_refused_priority();
            }
            if is_optional && status.is_success() {
                instance.note_salt(fields.salt.is_some(), self.shared.host.now());
            }
            was_refused =
                status == StatusCode::BAD_REQUEST && fields.priority.take().is_some_and(|value| value != 0);
            let is_invalid = matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY);
            let mut drops_salt = false;
            if is_invalid && salt_use == SaltUse::Trial && fields.salt.is_some() {
                let error;
                (response, error) = Box::pin(self.buffer_refusal(permit, response)).await;
                drops_salt = RefusalText::new("", &error).may_concern(SALT);
                fields.salt.take_if(|_salt| drops_salt);
            }
            if !was_refused && !drops_salt {
                return Ok((response, sent, auth));
            }
            attempt.connected = None;
        }
    }

    fn engine_fields(&self, instance: &UpstreamInstance, salt_use: SaltUse) -> EngineFields {
        let serving = &instance.spec.serving;
        let is_engine = instance.engine().is_some();
        let overrides = instance.spec.request_for(self.call);
        let is_overridden = |name: &str| {
            self.call.operation == Operation::Chat
                && (overrides.set.contains_key(name) || overrides.remove.contains(name))
        };
        let is_salted = salt_use != SaltUse::Never && !is_overridden(SALT);
        let removes_priority = !serving.client_priority.unwrap_or(!is_engine) && !is_overridden(PRIORITY);
        EngineFields {
            salt: is_salted.then(|| self.tenant_salt()),
            removes_priority,
            priority: instance.engine_priority(self.call.priority).filter(|_value| removes_priority),
        }
    }

    fn tenant_salt(&self) -> hmac::Context {
        let mut salt = hmac::Context::with_key(&self.shared.salt_key.load());
        salt.update(b"portolan cache salt\0");
        salt.update(self.call.tenant.as_str().as_bytes());
        let header = |wanted: &str| self.call.headers.iter().find(|(name, _value)| name == wanted);
        if let Some((_name, generation)) = header(TENANT_GENERATION) {
            salt.update(b"@");
            salt.update(generation);
        }
        if header(SEVERAL_TENANTS).is_some() {
            salt.update(format!(" {}", self.call.request).as_bytes());
        }
        salt.update(b"\0");
        salt
    }

    async fn with_fields(&self, body: Payload, fields: EngineFields) -> Result<Payload, ExchangeError> {
        let size = usize::try_from(body.size()).unwrap_or(usize::MAX);
        let editing = self.shared.host.compute_if_large(size, move || fields.apply(body.as_bytes()?));
        editing.await.map_err(large::interrupted)?.map(Payload::from).ok_or_else(|| {
            let message = "the body must be a JSON object whose keys are valid Unicode";
            ExchangeError::without_health_signal(Code::InvalidRequest, message)
        })
    }
}

impl EngineFields {
    /// Rebuilds the top level, so that no repeated or escaped key keeps a client's value.
    fn apply(self, body: &[u8]) -> Option<Bytes> {
        let mut members = RawObject::parse(body)?;
        if let Some(mut salt) = self.salt {
            salt.update(members.get(SALT).unwrap_or_default());
            members.set(SALT, json::quoted(&base64::encode_url(salt.sign())));
        }
        if self.removes_priority {
            members.remove(PRIORITY);
        }
        if let Some(priority) = self.priority {
            members.set(PRIORITY, priority.to_string());
        }
        // Both formats have the same body, but only one reports its usage.
        if members.string("encoding_format").as_deref() == Some("bytes_only") {
            members.set("encoding_format", json::quoted("bytes"));
        }
        Some(members.write())
    }
}
