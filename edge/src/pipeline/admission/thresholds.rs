//! Budget thresholds: before a budget is exhausted, it can warn about calls, downgrade them or reject them. Spend is as
//! last reported by central, up to a second old while the budget is in use.

use std::collections::BTreeSet;

use base::{Amount, BudgetId, Tokens};
use http::HeaderValue;
use wire::catalog::{CallFeature, Threshold, ThresholdAction};

use crate::budget::Budgets;
use crate::pipeline::convert::{FeatureUse, ParsedCall};
use crate::snapshot::Principal;
use crate::snapshot::budgets::PayingBudget;

/// Restrictions that make a call cheaper.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Downgrade {
    /// Maximum output tokens per choice.
    pub(crate) output_cap: Option<Tokens>,
    /// Whether only the cheapest models may be used.
    pub(crate) cheapest: bool,
    /// Features that the call uses and that are removed.
    pub(crate) disabled_features: BTreeSet<CallFeature>,
}

/// The ways in which budgets made a call cheaper.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DowngradeKinds {
    pub(crate) output_cap: bool,
    pub(crate) cheapest_model: bool,
    pub(crate) features_off: bool,
    /// A budget could not pay for a model that the call would have used.
    pub(crate) substitute: bool,
}

impl DowngradeKinds {
    /// Whether a budget made the call cheaper in any way.
    pub(crate) fn any(self) -> bool {
        self.names().next().is_some()
    }

    /// The kinds of both.
    pub(crate) const fn union(self, other: Self) -> Self {
        Self {
            output_cap: self.output_cap || other.output_cap,
            cheapest_model: self.cheapest_model || other.cheapest_model,
            features_off: self.features_off || other.features_off,
            substitute: self.substitute || other.substitute,
        }
    }

    /// The names in records.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        let kinds = [
            (self.output_cap, "output_cap"),
            (self.cheapest_model, "cheapest_model"),
            (self.features_off, "features_off"),
            (self.substitute, "substitute"),
        ];
        kinds.into_iter().filter_map(|(applies, name)| applies.then_some(name))
    }
}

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

/// Feature names as they appear in headers and records.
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
