//! Moves the parsing and writing of large calls to the compute pool, so that they do not delay other requests. Each limit
//! stands for about a millisecond of work.

use std::sync::Arc;

use base::Code;
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, RouteTable};
use edge_front::ingress::CallTarget;
use edge_front::rejection::Rejection;
use json::IndexedJson;
use runtime::{BoxFuture, Host};
use wire::catalog::Operation;
use wire::stored::ObjectOwner;

use super::continuation::Continuation;
use super::repair::HistoryRepair;
use super::write::SerializedCall;
use super::{Attachment, BoundedModel, ParseError, ParsedCall};
use crate::arrival::Arrival;
use crate::upload::may_name_end_user;

/// The limits of a body that is indexed, read and passed through on a worker.
const MAX_INLINE_BYTES: usize = 2 << 20;
const MAX_INLINE_VALUES: usize = 32 << 10;

/// The limits of a body that is converted on a worker.
const MAX_CONVERTED_BYTES: usize = runtime::MAX_INLINE_BYTES;
const MAX_CONVERTED_VALUES: usize = 4 << 10;

/// A shorter body is converted with its texts.
const MIN_ELIDED_BYTES: usize = 8 << 10;

/// A call as the compute pool has written it for one model.
pub struct WrittenCall(pub(super) Box<Result<SerializedCall, ParseError>>);

/// Whether reading a body takes too long for a worker. That includes describing the fault of an invalid one.
pub fn is_large(json: &IndexedJson) -> bool {
    let len = json.body().len();
    // A value and its comma take two bytes.
    len > 2 * MAX_INLINE_VALUES && (len > MAX_INLINE_BYTES || !json.has_at_most(MAX_INLINE_VALUES))
}

/// Runs `read`, on the compute pool if the body [`is_large`].
pub async fn read_with<T: Send + 'static>(
    host: &Host,
    json: &IndexedJson,
    read: impl FnOnce(&IndexedJson) -> Result<T, Rejection> + Send + 'static,
) -> Result<T, Rejection> {
    if !is_large(json) {
        return read(json);
    }
    let json = json.clone();
    let job = Box::pin(host.compute_for_request(move || read(&json)));
    job.await.map_err(|_lost| Rejection::new(Code::Internal, "The request could not be read. Try again."))?
}

/// Parses a JSON call, on the compute pool if the body [`is_large`].
pub async fn read_call(
    host: &Host,
    target: &CallTarget,
    json: &IndexedJson,
) -> Result<Box<ParsedCall>, Rejection> {
    if !is_large(json) {
        return Ok(Box::new(super::read_indexed(target, json.clone())?));
    }
    let target = target.clone();
    let read = move |json: &IndexedJson| -> Result<_, Rejection> {
        let call = super::read_indexed(&target, json.clone())?;
        // Policies would otherwise read this on a worker.
        call.content();
        Ok(Box::new(call))
    };
    Box::pin(read_with(host, json, read)).await
}

/// Parses a KServe request, on the compute pool if it is large.
pub async fn read_tensors(
    host: &Host,
    arrival: &Arrival,
    owner: ObjectOwner,
    json: &IndexedJson,
) -> Result<Box<ParsedCall>, Rejection> {
    if json.body().len() <= MAX_CONVERTED_BYTES {
        let call =
            super::read_buffered(&arrival.target, &arrival.headers, json.body().clone(), Some(&owner))?;
        return Ok(Box::new(call));
    }
    let target = arrival.target.clone();
    let headers = arrival.headers.clone();
    let json = json.clone();
    let reading = host.compute_if_large(json.body().len(), move || {
        // The search for the user would otherwise index the body on a worker.
        if may_name_end_user(json.body()) {
            let _indexed = json.root();
        }
        super::read_buffered(&target, &headers, json.body().clone(), Some(&owner)).map(Box::new)
    });
    Ok(reading.await??)
}

