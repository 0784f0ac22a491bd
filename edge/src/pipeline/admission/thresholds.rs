//! What budgets do to calls before they are exhausted: warn, make them cheaper, refuse them. What is spent is what central
//! last said, up to a second old while the budget is used.

use std::collections::BTreeSet;

use base::{Amount, BudgetId, Tokens};
use http::HeaderValue;
use wire::catalog::{CallFeature, Threshold, ThresholdAction};

use crate::budget::Budgets;
use crate::pipeline::convert::{FeatureUse, ParsedCall};
use crate::snapshot::Principal;
use crate::snapshot::budgets::PayingBudget;

/// How a call gets cheaper.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Downgrade {
    /// Most output tokens of one answer.
    pub(crate) output_cap: Option<Tokens>,
    /// Only the cheapest models may answer.
    pub(crate) cheapest: bool,
    /// Features that the call uses and goes without.
    pub(crate) disabled_features: BTreeSet<CallFeature>,
}

/// A budget that refuses, though it may not be exhausted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ThresholdRefusal {
    pub(crate) budget: BudgetId,
    pub(crate) limit: Amount,
    pub(crate) spent: Amount,
    /// What the call cannot do without, if it is that; `None`: any call.
    pub(crate) feature: Option<CallFeature>,
}

/// What thresholds say of one call.
#[derive(Debug, Default)]
pub(crate) struct ThresholdEffects {
    /// Values of [`headers::BUDGET`].
    pub(crate) notices: Vec<HeaderValue>,
    pub(crate) downgrade: Downgrade,
    pub(crate) refused: Option<ThresholdRefusal>,
}

/// Which thresholds a call of `principal` that these pay for has reached.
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
        let (mut did, mut off) = (None, BTreeSet::new());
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
                        match call.uses(*feature) {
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
            effects.notices.extend(HeaderValue::try_from(notice));
        }
        effects.downgrade.disabled_features.append(&mut off);
    }
    effects
}

/// As headers and records spell them.
pub(crate) fn feature_names(features: &BTreeSet<CallFeature>) -> Vec<&'static str> {
    features.iter().map(|feature| feature.as_str()).collect()
}

impl Downgrade {
    fn add(&mut self, output_cap: Option<Tokens>, cheapest: bool) {
        self.cheapest |= cheapest;
        self.output_cap = match (self.output_cap, output_cap) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}
