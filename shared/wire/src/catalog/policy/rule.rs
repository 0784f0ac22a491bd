//! The rules of a route: conditions in CEL, and the actions for the calls that match them.

use std::collections::BTreeMap;

use base::{ModelName, Name, NanoUsd, Since};
use serde::{Deserialize, Serialize};

use crate::calendar::BudgetTimeZone;
use crate::catalog::{RouteStrategy, RouteTarget};

/// A condition with its actions. A nested rule inherits every action that it does not set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Unique within the route, across all levels of nesting.
    pub name: Name,
    /// The condition as written; `None` matches every call. Each node compiles it for itself.
    pub when: Option<String>,
    /// The zone of the `time` variables; `None` inherits that of the enclosing rule or the route.
    pub time_zone: Option<BudgetTimeZone>,
    /// Rejects the call with this message.
    pub deny: Option<String>,
    /// The order in which `targets` are tried.
    pub strategy: RouteStrategy,
    /// Replaces the route's targets, unless empty.
    pub targets: Vec<RouteTarget>,
    /// Request parameters to override, by their names in Chat Completions, with their values as JSON.
    pub parameters: BTreeMap<String, String>,
    /// Tags that the serving replica must have.
    pub replica_tags: BTreeMap<String, String>,
    /// Excludes the models at which the call could cost more.
    pub max_cost: Option<NanoUsd>,
    /// Excludes the models with a lower quality rating, 0 to 100.
    pub min_quality: Option<u8>,
    /// Rules for the calls that match this one, in order.
    pub rules: Vec<Self>,
    /// Overrides for single `targets`, which take precedence over `parameters`.
    #[serde(default, with = "Since::<3>")]
    pub target_parameters: BTreeMap<ModelName, BTreeMap<String, String>>,
    /// The ways in which a matching call may reach other models than `targets`. Inherited only together with them.
    #[serde(default, with = "Since::<3>")]
    pub exceptions: Vec<RuleException>,
}

/// A way in which a call may leave the targets of its rule.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RuleException {
    /// The rule is skipped if the call may use none of its targets, or if its condition is undecided.
    NextRule,
    /// The route's last resort.
    LastResort,
    /// The tenant's substitutes.
    Substitutes,
    /// The canaries of the targets.
    Canaries,
    /// The shadow of the route or of a target.
    Shadow,
    /// A guardrail's moderation model at a provider, where no target has a provider.
    Moderation,
}

impl RuleException {
    /// All exceptions.
    pub const ALL: [Self; 6] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl Rule {
    /// A rule that matches every call and has no action.
    pub const fn named(name: Name) -> Self {
        Self {
            name,
            when: None,
            time_zone: None,
            deny: None,
            strategy: RouteStrategy::Ordered,
            targets: Vec::new(),
            parameters: BTreeMap::new(),
            replica_tags: BTreeMap::new(),
            max_cost: None,
            min_quality: None,
            rules: Vec::new(),
            target_parameters: BTreeMap::new(),
            exceptions: Vec::new(),
        }
    }

    /// Whether a matching call may reach other models than the rule's own targets in this way.
    pub fn allows(&self, exception: RuleException) -> bool {
        self.targets.is_empty() || self.exceptions.contains(&exception)
    }
}

/// An imagined call and the rule that it must match. Checked whenever its route is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleExample {
    /// The values of variables, by name (`caller.tenant`), as JSON.
    pub given: BTreeMap<String, String>,
    /// `None` expects that no rule matches.
    pub expect: Option<Name>,
}

/// All rules of one route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRules {
    /// In order; the first match wins.
    pub rules: Vec<Rule>,
    /// The zone of the `time` variables.
    pub time_zone: BudgetTimeZone,
    /// Test cases of the rules.
    pub examples: Vec<RuleExample>,
}

impl RouteRules {
    /// Every rule, each before its nested rules, with its field path such as `rules[1].rules[0]`.
    pub fn with_paths(&self) -> Vec<(String, &Rule)> {
        fn children<'a>(prefix: &str, rules: &'a [Rule]) -> Vec<(String, &'a Rule)> {
            rules.iter().enumerate().rev().map(|(at, rule)| (format!("{prefix}rules[{at}]"), rule)).collect()
        }
        let mut found = Vec::new();
        let mut pending = children("", &self.rules);
        while let Some((path, rule)) = pending.pop() {
            pending.extend(children(&format!("{path}."), &rule.rules));
            found.push((path, rule));
        }
        found
    }
}
