//! Reports each budget's decision about a hold to the call's trace.

use base::Mono;
use edge_core::decision::{BudgetReport, LeaseDecision};
use edge_link::budget::BudgetError;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use http::HeaderValue;
use wire::catalog::BudgetMode;

use crate::admission::Admission;

/// One try for a call's holds. It is empty unless the call is traced.
pub(super) struct LeaseTrace<'a>(Option<Box<LeaseTry<'a>>>);

/// The state of the budgets before the try.
struct LeaseTry<'a> {
    admission: &'a Admission,
    request: &'a CallRequest,
    began: Mono,
    /// Each account, with the report that holds if no budget refuses.
    reports: Vec<(base::BudgetId, BudgetReport)>,
}

impl<'a> LeaseTrace<'a> {
    pub(super) fn begin(admission: &'a Admission, request: &'a CallRequest, route: &CallRoute) -> Self {
        if request.details.route_trace.is_recording() {
            Self::recording(admission, request, route)
        } else {
            Self(None)
        }
    }

    #[cold]
    fn recording(admission: &'a Admission, request: &'a CallRequest, route: &CallRoute) -> Self {
        let amounts = route.hold_amounts();
        let statuses = admission.budgets.statuses(route.payers(), &amounts);
        let reports = amounts.iter().filter_map(|(account, hold)| {
            let budget = &route.payers().iter().find(|payer| payer.id() == *account)?.budget;
            let status = statuses.iter().find(|status| status.account == *account);
            let free = status.map(|status| status.free).unwrap_or_default();
            let report = BudgetReport {
                budget: budget.name.to_string(),
                unit: budget.unit,
                hold: *hold,
                lease: match budget.mode {
                    _ if free >= *hold => LeaseDecision::Held,
                    BudgetMode::Strict => LeaseDecision::Waited,
                    _soft => LeaseDecision::Overdraft,
                },
                waited_us: None,
                free: (request.arrival.is_dry_run() || !budget.scope.is_shared()).then_some(free),
                detail: None,
            };
            Some((*account, report))
        });
        Self(Some(Box::new(LeaseTry {
            admission,
            request,
            began: admission.node.host.now(),
            reports: reports.collect(),
        })))
    }

    /// Records the result of the try: the notices for the client, or the refusal. It replaces that of an earlier try.
    pub(super) fn end(self, result: Result<&[HeaderValue], BudgetError>) {
        if let Some(lease_try) = self.0 {
            lease_try.end(result);
        }
    }
}

impl LeaseTry<'_> {
    #[cold]
    fn end(self, result: Result<&[HeaderValue], BudgetError>) {
        let Self { admission, request, began, reports } = self;
        let waited_us = u64::try_from(admission.node.host.now().since(began).as_micros()).unwrap_or(u64::MAX);
        request.details.route_trace.record(|decision| {
            for (account, mut report) in reports {
                let earlier = decision.budgets.iter().position(|other| other.budget == report.budget);
                let waited_before = earlier.and_then(|at| decision.budgets.remove(at).waited_us);
                let is_waiting = report.lease == LeaseDecision::Waited && !request.arrival.is_dry_run();
                report.waited_us = is_waiting
                    .then(|| waited_us.saturating_add(waited_before.unwrap_or(0)))
                    .or(waited_before);
                match result {
                    Ok(_) if report.waited_us.is_some() => report.lease = LeaseDecision::Waited,
                    Ok(_) => {}
                    Err(refusal) if super::budget(&refusal).is_none_or(|refusing| refusing == account) => {
                        (report.lease, report.detail) =
                            (LeaseDecision::Refused, Some(describe(refusal).to_owned()));
                    }
                    Err(_) => report.lease = LeaseDecision::NotHeld,
                }
                decision.budgets.push(report);
            }
        });
        for notice in result.unwrap_or_default().iter().filter_map(|notice| notice.to_str().ok()) {
            request.details.route_trace.step("budget", || notice.to_owned());
        }
    }
}

const fn describe(refusal: BudgetError) -> &'static str {
    match refusal {
        BudgetError::Exceeded { .. } => "too little of the budget remains",
        BudgetError::ThresholdReached { .. } => "spend has reached a threshold that refuses the request",
        BudgetError::Unavailable { .. } => "the edge lacks credit and central is unavailable",
        BudgetError::RateExceeded { .. } => "the rate of the provider's account is used up",
        BudgetError::Busy { .. } => "requests in progress or other edges hold the remaining credit",
        BudgetError::QueueFull { .. } => "too many requests wait for credit",
        BudgetError::Recovering { .. } => "central was restored, and awaits the reports of other edges",
        BudgetError::DiskSlow { .. } => "the edge's disk was too slow to record credit",
        BudgetError::StorageFull => "the edge's disk is full",
    }
}
