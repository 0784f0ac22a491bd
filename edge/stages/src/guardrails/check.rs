//! Checks one whole body: first by the built-in rules, so that external guards never see the values that those mask.

use std::sync::Arc;

use bytes::Bytes;
use content::{BodyKind, Listing, RuleScanner, ScanCache, ScanOptions};
use edge_front::rejection::Rejection;
use edge_front::reuse::Fingerprints;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use edge_route::upload::{hold_copy, hold_edited};
use guardrails::RuleSet;
use json::{Edits, IndexedJson};
use runtime::Lock;
use telemetry::record::GuardrailStage;

use super::documents::{BodyDocuments, NEEDS_PARSER};
use super::reversible::Masking;
use super::scans::KnownScans;
use super::{CallPolicy, results};

/// Work on more bytes than this runs off the async worker threads.
pub(super) const MAX_INLINE_BYTES: usize = 64 * 1024;

impl CallPolicy {
    /// Runs the guardrails of a body's stage. Returns the masked body, or `None` if it is unchanged.
    ///
    /// # Errors
    /// [`Rejection`] if a guardrail blocks the body, or fails closed.
    pub async fn check_body(
        self: &Arc<Self>,
        kind: BodyKind,
        body: &Bytes,
    ) -> Result<Option<Bytes>, Rejection> {
        let json = IndexedJson::new(body.clone());
        Ok(self.check_indexed(kind, &json, None).await?.map(IndexedJson::into_body))
    }

    /// As [`Self::check_body`]. With the body's `fingerprints`, the rules scan only texts that are new to them.
    pub(super) async fn check_indexed(
        self: &Arc<Self>,
        kind: BodyKind,
        json: &IndexedJson,
        fingerprints: Option<Arc<Fingerprints>>,
    ) -> Result<Option<IndexedJson>, Rejection> {
        self.require_compiled()?;
        let masking = self.begin_masking(kind).await?;
        let documents = BodyDocuments::new(&self.services, fingerprints);
        let scanned = self.scan_body(kind, json, &documents, masking.as_ref()).await?;
        let mut masked = self.mask_known(masking.as_ref(), kind, scanned).await?;
        let guards = self.external(stage_of(kind));
        if !guards.is_empty() {
            let body = masked.as_ref().unwrap_or(json).body();
            let submitting = self.submit_body(&guards, kind, body, &documents, masking.as_ref());
            let rewritten = Box::pin(submitting).await?;
            masked = self.mask_known(masking.as_ref(), kind, rewritten).await?.or(masked);
        }
        self.end_masking(masking);
        Ok(masked)
    }

