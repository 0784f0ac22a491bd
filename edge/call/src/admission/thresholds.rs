//! Budget thresholds: before a budget is exhausted, it can warn about calls, downgrade them or reject them. Spend is as
//! last reported by central, up to a second old while the budget is in use. Without central, a soft budget adds this edge's own.

use std::collections::BTreeSet;

use base::{Amount, BudgetId};
use edge_front::snapshot::Principal;
use edge_front::snapshot::budgets::PayingBudget;
use edge_link::budget::Budgets;
use edge_route::convert::{FeatureUse, ParsedCall};
use edge_route::routing::downgrade::Downgrade;
use http::HeaderValue;
use wire::catalog::{CallFeature, Threshold, ThresholdAction};

/// A rejection by a threshold, although the budget may not be exhausted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ThresholdRefusal {
    pub(crate) budget: BudgetId,
    pub(crate) limit: Amount,
    pub(crate) spent: Amount,
    /// The required feature that caused the rejection; `None` if all calls are rejected.
    pub(crate) feature: Option<CallFeature>,
}

/// The combined effects of thresholds on one call.
#[derive(Debug, Default)]
pub(crate) struct ThresholdEffects {
    /// Values of the `x-portolan-budget` header.
    pub(crate) notices: Vec<HeaderValue>,
    pub(crate) downgrade: Downgrade,
    pub(crate) refused: Option<ThresholdRefusal>,
}

/// Evaluates the thresholds of `payers` for a call of `principal`.
pub(crate) fn evaluate(
    call: &ParsedCall,
    payers: &[PayingBudget],
    principal: &Principal,
    budgets: &Budgets,
) -> ThresholdEffects {
    let mut effects = ThresholdEffects::default();
    for payer in payers.iter().filter(|payer| !payer.budget.thresholds.is_empty()) {
        let Some((used, limit, spent)) = budgets.used(payer.id()) else { continue };
        let applies = |threshold: &&Threshold| {
            used >= u64::from(threshold.at_per_mille)
                && !threshold.except_keys.contains(&principal.key)
                && !threshold.except_tenants.contains(&principal.tenant)
        };
        let mut did = None;
        let mut off = BTreeSet::new();
        let mut refuse = |feature| {
            let refused = ThresholdRefusal { budget: payer.id(), limit, spent, feature };
            effects.refused = effects.refused.or(Some(refused));
        };
        for threshold in payer.budget.thresholds.iter().filter(applies) {
            match &threshold.action {
                ThresholdAction::Warn => did = did.or(Some("warn")),
                ThresholdAction::Downgrade { output_cap, cheapest } => {
                    did = Some("downgrade");
                    effects.downgrade.add(*output_cap, *cheapest);
                }
                ThresholdAction::Restrict { output_cap, cheapest, off: features } => {
                    did = Some("downgrade");
                    effects.downgrade.add(*output_cap, *cheapest);
                    for feature in features {
                        match call.dependence_on(*feature) {
                            Some(FeatureUse::Optional) => off.extend([*feature]),
                            Some(FeatureUse::Required) => refuse(Some(*feature)),
                            None => {}
                        }
                    }
                }
                ThresholdAction::Refuse => refuse(None),
            }
        }
        if let Some(did) = did {
            let name = &payer.budget.name;
            let mut notice = format!("{name}; used={}.{:03}; did={did}", used / 1_000, used % 1_000);
            if !off.is_empty() {
                notice.push_str("; off=");
                notice.push_str(&feature_names(&off).join(","));
            }
            effects.notices.extend(HeaderValue::try_from(notice.into_bytes()));
        }
        effects.downgrade.disabled_features.append(&mut off);
    }
    effects
}

/// Feature names as they appear in headers and records.
pub(crate) fn feature_names(features: &BTreeSet<CallFeature>) -> Vec<&'static str> {
    features.iter().map(|feature| feature.as_str()).collect()
}
