//! The cache of the built-in rules' scans, as one request uses it.

use std::sync::Arc;
use std::time::Duration;

use content::{BodyKind, ContentError, RuleScanner, ScanCache, TextScan};
use edge_front::reuse::{Fingerprints, ResultTable};
use edge_front::snapshot::guardrails::CompiledGuardrail;
use json::{Edits, IndexedJson};
use telemetry::metrics::TextBytes;

use super::Guardrails;
use super::check::MAX_INLINE_BYTES;

const CACHE_BYTES: usize = 64 << 20;
const IDLE_LIFETIME: Duration = Duration::from_secs(900);

/// The limits of a body whose texts are looked up on a worker, in about half a millisecond.
const MAX_INLINE_BODY_BYTES: usize = 1 << 20;
const MAX_INLINE_VALUES: usize = 8 << 10;
const TOO_MUCH_WORK: ContentError = ContentError::TooLarge { limit: MAX_INLINE_BYTES };

pub(super) type ScanTable = ResultTable<Arc<TextScan>>;

/// The scans of one tenant under one list of guardrails. Dropping it counts its lookups in the metrics.
pub(super) struct KnownScans {
    services: Arc<Guardrails>,
    request: Arc<Fingerprints>,
    /// A hash of the guardrails' definitions in their order, so that any change takes effect at once.
    definitions: blake3::Hash,
    bytes: TextBytes,
    /// The bytes of the next lookups that an abandoned scan has counted already.
    repeated_bytes: usize,
    /// The bytes that may still be scanned.
    allowance: usize,
}

pub(super) fn new_table() -> ScanTable {
    ResultTable::new(CACHE_BYTES, IDLE_LIFETIME)
}

impl KnownScans {
    pub(super) fn new(
        services: &Arc<Guardrails>,
        request: Arc<Fingerprints>,
        guardrails: &[Arc<CompiledGuardrail>],
    ) -> Self {
        let mut hasher = blake3::Hasher::new();
        for guardrail in guardrails {
            hasher.update(guardrail.digest.as_ref());
        }
        Self {
            services: Arc::clone(services),
            request,
            definitions: hasher.finalize(),
            bytes: TextBytes::default(),
            repeated_bytes: 0,
            allowance: usize::MAX,
        }
    }

    /// Scans a body on this thread if little of it is new, which saves two switches of threads and keeps the body in
    /// the processor's cache. After `None`, a new scanner starts again, and finds the scans so far in the cache.
    pub(super) fn scan_inline(
        &mut self,
        mut scanner: RuleScanner,
        kind: BodyKind,
        json: &IndexedJson,
    ) -> Option<(Result<Edits, ContentError>, RuleScanner)> {
        if json.body().len() > MAX_INLINE_BODY_BYTES || json.value_count() > MAX_INLINE_VALUES {
            return None;
        }
        self.allowance = MAX_INLINE_BYTES;
        let scanned = scanner.scan_indexed(kind, json, Some(&mut *self));
        (self.allowance, self.repeated_bytes) = (usize::MAX, self.bytes.new + self.bytes.reused);
        (scanned.as_ref().err() != Some(&TOO_MUCH_WORK)).then_some((scanned, scanner))
    }
}

impl ScanCache for KnownScans {
    fn get(&mut self, context: &[u8], text: &[u8]) -> Option<Arc<TextScan>> {
        let key = self.request.key(&[self.definitions.as_bytes(), context, text]);
        let known = self.services.scans.get(&self.request, key);
        self.bytes.add(text.len().saturating_sub(self.repeated_bytes), known.is_some());
        self.repeated_bytes = self.repeated_bytes.saturating_sub(text.len());
        known
    }

    fn insert(&mut self, context: &[u8], text: &[u8], scan: Arc<TextScan>) {
        let key = self.request.key(&[self.definitions.as_bytes(), context, text]);
        let bytes = scan.memory_bytes();
        self.services.scans.insert(&self.request, key, scan, bytes);
    }

    fn spend(&mut self, bytes: usize) -> Result<(), ContentError> {
        self.allowance = self.allowance.checked_sub(bytes).ok_or(TOO_MUCH_WORK)?;
        Ok(())
    }
}

impl Drop for KnownScans {
    fn drop(&mut self) {
        self.services.node.metrics.reuse.count("guardrail_rules", self.bytes);
    }
}