impl ParsedCall {
    /// Lets a conversion skip long texts. Returns a job that parses the canonical form, if the call is large and
    /// [`Self::resolve`] will need that.
    pub fn prepare_conversion<'a>(
        &mut self,
        host: &'a Host,
        routes: &RouteTable,
    ) -> Option<BoxFuture<'a, ()>> {
        if self.operation == Operation::Chat && self.json.body().len() >= MIN_ELIDED_BYTES {
            self.set_nonce(host.random_u64());
        }
        let foreign = Arc::clone(self.foreign.as_ref().filter(|_foreign| self.is_slow_to_convert())?);
        if self.has_own_api(routes.find(routes.resolve(&self.scanned.model))) {
            return None;
        }
        Some(Box::pin(async move {
            drop(host.compute_for_request(move || foreign.conversion_error()).await);
        }))
    }

    /// Writes the call for [`super::outbound`]. `None` if that is quick, or if the job is lost.
    pub async fn write_on_pool(
        &self,
        host: &Host,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
        repair: HistoryRepair,
    ) -> Option<WrittenCall> {
        let model = &candidate.model;
        let call = self.variant_at(model).unwrap_or(self);
        if !call.is_slow_to_convert() {
            return None;
        }
        let is_only_patched = call.can_pass_through(model)
            && call.disabled_features.is_empty()
            && model.policy.default_parameters.is_empty()
            && call.scanned.facts.audio.parts == 0;
        if is_only_patched && !is_large(&call.json) {
            return None;
        }
        let writing = call.convert_with(host, candidate, bound, move |call, target| {
            Box::new(call.serialize_repaired(target, repair))
        });
        writing.await.map(WrittenCall)
    }

    /// Runs `work` that writes the call for a model, on the compute pool if that is slow. `None` if the job is lost.
    pub(super) async fn convert_with<T: Send + 'static>(
        &self,
        host: &Host,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
        work: impl FnOnce(&Self, BoundedModel<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        if !self.is_slow_to_convert() {
            return Some(work(self, BoundedModel { model: &candidate.model, bound }));
        }
        let own = Box::new((self.for_writing(), Arc::clone(candidate), *bound));
        let job = Box::pin(host.compute_for_request(move || {
            let (call, candidate, bound) = &*own;
            work(call, BoundedModel { model: &candidate.model, bound })
        }));
        job.await.ok()
    }

    fn set_nonce(&mut self, nonce: u64) {
        self.nonce = Some(nonce);
        if let Some(foreign) = self.foreign.as_mut().and_then(Arc::get_mut) {
            foreign.nonce = Some(nonce);
        }
    }

    fn is_slow_to_convert(&self) -> bool {
        match self.attachment.as_deref() {
            None => {
                self.json.body().len() > MAX_CONVERTED_BYTES || self.json.value_count() > MAX_CONVERTED_VALUES
            }
            Some(Attachment::Tensors(tensors)) => tensors.len() > MAX_CONVERTED_BYTES,
            // A file is converted in pieces, as it is sent.
            Some(Attachment::Files(_) | Attachment::Infer(_)) => false,
        }
    }

    /// A copy with all that decides how the call is written. It shares the body and the canonical form.
    pub fn for_writing(&self) -> Self {
        let continuation = self.continuation.as_deref().map(|own| {
            Box::new(Continuation {
                model: own.model.clone(),
                call: own.call.for_writing(),
                stored: own.stored,
            })
        });
        let attachment = match self.attachment.as_deref() {
            Some(Attachment::Tensors(tensors)) => Some(Box::new(Attachment::Tensors(Arc::clone(tensors)))),
            Some(Attachment::Files(_) | Attachment::Infer(_)) | None => None,
        };
        Self {
            attachment,
            operation: self.operation,
            form: self.form,
            batch: self.batch,
            foreign: self.foreign.clone(),
            continuation,
            nonce: self.nonce,
            disabled_features: self.disabled_features.clone(),
            has_lost_tools: self.has_lost_tools,
            has_several_issuers: self.has_several_issuers,
            rule_outcome: self.rule_outcome.clone(),
            ..Self::of_scanned(&CallTarget::default(), self.json.clone(), self.scanned.clone())
        }
    }
}

#[cfg(test)]
mod tests;
