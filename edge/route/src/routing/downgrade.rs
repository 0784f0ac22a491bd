//! The ways in which a budget makes a call cheaper.

use std::collections::BTreeSet;

use base::Tokens;
use wire::catalog::CallFeature;

/// Restrictions that make a call cheaper.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    /// Maximum output tokens per choice.
    pub output_cap: Option<Tokens>,
    /// Whether only the cheapest models may be used.
    pub cheapest: bool,
    /// Features that the call uses and that are removed.
    pub disabled_features: BTreeSet<CallFeature>,
}

impl Downgrade {
    pub fn add(&mut self, output_cap: Option<Tokens>, cheapest: bool) {
        self.cheapest |= cheapest;
        self.output_cap = match (self.output_cap, output_cap) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}

/// The ways in which budgets made a call cheaper.
#[derive(Clone, Copy, Debug, Default)]
pub struct DowngradeKinds {
    pub output_cap: bool,
    pub cheapest_model: bool,
    pub features_off: bool,
    /// Hosted tools got a lower limit on their uses, or were left out.
    pub tool_uses: bool,
    /// A budget could not pay for a model that the call would have used.
    pub(crate) substitute: bool,
}

impl DowngradeKinds {
    /// Whether a budget made the call cheaper in any way.
    pub fn any(self) -> bool {
        self.names().next().is_some()
    }

    /// The kinds of both.
    pub const fn union(self, other: Self) -> Self {
        Self {
            output_cap: self.output_cap || other.output_cap,
            cheapest_model: self.cheapest_model || other.cheapest_model,
            features_off: self.features_off || other.features_off,
            tool_uses: self.tool_uses || other.tool_uses,
            substitute: self.substitute || other.substitute,
        }
    }

    /// The names in records.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let kinds = [
            (self.output_cap, "output_cap"),
            (self.cheapest_model, "cheapest_model"),
            (self.features_off, "features_off"),
            (self.tool_uses, "tool_uses"),
            (self.substitute, "substitute"),
        ];
        kinds.into_iter().filter_map(|(applies, name)| applies.then_some(name))
    }
}
