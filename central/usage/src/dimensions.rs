//! The dimensions that totals can be grouped by, and a receipt's values for them.

use std::str::FromStr;

use base::{Code, ModelName, Name, NanoUsd, RegionName, Since, TenantId, TenantName};
use rusqlite::Row;
use serde::{Deserialize, Serialize};
use wire::attributes::{Attributes, TextSet};
use wire::catalog::Operation;
use wire::ledger::{Outcome, Receipt, ReceiptKind, ReceiptRouting};
use wire::rollout::{Arm, RolloutArm};

use crate::{AttributeName, UsageStoreError};

/// A dimension that totals can be grouped by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dimension {
    /// The paying tenant.
    Tenant,
    /// The application.
    App,
    /// The key's name.
    Key,
    /// The scenario that the client named.
    Scenario,
    /// The model that served the call, or the requested name if none was tried.
    Model,
    /// The provider, when central served the call.
    Provider,
    /// The provider key that served the call.
    ProviderKey,
    /// The region of the edge that received the call.
    Region,
    /// The region that served the call, or central.
    ServedBy,
    /// The requested operation.
    Operation,
    /// How the call ended.
    Outcome,
    /// The error code of a failed call.
    Code,
    /// The kind of receipt: call, crash, overhead or shadow; or [`CORRECTION_KIND`].
    Kind,
    /// The minute in which the call ended. Only receipts have it.
    Minute,
    /// The hour in which the call ended.
    Hour,
    /// The day in which the call ended.
    Day,
    /// The name that the client requested: a model, a group or a route.
    RequestedModel,
    /// The week, from Monday, in which the call ended.
    Week,
    /// The month in which the call ended.
    Month,
    /// The hash of the end user. Only receipts have it; hourly totals do not.
    User,
    /// The routing rule that matched.
    Rule,
    /// The rollout that the call took part in.
    Rollout,
    /// The call's arm of its rollout.
    Arm,
    /// The MCP tool that was called.
    Tool,
    /// `hit` for a call that the response cache served.
    Cache,
    /// The environment of the key, or else of its app or tenant.
    Environment,
    /// Each tag of the request. A request counts in the group of each, and matches a filter if it has the tag.
    Tag,
    /// The value of the request's first tag of the form `NAME:VALUE`.
    NamedTag(AttributeName),
    /// The value of a label of the key, or else of its app or tenant. The gateway's own spending has the value `_mesh`.
    Label(AttributeName),
}

impl Dimension {
    /// Every dimension but those of single labels and tags.
    pub const ALL: &'static [Self] = &[
        Self::Tenant,
        Self::App,
        Self::Key,
        Self::Scenario,
        Self::Model,
        Self::RequestedModel,
        Self::Provider,
        Self::ProviderKey,
        Self::Region,
        Self::ServedBy,
        Self::Operation,
        Self::Outcome,
        Self::Code,
        Self::Kind,
        Self::Rule,
        Self::Rollout,
        Self::Arm,
        Self::Tool,
        Self::Cache,
        Self::Environment,
        Self::Tag,
        Self::Minute,
        Self::Hour,
        Self::Day,
        Self::Week,
        Self::Month,
        Self::User,
    ];

    /// Whether the dimension is a period of time.
    pub const fn is_time(self) -> bool {
        matches!(self, Self::Minute | Self::Hour | Self::Day | Self::Week | Self::Month)
    }

    /// All values of a dimension that has a fixed set of them.
    pub fn fixed_values(self) -> Option<Vec<&'static str>> {
        match self {
            Self::Kind => Some(KINDS.map(kind).into_iter().chain([CORRECTION_KIND]).collect()),
            Self::Outcome => Some(OUTCOMES.map(outcome).into()),
            Self::Arm => Some(ARMS.map(Arm::as_str).into()),
            Self::Cache => Some(vec![CACHE_HIT]),
            _open => None,
        }
    }

    /// The dimension's name in the admin API, without the name of a label or tag, which `Display` adds.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tenant => "tenant",
            Self::App => "app",
            Self::Key => "key",
            Self::Scenario => "scenario",
            Self::Model => "model",
            Self::RequestedModel => "requested_model",
            Self::Provider => "provider",
            Self::ProviderKey => "provider_key",
            Self::Region => "region",
            Self::ServedBy => "served_by",
            Self::Operation => "operation",
            Self::Outcome => "outcome",
            Self::Code => "code",
            Self::Kind => "kind",
            Self::Minute => "minute",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
            Self::User => "user",
            Self::Rule => "rule",
            Self::Rollout => "rollout",
            Self::Arm => "arm",
            Self::Tool => "tool",
            Self::Cache => "cache",
            Self::Environment => "environment",
            Self::Tag | Self::NamedTag(_) => "tag",
            Self::Label(_) => "label",
        }
    }
}

