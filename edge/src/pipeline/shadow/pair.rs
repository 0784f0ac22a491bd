//! Collects the measures of a call and of its shadow copy, and records them once both have ended.

use std::sync::Arc;

use base::RequestId;
use runtime::Lock;
use telemetry::metrics::{ShadowMeasures, ShadowMetrics};

use crate::pipeline::settle::{OpenCall, SettledCall};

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
    request: RequestId,
    primary: Lock<Option<ShadowMeasures>>,
    copy: Lock<Option<ShadowMeasures>>,
}

impl ShadowPair {
    pub(super) fn new(metrics: ShadowMetrics, request: RequestId) -> Self {
        Self { metrics, request, primary: Lock::default(), copy: Lock::default() }
    }
}

impl ShadowRole {
    /// The request that this side is a copy of.
    pub(crate) fn copied(&self) -> Option<RequestId> {
        match self {
            Self::Primary(_) => None,
            Self::Copy(pair) => Some(pair.request),
        }
    }

    /// Stores this side's measures.
    pub(crate) fn record(&self, SettledCall { open, receipt, ended }: &SettledCall<'_>) {
        let admitted = open.times.admitted.unwrap_or(open.arrival.started);
        let side = match self {
            Self::Primary(pair) => &pair.primary,
            Self::Copy(pair) => &pair.copy,
        };
        *side.lock() = open.attempt.as_ref().map(|(attempt, _bound)| ShadowMeasures {
            model: attempt.candidate.model.name.clone(),
            outcome: receipt.outcome,
            first_byte: open.times.first_byte.map(|at| at.since(admitted)),
            total: ended.since(admitted),
            usage: receipt.usage,
            cost: receipt.cost,
        });
    }
}

impl OpenCall {
    /// Whether the call is the shadow copy of another.
    pub(crate) fn is_shadow(&self) -> bool {
        self.shadow.as_ref().and_then(ShadowRole::copied).is_some()
    }
}

impl Drop for ShadowPair {
    fn drop(&mut self) {
        if let Some((primary, copy)) = self.primary.lock().take().zip(self.copy.lock().take()) {
            self.metrics.record_pair(&primary, &copy);
        }
    }
}
