//! Fits a call's holds to budgets that are short, before it asks for them.
//!
//! Every hold stays an upper bound. One that exceeds the call's share gets a tighter bound on its input. Under
//! `when_short: auto`, the request itself is then made smaller: hosted tools get fewer uses, and the output cap is lowered,
//! but not below what long answers need. Shares fall as other calls hold more.

use base::{Amount, BudgetId, Tokens, Unit};
use edge_core::bound::CostBound;
use edge_core::wallet::BudgetCapacity;
use edge_front::identity::Caller;
use edge_front::snapshot::budgets::PayingBudget;
use edge_route::arrival::Arrival;
use edge_route::convert::ParsedCall;
use edge_route::convert::refine::ToolLimit;
use edge_route::routing::CallRoute;
use http::HeaderValue;
use wire::catalog::{Budget, BudgetMode, WhenShort};

use super::Admission;
use super::shortfall::{LONG_ANSWER, LoweredCap, rate_capacity};
use super::thresholds::ThresholdEffects;

/// The holds above the least output cap together take at most what is left divided by this.
const LARGE_HOLDS_DIVISOR: u64 = 8;
/// The uses of hosted tools are lowered until the hold is at most what is free divided by this.
const TOOLS_DIVISOR: u64 = 3;
/// Text is tokenized if its bytes would hold more than what is left divided by this.
const TOKENIZE_DIVISOR: u64 = 16;
/// Media and earlier turns are read if the input would hold more than what is free divided by this.
const REFINE_DIVISOR: u64 = 128;
/// A budget whose remainder pays for this many such holds is ample, unless many calls are open.
const AMPLE_HOLDS: u64 = 256;

/// The inputs of one fitting.
pub(super) struct Fitting<'a, C> {
    pub(super) admission: &'a Admission,
    pub(super) caller: &'a Caller,
    /// Set if providers may be asked to count the input.
    pub(super) arrival: Option<&'a Arrival>,
    pub(super) capacity: C,
}

/// A budget under which a call's hold exceeds its share.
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
    let ample_holds = AMPLE_HOLDS.max(LARGE_HOLDS_DIVISOR * u64::from(admission.budgets.open_calls()));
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
            route.recompute_bounds(call, cap);
        }
        let mut short = self.short_budgets(route);
        if !short.is_empty() {
            for budget in &short {
                self.tighten_input(budget, call, route).await;
            }
            // Other calls may have taken holds meanwhile.
            short = self.short_budgets(route);
            for budget in short.iter().filter(|budget| budget.is_auto()) {
                budget.limit_tools(call, route, least_cap(reached));
            }
            route.recompute_bounds(call, cap);
        }
        if let Some(ToolLimit { uses, budget }) = tool_limit(call) {
            route.downgrade.tool_uses = true;
            reached
                .notices
                .extend(HeaderValue::try_from(format!("{budget}; did=limit_tools; tool_uses={uses}")));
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

    /// Reacts to a hold that `account` cannot pay even alone: hosted tools get one use, and are then left out if the model
    /// need not call them. Returns whether the hold is smaller.
    pub(super) fn give_up_tools(
        &self,
        account: BudgetId,
        call: &mut ParsedCall,
        route: &CallRoute,
        reached: &ThresholdEffects,
    ) -> bool {
        let short = self.short_budgets(route);
        let budget = short.iter().find(|budget| budget.payer.id() == account && budget.is_auto());
        let cap = least_cap(reached);
        budget.is_some_and(|budget| {
            budget.hold(call, route, cap) > budget.left
                && (budget.try_tool_limit(call, route, cap, 1)
                    || (call.has_optional_tools() && budget.try_tool_limit(call, route, cap, 0)))
        })
    }

    async fn tighten_input(&self, budget: &ShortBudget, call: &mut ParsedCall, route: &CallRoute) {
        let of_input = budget.hold(call, route, Tokens(0));
        // Once other calls hold most of a budget, small holds together would fill it.
        let may_tokenize = of_input > budget.left / TOKENIZE_DIVISOR
            || (budget.free < budget.left / 2 && of_input > budget.wanted / 2);
        if may_tokenize || of_input > budget.free / REFINE_DIVISOR {
            let models = route.paid_by(&budget.payer).cloned().collect();
            call.refine(&self.admission.node, self.caller, models, may_tokenize).await;
        }
        if let Some(arrival) = self.arrival.filter(|arrival| may_tokenize && !arrival.is_dry_run()) {
            self.admission.count_input((arrival, self.caller), call, route, &budget.payer).await;
        }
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
            (hold.0 > budget.share()).then_some(budget)
        };
        route.hold_amounts().into_iter().filter_map(short).collect()
    }
}

/// The output cap at which hosted tools are fitted.
fn least_cap(reached: &ThresholdEffects) -> Tokens {
    reached.downgrade.output_cap.map_or(LONG_ANSWER, |cap| cap.min(LONG_ANSWER))
}

fn tool_limit(call: &ParsedCall) -> Option<ToolLimit> {
    call.refinement()?.tool_limit.clone()
}

impl ShortBudget {
    fn is_auto(&self) -> bool {
        self.payer.budget.credit.when_short == WhenShort::Auto
    }

    /// Half of what open and waiting calls leave of the part for large holds.
    const fn share(&self) -> u64 {
        (self.left / LARGE_HOLDS_DIVISOR).saturating_sub(self.left.saturating_sub(self.free)) / 2
    }

    fn hold(&self, call: &ParsedCall, route: &CallRoute, cap: Tokens) -> u64 {
        route.hold_at(call, &self.payer, cap).map_or(0, |hold| hold.0)
    }

    /// Lowers the uses of hosted tools by a quarter at a time, until the hold leaves room for other calls.
    fn limit_tools(&self, call: &mut ParsedCall, route: &CallRoute, cap: Tokens) {
        let mut uses = route.bounds().map(|bound| bound.extras.rounds()).max().unwrap_or_default();
        while uses > 1 && self.hold(call, route, cap) > self.free / TOOLS_DIVISOR {
            uses -= uses.div_ceil(4);
            self.try_tool_limit(call, route, cap, uses);
        }
    }

    /// Limits each hosted tool to `uses`, if that lowers the hold. Returns whether it does.
    fn try_tool_limit(&self, call: &mut ParsedCall, route: &CallRoute, cap: Tokens, uses: u32) -> bool {
        let earlier = tool_limit(call);
        let before = self.hold(call, route, cap);
        call.set_tool_limit(Some(ToolLimit { uses, budget: self.payer.budget.name.clone() }));
        let is_lower = self.hold(call, route, cap) < before;
        if !is_lower {
            call.set_tool_limit(earlier);
        }
        is_lower
    }

    /// Lowers the cap at the models whose hold exceeds the share.
    fn lower_cap(&self, call: &ParsedCall, route: &mut CallRoute) -> Option<LoweredCap> {
        let budget = &self.payer.budget;
        let may_lower = self.is_auto() && rate_capacity(budget).is_none();
        if !may_lower || route.max_output(call) <= LONG_ANSWER {
            return None;
        }
        let share = Amount(self.share());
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
