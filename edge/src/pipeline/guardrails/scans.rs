//! The cache of the built-in rules' scans, as one request uses it.

use std::sync::Arc;
use std::time::Duration;

use content::{ScanCache, TextScan};
use telemetry::metrics::TextBytes;

use super::Guardrails;
use crate::reuse::{Fingerprints, ResultTable};
use crate::snapshot::guardrails::CompiledGuardrail;

const CACHE_BYTES: usize = 64 << 20;
const IDLE_LIFETIME: Duration = Duration::from_secs(900);

pub(super) type ScanTable = ResultTable<Arc<TextScan>>;

/// The scans of one tenant under one list of guardrails. Dropping it counts its lookups in the metrics.
pub(super) struct KnownScans {
    services: Arc<Guardrails>,
    request: Arc<Fingerprints>,
    /// A hash of the guardrails' definitions in their order, so that any change takes effect at once.
    definitions: blake3::Hash,
    bytes: TextBytes,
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
        }
    }
}

impl ScanCache for KnownScans {
    fn get(&mut self, context: &[u8], text: &[u8]) -> Option<Arc<TextScan>> {
        let key = self.request.key(&[self.definitions.as_bytes(), context, text]);
        let known = self.services.scans.get(&self.request, key);
        self.bytes.add(text.len(), known.is_some());
        known
    }

    fn insert(&mut self, context: &[u8], text: &[u8], scan: Arc<TextScan>) {
        let (key, bytes) =
            (self.request.key(&[self.definitions.as_bytes(), context, text]), scan.memory_bytes());
        self.services.scans.insert(&self.request, key, scan, bytes);
    }
}

impl Drop for KnownScans {
    fn drop(&mut self) {
        self.services.node.metrics.reuse.count("guardrail_rules", self.bytes);
    }
}