/// A receipt's values for all dimensions except time and the end user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Dimensions {
    pub(crate) kind: ReceiptKind,
    pub(crate) tenant: TenantId,
    pub(crate) app: Name,
    pub(crate) key: Name,
    pub(crate) scenario: Option<Name>,
    pub(crate) model: Option<ModelName>,
    pub(crate) provider: Option<Name>,
    pub(crate) provider_key: Option<Name>,
    pub(crate) region: RegionName,
    pub(crate) served_by: Option<String>,
    pub(crate) operation: Option<Operation>,
    pub(crate) outcome: Outcome,
    pub(crate) code: Option<Code>,
    #[serde(default, with = "Since::<2>")]
    pub(crate) requested_model: Option<ModelName>,
    /// `routing.saved` only marks a cache hit; the amount is zero here.
    #[serde(with = "Since::<2>")]
    pub(crate) routing: ReceiptRouting,
}

/// The columns of [`Dimensions`], in the order in which they are written and read.
pub(crate) const COLUMNS: &str = "kind, tenant, app, key, model, provider, region, served_by, operation, outcome, code, provider_key, scenario, \
     requested_model, rule, rollout, arm, tool, cache, environment, labels, tags";

/// The number of columns in [`COLUMNS`].
pub(crate) const COUNT: usize = 22;

impl Dimensions {
    /// Extracts a receipt's dimensions.
    pub fn of(receipt: &Receipt) -> Self {
        let saved = receipt.routing.saved.map(|_amount| NanoUsd(0));
        // No provider bills a cache hit, so none is counted in a provider's usage.
        let unless_cached = |name: &Option<Name>| name.clone().filter(|_name| saved.is_none());
        Self {
            kind: receipt.kind,
            tenant: receipt.tenant_id(),
            app: receipt.app.clone(),
            key: receipt.key.clone(),
            scenario: receipt.scenario.clone(),
            model: receipt.model.clone(),
            provider: unless_cached(&receipt.provider),
            provider_key: unless_cached(&receipt.provider_key),
            region: receipt.region.clone(),
            served_by: receipt.served_by.clone(),
            operation: receipt.operation,
            outcome: receipt.outcome,
            code: receipt.code,
            requested_model: receipt.requested_model.clone(),
            routing: ReceiptRouting {
                saved,
                prompt_cache_saved: 0,
                all_tags: Default::default(),
                unpriced: false,
                ..receipt.routing.clone()
            },
        }
    }

    /// The same dimensions with other tags.
    #[must_use]
    pub fn with_tags(mut self, tags: TextSet) -> Self {
        self.routing.attributes.tags = tags;
        self
    }

    pub const fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    pub const fn attributes(&self) -> &Attributes {
        &self.routing.attributes
    }

