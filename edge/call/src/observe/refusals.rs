//! Recent refusals, kept in memory so that operators can look up the reason. Only authenticated calls are kept, so that
//! anonymous traffic cannot evict them. The failure log has older ones too, unless it is off.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, RateBucket, RequestId, TenantLru, TenantName};
use edge_link::budget::Budgets;
use runtime::Lock;
use wire::refusal::RefusalRecord;

use crate::observe::summary::{CallEnd, CallSummary};

/// Beyond this many, the tenant with the most loses its oldest. Each takes less than a kilobyte, plus a few bytes per
/// budget.
const MAX_REFUSALS: usize = 4_096;

/// Most records and spans per second of calls without a known caller, so that they crowd out no others.
const ANONYMOUS_PER_SECOND: u64 = 100;

/// The most recent refusals. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct RefusalLog {
    entries: Arc<Lock<TenantLru<RequestId, RefusalRecord>>>,
    anonymous: Arc<Lock<RateBucket>>,
}

impl Default for RefusalLog {
    fn default() -> Self {
        let anonymous = RateBucket::new(ANONYMOUS_PER_SECOND, Duration::from_secs(1));
        let entries = TenantLru::with_capacity(MAX_REFUSALS);
        Self { entries: Arc::new(Lock::new(entries)), anonymous: Arc::new(Lock::new(anonymous)) }
    }
}

impl RefusalLog {
    pub(super) fn admits_anonymous(&self, now: Mono) -> bool {
        let mut rate = self.anonymous.lock();
        let is_admitted = rate.available_at(1, now) <= now;
        if is_admitted {
            rate.take(1, now);
        }
        is_admitted
    }

    pub(super) fn push(&self, refusal: RefusalRecord) {
        let tenant = refusal.tenant.clone();
        self.entries.lock().put(&tenant, refusal.request, refusal, 1, ());
    }

    pub(super) fn erase(&self, is_deleted: impl Fn(&TenantName) -> bool) {
        let mut entries = self.entries.lock();
        for tenant in entries.tenants().into_iter().filter(is_deleted) {
            entries.clear_tenant(&tenant);
        }
    }

    pub(super) fn find(&self, request: RequestId) -> Option<RefusalRecord> {
        let entries = self.entries.lock();
        entries.entries().find(|(id, _refusal)| **id == request).map(|(_id, refusal)| refusal.clone())
    }
}

/// The record of an authenticated request that was refused; `None` for any other end.
pub(super) fn describe(summary: &CallSummary<'_>, budgets: &Budgets) -> Option<RefusalRecord> {
    let CallSummary { arrival, caller, details, end: CallEnd::Rejected(rejection), .. } = *summary else {
        return None;
    };
    let principal = caller.filter(|_caller| rejection.code() != Code::CallerGone)?.principal();
    Some(RefusalRecord {
        request: arrival.request,
        at: arrival.at,
        tenant: principal.tenant.clone(),
        app: principal.app.clone(),
        key: principal.key.clone(),
        requested_model: details.requested_model.clone(),
        code: rejection.code(),
        message: rejection.message().to_owned(),
        limit: details.limit.clone(),
        budget: details.budget.clone(),
        attached: budgets.is_attached(),
        budgets: details.budget_statuses.clone(),
    })
}

#[cfg(test)]
mod tests {
    use base::WallMs;

    use super::*;

    fn refusal(request: RequestId) -> RefusalRecord {
        RefusalRecord {
            request,
            at: WallMs::default(),
            tenant: "acme".parse().unwrap(),
            app: "chat".parse().unwrap(),
            key: "k1".parse().unwrap(),
            requested_model: None,
            code: Code::RateLimited,
            message: String::new(),
            limit: None,
            budget: None,
            attached: true,
            budgets: Vec::new(),
        }
    }

    #[test]
    fn anonymous_refusals_are_recorded_at_a_bounded_rate() {
        let refusals = RefusalLog::default();
        let admitted = |seconds| {
            let now = Mono::ZERO + Duration::from_secs(seconds);
            (0..10_000).filter(|_call| refusals.admits_anonymous(now)).count()
        };
        assert_eq!([admitted(1), admitted(1), admitted(9)], [100, 0, 100]);
    }

    #[test]
    fn the_last_refusals_are_remembered_and_no_more() {
        let refusals = RefusalLog::default();
        let request = |at: usize| RequestId(at.try_into().unwrap());
        (0..=MAX_REFUSALS).for_each(|at| refusals.push(refusal(request(at))));
        assert_eq!(refusals.find(request(0)), None);
        assert_eq!(refusals.find(request(1)), Some(refusal(request(1))));
        assert_eq!(refusals.find(request(MAX_REFUSALS)), Some(refusal(request(MAX_REFUSALS))));
        assert_eq!(refusals.entries.lock().count(), MAX_REFUSALS);
    }

    #[test]
    fn other_tenants_refusals_do_not_evict_a_refusal() {
        let refusals = RefusalLog::default();
        let own = RefusalRecord { tenant: "quiet".parse().unwrap(), ..refusal(RequestId(0)) };
        refusals.push(own.clone());
        (1..=MAX_REFUSALS as u128).for_each(|id| refusals.push(refusal(RequestId(id))));
        assert_eq!(refusals.find(own.request), Some(own.clone()));
        refusals.erase(|tenant| *tenant == own.tenant);
        assert_eq!(refusals.find(own.request), None);
    }
}
