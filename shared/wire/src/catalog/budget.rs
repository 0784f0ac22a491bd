//! Budgets: their scope, window and mode.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, ModelName, Name, Only, TenantName, Unit, UserHash, WallMs, WindowId};
use serde::ser::SerializeStructVariant as _;
use serde::{Deserialize, Serialize, Serializer};

use super::{CreditPolicy, Threshold};
use crate::calendar::BudgetTimeZone;

/// The shortest [`Budget::credit_lifetime`]. It outlasts the outage of central that standing credit covers by default.
pub const MIN_CREDIT_LIFETIME: Duration = Duration::from_secs(900);

/// The calls that a budget pays for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BudgetScope {
    /// All calls of a tenant.
    Tenant(TenantName),
    /// All calls of one application.
    App(TenantName, Name),
    /// All calls of one key.
    Key(Name),
    /// A tenant's calls that name this scenario.
    Scenario(TenantName, Name),
    /// Calls served by this model or by a model of this group, of one tenant or of all.
    Model(Option<TenantName>, ModelName),
    /// Every attempt that this provider may bill, successful or not, from any caller.
    Provider(Name),
    /// The calls of a tenant or one of its applications, with a separate account per end user.
    EachUser(TenantName, Option<Name>),
    /// Only the failed attempts that this provider may still bill.
    Overhead(Name),
    /// Only the copies of calls that this model gets as shadow traffic.
    Shadow(#[serde(with = "Only::<2>")] ModelName),
    /// One key's calls that are served by this model or by a model of this group.
    KeyModel(#[serde(with = "Only::<4>")] (Name, ModelName)),
    /// All calls of the tenants that have a label, given as its name and value; `None` for all calls of the mesh.
    Tenants(#[serde(with = "Only::<5>")] Option<(String, String)>),
}

impl BudgetScope {
    /// The key that the scope names.
    pub const fn key(&self) -> Option<&Name> {
        if let Self::Key(key) | Self::KeyModel((key, _)) = self { Some(key) } else { None }
    }

    /// The model or group that the scope names.
    pub const fn model(&self) -> Option<&ModelName> {
        if let Self::Model(_, model) | Self::KeyModel((_, model)) | Self::Shadow(model) = self {
            Some(model)
        } else {
            None
        }
    }

    /// Whether several tenants spend from the budget, so that its figures would tell one of the others' traffic.
    pub const fn is_shared(&self) -> bool {
        match self {
            Self::Model(None, _)
            | Self::Provider(_)
            | Self::Overhead(_)
            | Self::Shadow(_)
            | Self::Tenants(_) => true,
            Self::Tenant(_)
            | Self::App(..)
            | Self::Key(_)
            | Self::KeyModel(_)
            | Self::Scenario(..)
            | Self::Model(Some(_), _)
            | Self::EachUser(..) => false,
        }
    }

    /// Whether this is the scope of the whole mesh, or of one of a tenant's `labels`.
    pub fn is_above(&self, labels: &BTreeMap<String, String>) -> bool {
        let Self::Tenants(label) = self else { return false };
        label.as_ref().is_none_or(|(name, value)| labels.get(name) == Some(value))
    }

    /// The scope's level in metrics and records.
    pub const fn level(&self) -> &'static str {
        match self {
            Self::Tenant(_) => "tenant",
            Self::App(..) => "app",
            Self::Key(_) => "key",
            Self::Scenario(..) => "scenario",
            Self::Model(..) | Self::KeyModel(_) => "model",
            Self::Provider(_) | Self::Overhead(_) => "provider",
            Self::EachUser(..) => "user",
            Self::Shadow(_) => "shadow",
            Self::Tenants(None) => "mesh",
            Self::Tenants(Some(_)) => "label",
        }
    }
}

/// The period after which a budget resets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, utoipa::ToSchema)]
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
    /// A sliding window: the budget refills continuously, and no span of this length spends more than the limit.
    Rolling { seconds: u32 },
    /// Each week, from Monday. Level 2.
    Week,
}

