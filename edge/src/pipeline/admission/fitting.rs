//! Fits a call's holds to budgets that are short, before it asks for them.
//!
//! A hold above a small share of what is free gets a tighter bound on its input. Under `when_short: auto`, what has no true
//! bound is then held at a likely cost, and the output cap is lowered, but not below what long answers need.
//! Once other calls hold most of a budget, small holds get the tighter bound too, because together they would fill it.

use base::{Amount, BudgetId, ChargeableExtras, Tokens, Unit};
use edge_core::bound::CostBound;
use edge_core::wallet::BudgetCapacity;
use http::HeaderValue;
use wire::catalog::{Budget, BudgetMode, WhenShort};

use super::Admission;
use super::shortfall::{LONG_ANSWER, LoweredCap, rate_capacity};
use super::thresholds::ThresholdEffects;
use crate::identity::Caller;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::routing::CallRoute;
use crate::snapshot::budgets::PayingBudget;

/// A call's share is what is free divided by this.
const SHARES: u64 = 16;
/// A budget whose remainder pays for this many such holds, and for two per open call, is ample.
const AMPLE_HOLDS: u64 = 256;

/// The inputs of one fitting.
pub(super) struct Fitting<'a, C> {
    pub(super) admission: &'a Admission,
    pub(super) caller: &'a Caller,
    pub(super) capacity: C,
}

/// A budget under which a call's hold exceeds its share, or that is mostly held.
struct ShortBudget {
    payer: PayingBudget,
    left: u64,
    free: u64,
    /// The whole hold of the call, before this fitting.
    wanted: u64,
}

fn depends_on_size(budget: &Budget) -> bool {
    budget.mode == BudgetMode::Strict && budget.unit != Unit::Requests && !budget.is_provider_rate()
}

/// Whether one of the holds may need fitting. While central is connected, this takes no lock.
pub(super) fn may_be_short(admission: &Admission, route: &CallRoute, amounts: &[(BudgetId, Amount)]) -> bool {
    let ample_holds = AMPLE_HOLDS.max(2 * u64::from(admission.budgets.open_calls()));
    let is_large = |payer: &PayingBudget| {
        let spent = admission.budgets.used(payer.id()).map_or(Amount::ZERO, |(_share, _limit, spent)| spent);
        let left = rate_capacity(&payer.budget)
            .unwrap_or_else(|| payer.budget.limit_of(payer.id().user()).saturating_sub(spent));
        amounts.iter().any(|(account, hold)| *account == payer.id() && hold.0 > left.0 / ample_holds)
    };
    route.payers().iter().any(|payer| depends_on_size(&payer.budget) && is_large(payer))
        || route.bounds().any(|bound| bound.assumes_cap)
}

