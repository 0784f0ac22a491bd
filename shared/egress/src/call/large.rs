//! The passes over a whole request or response. For a large body they run off the worker threads.

use std::sync::Arc;

use base::{Code, Usage};
use bytes::Bytes;
use dialect::UnknownCounters;
use http::{HeaderMap, Request};
use telemetry::trace::TraceContext;
use upstream::UpstreamFault;
use wire::catalog::RequestOverrides;

use super::receive::CheckedResponse;
use super::request::{self, Recipient};
use super::{AttemptProgress, ExchangeError, UpstreamAttempt};
use crate::Payload;
use crate::credential::RequestAuth;
use crate::pool::instance::{InstancePermit, UpstreamInstance};

/// A pass over this many bytes takes a millisecond or two.
const MAX_INLINE_BYTES: u64 = 2 << 20;

pub(super) const fn is_large(body: &Payload) -> bool {
    body.size() > MAX_INLINE_BYTES
}

/// Reads a response's usage at once if its call is cancelled during the job, so that the charge stays exact.
struct UsageGuard<'a, F: FnOnce() -> Option<Box<Usage>>> {
    usage: &'a mut Option<Box<Usage>>,
    read: Option<F>,
}

impl<F: FnOnce() -> Option<Box<Usage>>> Drop for UsageGuard<'_, F> {
    fn drop(&mut self) {
        if let Some(read) = self.read.take() {
            *self.usage = read();
        }
    }
}

impl UpstreamAttempt<'_> {
    /// Applies the operator's `overrides` to a `body` in memory, with as little copying as its layout allows.
    pub(super) async fn override_parts(
        &self,
        body: &Payload,
        overrides: &RequestOverrides,
    ) -> Result<Payload, ExchangeError> {
        if !is_large(self.body) {
            return Ok(with_overrides(body, overrides));
        }
        let body = body.clone();
        let overrides = overrides.clone();
        self.shared
            .host
            .compute_for_request(move || with_overrides(&body, &overrides))
            .await
            .map_err(interrupted)
    }

    /// As [`Self::check_response`], on the compute pool.
    pub(super) async fn check_large(
        &self,
        instance: &Arc<UpstreamInstance>,
        headers: &HeaderMap,
        raw: Bytes,
        is_transcoded: bool,
        progress: &mut AttemptProgress,
    ) -> Result<CheckedResponse, ExchangeError> {
        let whole = raw.clone();
        let read = || match self.check_response(
            instance,
            headers,
            &whole,
            is_transcoded,
            &mut UnknownCounters::default(),
        ) {
            Ok(checked) => checked.usage.map(Box::new),
            Err(failure) => failure.usage,
        };
        let mut guard = UsageGuard { usage: &mut progress.usage, read: Some(read) };
        let counters = &mut progress.unknown_counters;
        let shared = Arc::clone(self.shared);
        let call = self.call.clone();
        let body = self.body.clone();
        let timeouts = self.timeouts;
        let is_retry = self.is_retry;
        let instance = Arc::clone(instance);
        let headers = headers.clone();
        let mut found = std::mem::take(counters);
        let check = move || {
            let attempt = UpstreamAttempt { shared: &shared, call: &call, body: &body, timeouts, is_retry };
            (attempt.check_response(&instance, &headers, &raw, is_transcoded, &mut found), found)
        };
        let result = self.shared.host.compute_for_request(check).await;
        guard.read = None;
        let (checked, found) = result.map_err(interrupted)?;
        *counters = found;
        checked
    }

    /// Builds the head of a request whose signature covers a large `body`.
    pub(super) async fn sign_large(
        &self,
        (permit, auth): (&InstancePermit, Option<&RequestAuth>),
        body: &Payload,
        absolute: bool,
        span: Option<TraceContext>,
    ) -> Result<Request<()>, ExchangeError> {
        let host = self.shared.host.clone();
        let instance = Arc::clone(permit.instance());
        let auth = auth.cloned();
        let call = self.call.clone();
        let body = body.clone();
        let via = self.shared.options.via.clone();
        let build = move || {
            let recipient = Recipient { instance: &instance, auth: auth.as_ref(), via: via.as_ref() };
            request::build(&host, recipient, &call, body.as_bytes()?, absolute, span)
        };
        let head = self.shared.host.compute_for_request(build).await.map_err(interrupted)?;
        head.ok_or_else(|| ExchangeError::from_fault(UpstreamFault::Malformed))
    }
}

fn with_overrides(body: &Payload, overrides: &RequestOverrides) -> Payload {
    let parts = body.parts().unwrap_or_default();
    match (dialect::apply_overrides_around_history(parts, body.history(), overrides), parts) {
        (Some(split), _) => Payload::concat(split),
        (None, [whole]) => dialect::apply_overrides(whole, overrides).into(),
        (None, _) => dialect::apply_overrides(&Bytes::from(parts.concat()), overrides).into(),
    }
}

pub(super) fn interrupted(_stopping: runtime::JoinError) -> ExchangeError {
    ExchangeError::without_health_signal(Code::Internal, "the request or its response could not be processed")
}
