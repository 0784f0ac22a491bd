//! Budgets: their scope, window and mode.

use base::{Amount, BudgetId, ModelName, Name, TenantName, Unit, WallMs, WindowId};
use serde::{Deserialize, Serialize};

use super::{CreditPolicy, Threshold};
use crate::calendar::BudgetTimeZone;

/// Whose calls a budget pays for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BudgetScope {
    /// All of a tenant's.
    Tenant(TenantName),
    /// One application's.
    App(TenantName, Name),
    /// One key's.
    Key(Name),
    /// A tenant's that name this scenario.
    Scenario(TenantName, Name),
    /// Those that this model, or a model of this group, answers; of one tenant or of all.
    Model(Option<TenantName>, ModelName),
    /// Every attempt that this provider may bill, answered or not, whoever calls.
    Provider(Name),
    /// A tenant's, or one of its applications', each end user's from an account of their own.
    EachUser(TenantName, Option<Name>),
    /// Only the attempts that this provider may bill although they gave no answer.
    Overhead(Name),
}

impl BudgetScope {
    /// Its level, as metrics and records spell it.
    #[must_use]
    pub const fn level(&self) -> &'static str {
        match self {
            Self::Tenant(_) => "tenant",
            Self::App(..) => "app",
            Self::Key(_) => "key",
            Self::Scenario(..) => "scenario",
            Self::Model(..) => "model",
            Self::Provider(_) | Self::Overhead(_) => "provider",
            Self::EachUser(..) => "user",
        }
    }
}

/// The span after which a budget starts anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Window {
    /// Each hour.
    Hour,
    /// Each day.
    Day,
    /// Each calendar month.
    Month,
    /// Never.
    Total,
    /// Each minute.
    Minute,
    /// Never: what was spent comes free again as time passes, so that no span of this length spends more than the limit.
    Rolling {
        /// How long the span is.
        seconds: u32,
    },
}

/// What becomes of calls that a budget's credit does not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BudgetMode {
    /// They wait a moment, and are refused: never overspent.
    #[default]
    Strict,
    /// They are made and counted beside the credit; what is spent decides by [`Threshold`]s.
    Soft {
        /// The most that calls of one edge may need together without credit while it hears nothing of central.
        overdraft: Amount,
    },
}

/// A budget.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// Given by central, never reused.
    pub id: BudgetId,
    /// Its name.
    pub name: Name,
    /// Whose calls it pays for.
    pub scope: BudgetScope,
    /// What it counts.
    pub unit: Unit,
    /// When it starts anew.
    pub window: Window,
    /// Where its days and months begin at midnight.
    pub zone: BudgetTimeZone,
    /// What may be spent in one window.
    pub limit: Amount,
    /// What becomes of calls that its credit does not cover.
    pub mode: BudgetMode,
    /// What happens before the limit is reached, and at it, in ascending order.
    pub thresholds: Vec<Threshold>,
    /// How long an edge should be able to spend without central, in milliseconds; longer strands more.
    pub horizon_ms: u32,
    /// Queueing, lowered output caps and standing credit.
    #[serde(default)]
    pub credit: base::Since<2, CreditPolicy>,
}

impl Budget {
    /// Whether each end user has an account, with the whole limit.
    #[must_use]
    pub const fn is_per_user(&self) -> bool {
        matches!(self.scope, BudgetScope::EachUser(..))
    }

    /// The window that contains `at`.
    #[must_use]
    pub fn window_at(&self, at: WallMs) -> WindowId {
        self.window.at(at, &self.zone)
    }

    /// The first instant behind `window`; `None` when it never ends.
    #[must_use]
    pub fn window_end(&self, window: WindowId) -> Option<WallMs> {
        self.window.end(window, &self.zone)
    }
}