impl<C: Fn(BudgetId) -> BudgetCapacity> Fitting<'_, C> {
    /// Fits the route's bounds anew within the effects of thresholds, and adds notices to those. Returns a lowered cap.
    pub(super) async fn fit(
        &self,
        call: &mut ParsedCall,
        route: &mut CallRoute,
        reached: &mut ThresholdEffects,
    ) -> Option<LoweredCap> {
        let cap = reached.downgrade.output_cap;
        if call.operation() == wire::catalog::Operation::Mcp {
            return None;
        }
        if call.refinement().is_some() {
            call.update_refinement(|refinement| refinement.max_tool_uses = None);
            route.recompute_bounds(call, cap);
        }
        let mut short = self.short_budgets(route);
        if !short.is_empty() {
            call.update_refinement(|refinement| refinement.max_tool_uses = None);
            for budget in &short {
                let of_input = budget.hold(call, route, Tokens(0));
                let may_tokenize = of_input > budget.left / SHARES
                    || (budget.is_mostly_held() && of_input > budget.wanted / 2);
                if may_tokenize || of_input > budget.free / SHARES / 8 {
                    let models = route.paid_by(&budget.payer).cloned().collect();
                    call.refine(&self.admission.node, self.caller, models, may_tokenize).await;
                }
            }
            // Other calls may have taken holds meanwhile.
            short = self.short_budgets(route);
            let mut budgets =
                route.payers().iter().map(|payer| &payer.budget).filter(|budget| depends_on_size(budget));
            if budgets.all(|budget| budget.credit.when_short == WhenShort::Auto) {
                let least_cap = cap.map_or(LONG_ANSWER, |cap| cap.min(LONG_ANSWER));
                reached.notices.extend(
                    short.iter().filter_map(|budget| budget.hold_likely(call, route, least_cap)).last(),
                );
            }
            route.recompute_bounds(call, cap);
        }
        let lowered =
            short.iter().filter_map(|budget| budget.lower_cap(call, route)).min_by_key(|lowered| lowered.cap);
        let lowered = lowered.or_else(|| {
            let cap = route.bounds().find(|bound| bound.assumes_cap)?.wire_cap?;
            let payer = route.payers().iter().find(|payer| depends_on_size(&payer.budget))?;
            Some(LoweredCap { cap, budget: payer.budget.name.clone(), is_downgrade: false })
        });
        lowered.inspect(|lowered| reached.notices.extend(lowered.notice()))
    }

    fn short_budgets(&self, route: &CallRoute) -> Vec<ShortBudget> {
        let short = |(account, hold): (BudgetId, Amount)| {
            let payer = route
                .payers()
                .iter()
                .find(|payer| payer.id() == account && depends_on_size(&payer.budget))?;
            let BudgetCapacity { left, free, .. } = (self.capacity)(account);
            let [left, free] = rate_capacity(&payer.budget).map_or([left.0, free.0], |most| [most.0; 2]);
            let budget = ShortBudget { payer: payer.clone(), left, free, wanted: hold.0 };
            (hold.0 > free / SHARES || budget.is_mostly_held()).then_some(budget)
        };
        route.hold_amounts().into_iter().filter_map(short).collect()
    }
}

impl ShortBudget {
    const fn is_mostly_held(&self) -> bool {
        self.free < self.left / 2
    }

    fn hold(&self, call: &ParsedCall, route: &CallRoute, cap: Tokens) -> u64 {
        route.hold_at(call, &self.payer, cap).map_or(0, |hold| hold.0)
    }

    /// Replaces the worst case of hosted tools and external input, and halves the uses while the hold takes over half of what
    /// is free. Returns the client's notice if that has lowered the hold.
    fn hold_likely(&self, call: &mut ParsedCall, route: &CallRoute, cap: Tokens) -> Option<HeaderValue> {
        let before = call.refinement()?.max_tool_uses;
        let worst = Some(self.hold(call, route, cap)).filter(|worst| *worst > self.free / SHARES)?;
        let mut uses = before.unwrap_or(ChargeableExtras::MAX_TOOL_ROUNDS);
        let mut hold_with = |uses| {
            call.update_refinement(|refinement| refinement.max_tool_uses = uses);
            self.hold(call, route, cap)
        };
        while uses > 1 && hold_with(Some(uses)) > self.free / 2 {
            uses /= 2;
        }
        if hold_with(Some(uses)) >= worst {
            hold_with(before);
            return None;
        }
        format!("{}; did=hold_likely; tool_uses={uses}", self.payer.budget.name).try_into().ok()
    }

    /// Lowers the cap at the models whose hold exceeds the share.
    fn lower_cap(&self, call: &ParsedCall, route: &mut CallRoute) -> Option<LoweredCap> {
        let budget = &self.payer.budget;
        let may_lower = budget.credit.when_short == WhenShort::Auto && rate_capacity(budget).is_none();
        if !may_lower || route.max_output(call) <= LONG_ANSWER {
            return None;
        }
        let share = Amount(self.free / SHARES);
        let cap = route.largest_cap(call, &self.payer, share).max(LONG_ANSWER);
        let mut is_lowered = false;
        route.replace_bounds(call, Some(cap), |model, old: &CostBound, new: &CostBound| {
            let helps = self.payer.pays_for(model) && old.hold(budget) > new.hold(budget).max(Some(share));
            is_lowered |= helps;
            helps
        });
        is_lowered.then(|| LoweredCap { cap, budget: budget.name.clone(), is_downgrade: false })
    }
}
