//! Counts a model's consecutive bad results, for callers that can choose another model.

use std::time::Duration;

use base::{Backoff, Mono, TenantName};

/// How long a model is avoided before a call tests it.
const AVOID_BACKOFF: Backoff = Backoff { first: Duration::from_secs(4), cap: Duration::from_secs(20) };

/// The bad results since the last good one. `LIMIT` of them make calls avoid the model. One tenant's input may be the
/// cause, so others avoid it only once a second tenant has had such a result.
#[derive(Clone, Debug, Default)]
pub struct FailureStreak<const LIMIT: u32> {
    count: u32,
    sole_tenant: Option<TenantName>,
    avoided_until: Mono,
}

impl<const LIMIT: u32> FailureStreak<LIMIT> {
    /// Records a result. Returns whether the streak has just reached its limit.
    pub fn record(&mut self, tenant: &TenantName, is_bad: bool, now: Mono) -> bool {
        if !is_bad {
            *self = Self::default();
            return false;
        }
        if self.count == 0 {
            self.sole_tenant = Some(tenant.clone());
        }
        self.sole_tenant.take_if(|sole| sole != tenant);
        if now < self.avoided_until {
            return false;
        }
        self.count = self.count.saturating_add(1);
        if let Some(round) = self.count.checked_sub(LIMIT) {
            self.avoided_until = now + AVOID_BACKOFF.delay(round, u64::MAX);
        }
        self.count == LIMIT
    }

    /// Whether the calls of `tenant` should prefer other models.
    pub fn is_avoided_by(&self, tenant: &TenantName, now: Mono) -> bool {
        now < self.avoided_until && self.sole_tenant.as_ref().is_none_or(|sole| sole == tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streak_concerns_one_tenant_until_a_second_confirms_it_and_ends_with_a_good_result() {
        let [one, two, three]: [TenantName; 3] = ["one", "two", "three"].map(|name| name.parse().unwrap());
        let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
        let mut streak = FailureStreak::<2>::default();
        assert_eq!([(); 3].map(|()| streak.record(&one, true, at(0))), [false, true, false]);
        assert_eq!([&one, &two].map(|tenant| streak.is_avoided_by(tenant, at(3))), [true, false]);
        assert!(!streak.is_avoided_by(&one, at(4)));
        streak.record(&two, true, at(4));
        assert!(streak.is_avoided_by(&three, at(11)));
        streak.record(&two, false, at(5));
        assert!(!streak.is_avoided_by(&one, at(5)));
    }
}