    /// The column values, given the text of the tenant's id. An absent value is an empty string.
    pub(crate) fn columns<'a>(&'a self, tenant: &'a str) -> [&'a str; COUNT] {
        [
            kind(self.kind),
            tenant,
            self.app.as_str(),
            self.key.as_str(),
            self.model.as_ref().map_or("", ModelName::as_str),
            self.provider.as_ref().map_or("", Name::as_str),
            self.region.as_str(),
            self.served_by.as_deref().unwrap_or(""),
            self.operation.map_or("", Operation::as_str),
            outcome(self.outcome),
            self.code.map_or("", Code::as_str),
            self.provider_key.as_ref().map_or("", Name::as_str),
            self.scenario.as_ref().map_or("", Name::as_str),
            self.text(Dimension::RequestedModel),
            self.text(Dimension::Rule),
            self.text(Dimension::Rollout),
            self.text(Dimension::Arm),
            self.text(Dimension::Tool),
            self.text(Dimension::Cache),
            self.text(Dimension::Environment),
            self.routing.attributes.labels.as_str(),
            self.routing.attributes.tags.as_str(),
        ]
    }

    /// Reads the columns that start at index `first`.
    pub(crate) fn read(row: &Row<'_>, first: usize) -> Result<Self, UsageStoreError> {
        let text = |at: usize| -> Result<String, UsageStoreError> { Ok(row.get(first + at)?) };
        Ok(Self {
            kind: parse_variant(&text(0)?, &KINDS, kind)?,
            tenant: parsed(&text(1)?)?,
            app: parsed(&text(2)?)?,
            key: parsed(&text(3)?)?,
            scenario: optional(&text(12)?, parsed)?,
            model: optional(&text(4)?, parsed)?,
            provider: optional(&text(5)?, parsed)?,
            provider_key: optional(&text(11)?, parsed)?,
            region: parsed(&text(6)?)?,
            served_by: optional(&text(7)?, |text| Ok(text.to_owned()))?,
            operation: optional(&text(8)?, |text| parse_variant(text, &Operation::ALL, Operation::as_str))?,
            outcome: parse_variant(&text(9)?, &OUTCOMES, outcome)?,
            code: optional(&text(10)?, |text| parse_variant(text, Code::ALL, Code::as_str))?,
            requested_model: optional(&text(13)?, parsed)?,
            routing: ReceiptRouting {
                prompt_cache_saved: 0,
                all_tags: Default::default(),
                unpriced: false,
                rule: optional(&text(14)?, parsed)?,
                rollout: optional(&text(15)?, |name| {
                    Ok(RolloutArm {
                        rollout: parsed(name)?,
                        arm: parse_variant(&text(16)?, &ARMS, Arm::as_str)?,
                    })
                })?,
                tool: optional(&text(17)?, |text| Ok(text.to_owned()))?,
                saved: (text(18)? == CACHE_HIT).then_some(NanoUsd(0)),
                attributes: Attributes {
                    environment: optional(&text(19)?, parsed)?,
                    labels: TextSet::from_lines(&text(20)?),
                    tags: TextSet::from_lines(&text(21)?),
                },
            },
        })
    }

    /// The dimension's first value. Empty if it is absent, and for time and the end user, which are not stored here.
    pub fn text(&self, dimension: Dimension) -> &str {
        self.values(dimension).next().unwrap_or_default()
    }

    /// The dimension's values, as [`Dimension::values_in`] gives them.
    pub fn values(&self, dimension: Dimension) -> impl Iterator<Item = &str> {
        if matches!(dimension, Dimension::Label(_)) && self.tenant.name == TenantName::mesh() {
            return Dimension::Tenant.values_in(self.tenant.name.as_str());
        }
        dimension.values_in(self.stored(dimension))
    }

    /// Whether `value` is among the dimension's values.
    pub fn has(&self, dimension: Dimension, value: &str) -> bool {
        self.values(dimension).any(|one| one == value)
    }

    /// The text of the dimension's column.
    pub fn stored(&self, dimension: Dimension) -> &str {
        match dimension {
            Dimension::Tenant => self.tenant.name.as_str(),
            Dimension::App => self.app.as_str(),
            Dimension::Key => self.key.as_str(),
            Dimension::Scenario => self.scenario.as_ref().map_or("", Name::as_str),
            Dimension::Model => self.model.as_ref().map_or("", ModelName::as_str),
            Dimension::RequestedModel => self.requested_model.as_ref().map_or("", ModelName::as_str),
            Dimension::Provider => self.provider.as_ref().map_or("", Name::as_str),
            Dimension::ProviderKey => self.provider_key.as_ref().map_or("", Name::as_str),
            Dimension::Region => self.region.as_str(),
            Dimension::ServedBy => self.served_by.as_deref().unwrap_or(""),
            Dimension::Operation => self.operation.map_or("", Operation::as_str),
            Dimension::Outcome => outcome(self.outcome),
            Dimension::Code => self.code.map_or("", Code::as_str),
            Dimension::Kind => kind(self.kind),
            Dimension::Rule => self.routing.rule.as_ref().map_or("", Name::as_str),
            Dimension::Rollout => self.routing.rollout.as_ref().map_or("", |of| of.rollout.as_str()),
            Dimension::Arm => self.routing.rollout.as_ref().map_or("", |of| of.arm.as_str()),
            Dimension::Tool => self.routing.tool.as_deref().unwrap_or(""),
            Dimension::Cache => self.routing.saved.map_or("", |_zero| CACHE_HIT),
            Dimension::Environment => self.routing.attributes.environment.as_ref().map_or("", Name::as_str),
            Dimension::Tag | Dimension::NamedTag(_) => self.routing.attributes.tags.as_str(),
            Dimension::Label(_) => self.routing.attributes.labels.as_str(),
            Dimension::Minute
            | Dimension::Hour
            | Dimension::Day
            | Dimension::Week
            | Dimension::Month
            | Dimension::User => "",
        }
    }
}

/// The kind of the rows that reports add for corrections. No receipt has it.
pub const CORRECTION_KIND: &str = "correction";

const CACHE_HIT: &str = "hit";

const ARMS: [Arm; 2] = [Arm::Baseline, Arm::Canary];

const KINDS: [ReceiptKind; 4] =
    [ReceiptKind::Call, ReceiptKind::Crash, ReceiptKind::Overhead, ReceiptKind::Shadow];

const fn kind(kind: ReceiptKind) -> &'static str {
    match kind {
        ReceiptKind::Call => "call",
        ReceiptKind::Crash => "crash",
        ReceiptKind::Overhead => "overhead",
        ReceiptKind::Shadow => "shadow",
    }
}

const OUTCOMES: [Outcome; 5] =
    [Outcome::Complete, Outcome::CallerGone, Outcome::Cut, Outcome::Failed, Outcome::Lost];

const fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Complete => "complete",
        Outcome::CallerGone => "caller_gone",
        Outcome::Cut => "cut",
        Outcome::Failed => "failed",
        Outcome::Lost => "lost",
    }
}

fn parsed<T: FromStr>(text: &str) -> Result<T, UsageStoreError> {
    text.parse().map_err(|_unreadable| unknown(text))
}

fn optional<T>(
    text: &str,
    read: impl Fn(&str) -> Result<T, UsageStoreError>,
) -> Result<Option<T>, UsageStoreError> {
    if text.is_empty() { Ok(None) } else { read(text).map(Some) }
}

fn parse_variant<T: Copy>(
    text: &str,
    all: &[T],
    name: impl Fn(T) -> &'static str,
) -> Result<T, UsageStoreError> {
    all.iter().copied().find(|one| name(*one) == text).ok_or_else(|| unknown(text))
}

fn unknown(text: &str) -> UsageStoreError {
    UsageStoreError::Damaged(format!("unknown value {text:?}"))
}
