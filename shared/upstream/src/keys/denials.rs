//! Decides whether refusals of a model are the key's fault or one tenant's.
//!
//! A provider answers 403 for a key without access, but also for a deleted file, a beta feature or flagged input. So one
//! tenant's refusals only steer that tenant to other keys. A second tenant's refusal, with no success in between,
//! suspends the model for all.

use std::time::Duration;

use base::{Mono, TenantName};

use super::SUSPENSION_BACKOFF;

/// How long a refusal counts as evidence.
const EVIDENCE_TTL: Duration = Duration::from_secs(60);

/// The refusals of one model to one key since its last success.
#[derive(Clone, Debug, Default)]
pub(super) struct Denials {
    unconfirmed: Option<TenantDenial>,
    suspensions: u32,
}

/// The refusals that only one tenant has had.
#[derive(Clone, Debug)]
struct TenantDenial {
    tenant: TenantName,
    last: Mono,
    /// The tenant prefers other keys until then.
    avoid_until: Mono,
    rounds: u32,
}

impl Denials {
    /// Records a refusal. If it confirms another tenant's, returns the number of earlier suspensions.
    pub(super) fn record(&mut self, tenant: &TenantName, now: Mono, random: u64) -> Option<u32> {
        let (avoid_until, rounds) = match self.unconfirmed.take() {
            Some(own) if own.tenant == *tenant => (own.avoid_until, own.rounds),
            Some(other) if now < other.last + EVIDENCE_TTL => {
                let earlier = self.suspensions;
                self.suspensions = earlier.saturating_add(1);
                return Some(earlier);
            }
            Some(_) | None => (now, 0),
        };
        let (avoid_until, rounds) = if now < avoid_until {
            (avoid_until, rounds)
        } else {
            (now + SUSPENSION_BACKOFF.delay(rounds, random), rounds.saturating_add(1))
        };
        self.unconfirmed = Some(TenantDenial { tenant: tenant.clone(), last: now, avoid_until, rounds });
        None
    }

    /// Whether `tenant` should prefer other keys.
    pub(super) fn is_avoided_by(&self, tenant: &TenantName, now: Mono) -> bool {
        self.unconfirmed.as_ref().is_some_and(|denial| denial.tenant == *tenant && now < denial.avoid_until)
    }

    pub(super) fn is_recent(&self, now: Mono) -> bool {
        self.unconfirmed
            .as_ref()
            .is_some_and(|denial| now < denial.avoid_until.max(denial.last + EVIDENCE_TTL))
    }
}