/// As the derived implementation, except that `Week` requires level 2 although it has no content to mark with [`Only`].
impl Serialize for Window {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (index, name) = match self {
            Self::Hour => (0, "hour"),
            Self::Day => (1, "day"),
            Self::Month => (2, "month"),
            Self::Total => (3, "total"),
            Self::Minute => (4, "minute"),
            Self::Rolling { seconds } => {
                let mut fields = serializer.serialize_struct_variant("Window", 5, "rolling", 1)?;
                fields.serialize_field("seconds", seconds)?;
                return fields.end();
            }
            Self::Week if serializer.is_human_readable() => (6, "week"),
            Self::Week => {
                return serializer.serialize_newtype_variant("Window", 6, "week", &Only::<2>);
            }
        };
        serializer.serialize_unit_variant("Window", index, name)
    }
}

/// The handling of calls that a budget's credit does not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BudgetMode {
    /// Calls wait briefly for credit and are then rejected, so holds never exceed the limit.
    #[default]
    Strict,
    /// Calls proceed and are counted separately from the credit. [`Threshold`]s act on the amount spent.
    Soft {
        /// The maximum that one edge's calls may need without credit while central is unreachable. Zero sets none.
        overdraft: Amount,
    },
}

/// A spending limit on a set of calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// Assigned by central, never reused.
    pub id: BudgetId,
    pub name: Name,
    pub scope: BudgetScope,
    pub unit: Unit,
    pub window: Window,
    /// The time zone in which days, weeks and months start.
    pub zone: BudgetTimeZone,
    /// Maximum spending per window.
    pub limit: Amount,
    pub mode: BudgetMode,
    /// Actions taken as spending approaches or reaches the limit, in ascending order.
    pub thresholds: Vec<Threshold>,
    /// The time for which an edge should be able to spend without central. A longer horizon strands more credit.
    pub horizon_ms: u32,
    /// Queueing, lowered output caps and standing credit.
    #[serde(default, with = "base::Since::<2>")]
    pub credit: CreditPolicy,
    /// The end users who have another limit than `limit`. Empty unless the budget is per user, with a fixed window.
    #[serde(default, with = "base::Since::<4>")]
    pub user_limits: BTreeMap<UserHash, Amount>,
}

impl Budget {
    /// The limit of the account of `user`, who is 0 unless the budget is per user.
    pub fn limit_of(&self, user: u64) -> Amount {
        self.user_limits.get(&UserHash(user)).copied().unwrap_or(self.limit)
    }

    /// Whether each end user has an account, with the whole limit.
    pub const fn is_per_user(&self) -> bool {
        matches!(self.scope, BudgetScope::EachUser(..))
    }

    /// Whether this implements a provider's `limits.tokens_per_min`, whose name no other budget may have.
    pub fn is_provider_token_rate(&self) -> bool {
        matches!(self.scope, BudgetScope::Provider(_)) && self.name.as_str().ends_with(".tokens_per_min")
    }

    /// Whether this implements either of a provider's `limits`.
    pub fn is_provider_rate(&self) -> bool {
        self.is_provider_token_rate()
            || (matches!(self.scope, BudgetScope::Provider(_))
                && self.name.as_str().ends_with(".requests_per_min"))
    }

    /// The time without central after which an edge stops using its credit, so that central can replace that of a lost
    /// edge. Only a rolling budget needs one, since its window never ends. A provider's rate limit refills regardless.
    pub fn credit_lifetime(&self) -> Option<Duration> {
        let Window::Rolling { seconds } = self.window else { return None };
        let is_rate_limit =
            matches!(self.scope, BudgetScope::Provider(_)) && self.unit != Unit::NanoUsd && seconds <= 60;
        let wanted =
            Duration::from_secs(seconds.into()).max(Duration::from_millis(self.standing_ms().into()));
        (!is_rate_limit).then(|| wanted.max(MIN_CREDIT_LIFETIME))
    }

    /// The window that contains `at`.
    pub fn window_at(&self, at: WallMs) -> WindowId {
        self.window.at(at, &self.zone)
    }

    /// The first instant after `window`; `None` if it never ends.
    pub fn window_end(&self, window: WindowId) -> Option<WallMs> {
        self.window.end(window, &self.zone)
    }
}