    /// Runs CPU-bound `work` on `size` bytes.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        size: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Rejection> {
        if size <= MAX_INLINE_BYTES {
            return Ok(work());
        }
        self.services.node.host.compute_for_request(work).await.map_err(|_stopped| results::interrupted())
    }

    /// Counts an edited body in the tenant's memory.
    pub(super) fn hold(&self, copy: Bytes) -> Result<Bytes, Rejection> {
        hold_copy(&self.services.node, &self.caller, copy)
    }

    /// As [`Self::hold`], for use within [`Self::compute`]. A request is also indexed there, for the later stages.
    pub(super) fn holder(
        &self,
        kind: BodyKind,
    ) -> impl Fn(Bytes) -> Result<IndexedJson, Rejection> + Send + Sync + use<> {
        let node = Arc::clone(&self.services.node);
        let caller = self.caller.clone();
        move |copy| {
            let json = IndexedJson::new(hold_copy(&node, &caller, copy)?);
            if matches!(kind, BodyKind::Request(_)) {
                let _indexed = json.root();
            }
            Ok(json)
        }
    }

    /// As [`Self::holder`], for the copy of `json` with some edits. It returns `None` if there are none.
    pub(super) fn editor(
        &self,
        kind: BodyKind,
        json: &IndexedJson,
    ) -> impl Fn(Edits) -> Result<Option<IndexedJson>, Rejection> + Send + Sync + use<> {
        let node = Arc::clone(&self.services.node);
        let caller = self.caller.clone();
        let json = json.clone();
        move |edits: Edits| match kind {
            _unchanged if edits.is_empty() => Ok(None),
            BodyKind::Request(_) => {
                let edited = hold_edited(&node, &caller, &json, edits)?;
                let _indexed = edited.root();
                Ok(Some(edited))
            }
            BodyKind::Response(_) => {
                Ok(Some(IndexedJson::new(hold_copy(&node, &caller, edits.apply_or_clone(json.body()))?)))
            }
        }
    }

    /// Fails closed if a newer central has accepted rules that this edge cannot compile.
    fn require_compiled(&self) -> Result<(), Rejection> {
        for guardrail in self.guardrails.iter().filter(|one| one.rules.is_none() && !one.is_external()) {
            let check = (&**guardrail, GuardrailStage::Request);
            self.record_error(check, "invalid_rules");
            if guardrail.is_enforced() {
                return Err(results::unavailable(check, "this edge cannot compile its rules"));
            }
        }
        Ok(())
    }

    async fn scan_body(
        &self,
        kind: BodyKind,
        json: &IndexedJson,
        documents: &Arc<BodyDocuments>,
        masking: Option<&Masking>,
    ) -> Result<Option<IndexedJson>, Rejection> {
        let guardrails = self.built_in(stage_of(kind));
        if guardrails.is_empty() {
            return Ok(None);
        }
        let sets = rule_sets(&guardrails, masking);
        let options = scan_options(&guardrails);
        let new_scanner =
            move |reader| RuleScanner::new(sets.clone()).with_options(options.clone()).reading(reader);
        let mut known = documents
            .fingerprints
            .clone()
            .map(|request| KnownScans::new(&self.services, request, &guardrails));
        let apply = self.editor(kind, json);
        let inline = known
            .as_mut()
            .and_then(|known| known.scan_inline(new_scanner(documents.reader(None)), kind, json));
        let (scanned, scanner) = match inline {
            Some((scanned, scanner)) if scanned.as_ref().err() != Some(&NEEDS_PARSER) => {
                (scanned.map(apply), scanner)
            }
            _more_work => {
                let size = json.body().len();
                let json = json.clone();
                let known = Lock::new(known);
                let scan = move |reader| {
                    let mut scanner = new_scanner(reader);
                    let mut known = known.lock();
                    let cache = known.as_mut().map(|known| known as &mut dyn ScanCache);
                    (scanner.scan_indexed(kind, &json, cache).map(&apply), scanner)
                };
                Box::pin(self.compute_with_documents((documents, size), scan)).await?
            }
        };
        self.record_scan((&guardrails, stage_of(kind)), &scanner, scanned.as_ref().err().copied())?;
        scanned.unwrap_or(Ok(None))
    }

    async fn submit_body(
        self: &Arc<Self>,
        guards: &[Arc<CompiledGuardrail>],
        kind: BodyKind,
        body: &Bytes,
        documents: &Arc<BodyDocuments>,
        masking: Option<&Masking>,
    ) -> Result<Option<IndexedJson>, Rejection> {
        let checks = (guards, stage_of(kind));
        let size = body.len();
        let listed = body.clone();
        let list = move |reader| (Listing::reading(kind, &listed, reader), ());
        let listing = match self.compute_with_documents((documents, size), list).await?.0 {
            Ok(listing) => listing,
            Err(error) => return self.record_content_error(checks, error).map(|()| None),
        };
        let size = size.max(listing.texts.iter().map(|one| one.text.len()).sum());
        let Some((texts, changed)) = self.ask_guards(checks, listing, size, masking).await?.changed else {
            return Ok(None);
        };
        let hold = self.holder(kind);
        let body = body.clone();
        let replace = move |reader| {
            (
                content::replace_texts_reading(kind, &body, &texts, &changed, reader)
                    .map(|new| new.map(&hold)),
                (),
            )
        };
        match self.compute_with_documents((documents, size), replace).await?.0 {
            Ok(rewritten) => rewritten.transpose(),
            Err(error) => self.record_content_error(checks, error).map(|()| None),
        }
    }
}

pub(super) fn rule_sets(guardrails: &[Arc<CompiledGuardrail>], masking: Option<&Masking>) -> Vec<RuleSet> {
    let set = |guardrail: &Arc<CompiledGuardrail>| {
        let source = masking.and_then(|masking| masking.source(guardrail));
        Some(source.into_iter().fold(guardrail.rules.clone()?, RuleSet::reversible))
    };
    guardrails.iter().filter_map(set).collect()
}

pub(super) fn scan_options(guardrails: &[Arc<CompiledGuardrail>]) -> ScanOptions {
    let replacing =
        guardrails.iter().enumerate().filter(|(_index, one)| one.options().replaces_blocked_history);
    ScanOptions {
        refuses_unread: guardrails.iter().any(|one| one.options().blocks_unread),
        replacing_history: replacing.map(|(index, _guardrail)| index).collect(),
    }
}

const fn stage_of(kind: BodyKind) -> GuardrailStage {
    match kind {
        BodyKind::Request(_) => GuardrailStage::Request,
        BodyKind::Response(_) => GuardrailStage::Response,
    }
}
