//! Collects the measures of a call and of its shadow copy, and records them once both have ended.

use std::sync::Arc;

use base::Mono;
use edge_call::settle::{CallHook, OpenCall};
use runtime::Lock;
use telemetry::metrics::{ShadowMeasures, ShadowMetrics};
use wire::ledger::Receipt;

/// A call's side of a [`ShadowPair`].
#[derive(Debug)]
pub(crate) enum ShadowRole {
    Primary(Arc<ShadowPair>),
    Copy(Arc<ShadowPair>),
}

/// A call and its copy. Nothing is recorded if the copy is not admitted.
#[derive(Debug)]
pub(crate) struct ShadowPair {
    metrics: ShadowMetrics,
    primary: Lock<Option<ShadowMeasures>>,
    copy: Lock<Option<ShadowMeasures>>,
}

impl ShadowPair {
    pub(super) fn new(metrics: ShadowMetrics) -> Self {
        Self { metrics, primary: Lock::default(), copy: Lock::default() }
    }
}

impl CallHook for ShadowRole {
    /// Stores this side's measures.
    fn on_settled(&self, open: &OpenCall, receipt: &Receipt, ended: Mono) {
        let admitted = open.times.admitted.unwrap_or(open.arrival.started);
        let side = match self {
            Self::Primary(pair) => &pair.primary,
            Self::Copy(pair) => &pair.copy,
        };
        *side.lock() = open.attempts.last.as_ref().map(|(attempt, _bound)| ShadowMeasures {
            model: attempt.candidate.model.name.clone(),
            outcome: receipt.outcome,
            first_byte: open.times.first_byte.map(|at| at.since(admitted)),
            total: ended.since(admitted),
            usage: receipt.usage,
            cost: receipt.cost,
        });
    }
}

impl Drop for ShadowPair {
    fn drop(&mut self) {
        if let Some((primary, copy)) = self.primary.lock().take().zip(self.copy.lock().take()) {
            self.metrics.record_pair(&primary, &copy);
        }
    }
}
