//! The rules of one route, and the choice among them.
//!
//! Rules are tried in order, and the first that matches wins. The nested rules of a match are tried first. If none of
//! them wins, the enclosing rule does, unless it has no action of its own and only groups them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use wire::calendar::BudgetTimeZone;
use wire::catalog::policy::rule::{RouteRules, Rule, RuleException};

use crate::condition::{Condition, ConditionError, Field, FieldFilter};
use crate::copied::CopiedFacts;
use crate::evaluate::{Evaluator, Facts};
use crate::example::ExampleFacts;
use crate::field_cache::assign_slots;
use crate::value::EvalError;
use crate::variable::{MapVariable, Variable};

/// The rules of a route, including nested ones.
pub const MAX_RULES: usize = 200;

/// The levels of rules, including the first.
pub const MAX_NESTING: usize = 4;

/// The sum of [`Condition::cost`] over a route.
pub const MAX_ROUTE_COST: u32 = 10_000;

/// A rule with the actions that it inherits.
#[derive(Debug)]
pub struct CompiledRule {
    /// The rule without nested rules. Only `deny` and the condition are not inherited.
    pub rule: Rule,
    /// `None` matches every call.
    condition: Option<Result<Condition, ConditionError>>,
    /// The number of rules below it, at any depth. They follow it in the set.
    descendants: usize,
    is_only_group: bool,
    /// Whether it or a rule below it denies.
    may_deny: bool,
    /// Whether it or a rule below it keeps calls to some models or replicas, and must not be skipped.
    may_confine: bool,
    /// Whether it or a rule below it limits the cost, the output or the replicas of calls.
    may_limit: bool,
    /// Whether it or a rule below it has targets, which may be a privilege.
    may_redirect: bool,
}

/// The result of one rule's condition.
pub type Verdict = Result<bool, EvalError>;

/// The compiled rules of a route.
#[derive(Debug)]
pub struct RuleSet {
    rules: Vec<CompiledRule>,
    zone: BudgetTimeZone,
    body_members: Vec<String>,
    /// The fields that any condition reads or tests.
    fields: BTreeSet<Field>,
    /// The number of fields that a call caches.
    slots: usize,
}

impl CompiledRule {
    /// The reason why the condition does not compile. Such a condition is undecided for every call.
    pub fn error(&self) -> Option<&ConditionError> {
        self.condition.as_ref()?.as_ref().err()
    }

    /// Describes an error of the condition. The text holds nothing from the call.
    pub fn describe(&self, error: EvalError) -> String {
        Condition::describe(self.compiled(), error)
    }

    /// The number of rules below it, which follow it in the set.
    pub const fn descendants(&self) -> usize {
        self.descendants
    }

    const fn may_restrict(&self) -> bool {
        self.may_deny || self.may_confine || self.may_limit
    }

    /// Revises the `error` of a condition, so that no call avoids a restriction by lacking a field.
    ///
    /// An omitted client field counts as empty. So does an unknown label, environment or country in a rule that only limits
    /// calls. An error that remains makes a rule that denies apply.
    fn revised(&self, error: EvalError, evaluate: impl Fn(FieldFilter) -> Verdict) -> Verdict {
        let only_limits = !self.may_deny && !self.may_redirect;
        let needs_match = self.rule.deny.is_none() && (self.may_confine || self.may_limit);
        match evaluate(if only_limits { Field::is_optional } else { Field::is_of_client }) {
            Ok(true) if needs_match => Ok(true),
            _no_match if !self.may_deny => Err(error),
            Ok(false) => Ok(false),
            Err(other) if self.compiled().is_some_and(|own| own.lacks_only_context(other)) => Ok(false),
            Err(missing @ EvalError::Missing(_)) => Err(missing),
            Ok(true) | Err(_) => Err(error),
        }
    }

    fn compiled(&self) -> Option<&Condition> {
        self.condition.as_ref()?.as_ref().ok()
    }
}

/// The rules with their inherited actions, each before those nested in it, as in [`RouteRules::with_paths`].
pub fn effective_rules(rules: &RouteRules) -> Vec<Rule> {
    flattened(rules).into_iter().map(|compiled| compiled.rule).collect()
}

/// Whether `rule` or one below it denies calls, keeps them to some models or replicas, or limits them.
pub fn may_restrict(rule: &Rule) -> bool {
    let mut flat = Vec::new();
    flatten(rule, None, &mut flat);
    flat.first().is_some_and(CompiledRule::may_restrict)
}

fn flattened(rules: &RouteRules) -> Vec<CompiledRule> {
    let mut flat = Vec::new();
    rules.rules.iter().for_each(|rule| flatten(rule, None, &mut flat));
    flat
}

fn flatten(own: &Rule, parent: Option<&Rule>, flat: &mut Vec<CompiledRule>) {
    let mut rule = Rule { rules: Vec::new(), ..own.clone() };
    let bare =
        Rule { when: own.when.clone(), time_zone: own.time_zone.clone(), ..Rule::named(own.name.clone()) };
    let is_only_group = !own.rules.is_empty() && rule == bare;
    if let Some(parent) = parent {
        inherit(&mut rule, parent);
    }
    let mut below = Vec::new();
    own.rules.iter().for_each(|nested| flatten(nested, Some(&rule), &mut below));
    let may_deny = rule.deny.is_some() || below.iter().any(|nested| nested.may_deny);
    let confines = !rule.targets.is_empty() || !rule.replica_tags.is_empty();
    let may_confine = (confines && !rule.exceptions.contains(&RuleException::NextRule))
        || below.iter().any(|nested| nested.may_confine);
    let limits = rule.max_cost.is_some()
        || !rule.replica_tags.is_empty()
        || rule.parameters.contains_key("max_tokens");
    let may_limit = limits || below.iter().any(|nested| nested.may_limit);
    let may_redirect = !rule.targets.is_empty() || below.iter().any(|nested| nested.may_redirect);
    flat.push(CompiledRule {
        rule,
        condition: None,
        descendants: below.len(),
        is_only_group,
        may_deny,
        may_confine,
        may_limit,
        may_redirect,
    });
    flat.append(&mut below);
}

fn inherit(rule: &mut Rule, parent: &Rule) {
    if rule.targets.is_empty() {
        (rule.strategy, rule.targets) = (parent.strategy, parent.targets.clone());
        rule.exceptions.clone_from(&parent.exceptions);
        // The rule's own parameters replace all inherited ones.
        rule.target_parameters = parent.target_parameters.clone();
        rule.target_parameters.retain(|_target, inherited| {
            inherited.retain(|name, _value| !rule.parameters.contains_key(name));
            !inherited.is_empty()
        });
    }
    for (own, inherited) in
        [(&mut rule.parameters, &parent.parameters), (&mut rule.replica_tags, &parent.replica_tags)]
    {
        *own = inherited.clone().into_iter().chain(std::mem::take(own)).collect();
    }
    rule.time_zone = rule.time_zone.take().or_else(|| parent.time_zone.clone());
    rule.max_cost = rule.max_cost.or(parent.max_cost);
    rule.min_quality = rule.min_quality.or(parent.min_quality);
}

impl RuleSet {
    /// Compiles all rules. A condition with an error affects only its own rule; see [`CompiledRule::error`].
    pub fn compile(source: &RouteRules) -> Self {
        let mut rules = flattened(source);
        for compiled in &mut rules {
            compiled.condition = compiled.rule.when.as_deref().map(Condition::compile);
        }
        let conditions = rules.iter().filter_map(CompiledRule::compiled);
        let mut body_members: Vec<_> = conditions.flat_map(|one| &one.body_members).cloned().collect();
        body_members.sort_unstable_by(|one, other| (one.len(), one).cmp(&(other.len(), other)));
        body_members.dedup();
        let fields = RefCell::new(BTreeSet::new());
        for condition in rules.iter().filter_map(CompiledRule::compiled) {
            condition.root.reads(&|field| {
                fields.borrow_mut().insert(field.clone());
                false
            });
        }
        let mut roots: Vec<_> = rules
            .iter_mut()
            .filter_map(|CompiledRule { rule, condition, .. }| {
                let root = &mut condition.as_mut()?.as_mut().ok()?.root;
                Some((root, rule.time_zone.as_ref().unwrap_or(&source.time_zone)))
            })
            .collect();
        let slots = assign_slots(&mut roots);
        Self { rules, zone: source.time_zone.clone(), body_members, fields: fields.into_inner(), slots }
    }

    /// All rules, in the order of [`effective_rules`].
    pub fn rules(&self) -> &[CompiledRule] {
        &self.rules
    }

    /// Whether any condition reads or tests the entry `key` of `map`.
    pub fn reads_entry(&self, map: MapVariable, key: &str) -> bool {
        self.rules.iter().filter_map(CompiledRule::compiled).any(|condition| condition.reads_entry(map, key))
    }

    /// Whether any condition reads this top-level member of the body.
    pub fn reads_member(&self, name: &str) -> bool {
        self.body_members.iter().any(|member| member == name)
    }

    /// Whether any condition reads the body.
    pub const fn reads_body(&self) -> bool {
        !self.body_members.is_empty()
    }

    /// Whether any condition reads or tests `variable`.
    pub fn reads_variable(&self, variable: Variable) -> bool {
        self.fields.contains(&Field::Variable(variable))
    }

    /// Copies those `facts` of a call with `body` that the conditions read.
    pub fn copy_facts(&self, facts: &dyn Facts, body: Bytes) -> CopiedFacts {
        CopiedFacts::new(&self.fields, facts, body)
    }

    /// The rules that may apply to some call of a key. `key` gives its tenant, app, name, environment and labels.
    pub fn possible_for(&self, key: &dyn Facts) -> Vec<&Rule> {
        self.possible(&Evaluator::partial(key, Field::is_of_key, self.slots))
    }

    /// The rules that may apply to some call of a tenant.
    pub fn possible_for_tenant(&self, tenant: &str) -> Vec<&Rule> {
        let is_known = |field: &Field| *field == Field::Variable(Variable::Tenant);
        self.possible(&Evaluator::partial(&ExampleFacts::of_tenant(tenant), is_known, self.slots))
    }

    /// The first rule that denies calls of a key because it lacks a label or the environment, with the reason.
    pub fn denial_for(&self, key: &dyn Facts) -> Option<(&Rule, String)> {
        let evaluator = Evaluator::partial(key, Field::is_of_key, self.slots);
        let mut next = 0;
        while let Some(compiled) = self.rules.get(next) {
            let verdict =
                compiled.compiled().map_or(Ok(true), |condition| evaluator.holds(condition, &self.zone));
            match verdict {
                Err(missing @ EvalError::Missing(_)) if compiled.may_deny => {
                    return Some((&compiled.rule, compiled.describe(missing)));
                }
                Ok(false) | Err(EvalError::Missing(_)) => next += 1 + compiled.descendants,
                Ok(true) | Err(_) => next += 1,
            }
        }
        None
    }

    fn possible(&self, evaluator: &Evaluator<'_>) -> Vec<&Rule> {
        let mut possible = Vec::new();
        let mut next = 0;
        while let Some(compiled) = self.rules.get(next) {
            let verdict =
                compiled.compiled().map_or(Ok(true), |condition| evaluator.holds(condition, &self.zone));
            let may_match = matches!(verdict, Ok(true) | Err(EvalError::Limit));
            possible.extend((may_match && !compiled.is_only_group).then_some(&compiled.rule));
            next += 1 + if may_match { 0 } else { compiled.descendants };
        }
        possible
    }

    /// Finds the rule for a call. `observe` gets the index and verdict of each rule that is tried. `accept` gets the
    /// index of a rule that would win, and returns `None` to skip it.
    ///
    /// A condition with an error matches if that leads to a denial, and otherwise does not. If it
    /// [is undecided](EvalError::is_undecided), a rule that confines calls wins with the error as the last verdict. The call
    /// must then be refused, since neither its targets nor later ones are safe.
    pub fn select<T>(
        &self,
        facts: &dyn Facts,
        mut observe: impl FnMut(usize, Verdict),
        mut accept: impl FnMut(usize) -> Option<T>,
    ) -> Option<T> {
        let evaluator = Evaluator::new(facts, &self.body_members, self.slots);
        let mut judge = |compiled: &CompiledRule| match &compiled.condition {
            None => Ok(true),
            Some(Ok(condition)) => {
                let zone = compiled.rule.time_zone.as_ref().unwrap_or(&self.zone);
                match evaluator.holds(condition, zone) {
                    Err(error)
                        if compiled.may_restrict() && !error.is_undecided() && !facts.hides_fields() =>
                    {
                        compiled.revised(error, |fields| evaluator.holds_with_empty(condition, zone, fields))
                    }
                    verdict => verdict,
                }
            }
            Some(Err(_invalid)) => Err(EvalError::Invalid),
        };
        self.select_in(0..self.rules.len(), false, &mut judge, &mut observe, &mut accept).break_value()?
    }

    /// As [`Self::select`], with the `verdicts` that an earlier selection has observed, in their order. That must have
    /// skipped every rule that `accept` skips; any further condition is undecided.
    pub fn select_again<T>(
        &self,
        verdicts: &[Verdict],
        mut observe: impl FnMut(usize, Verdict),
        mut accept: impl FnMut(usize) -> Option<T>,
    ) -> Option<T> {
        let mut verdicts = verdicts.iter().copied();
        let mut judge = |_rule: &CompiledRule| verdicts.next().unwrap_or(Err(EvalError::Limit));
        self.select_in(0..self.rules.len(), false, &mut judge, &mut observe, &mut accept).break_value()?
    }

    /// Breaks with the winner. Below a condition without a result, only a denial wins, and another match breaks with `None`.
    fn select_in<T>(
        &self,
        range: Range<usize>,
        only_denies: bool,
        judge: &mut impl FnMut(&CompiledRule) -> Verdict,
        observe: &mut impl FnMut(usize, Verdict),
        accept: &mut impl FnMut(usize) -> Option<T>,
    ) -> ControlFlow<Option<T>> {
        let mut next = range.start;
        while let Some(compiled) = self.rules.get(next).filter(|_rule| next < range.end) {
            let index = next;
            next += 1 + compiled.descendants;
            let verdict = judge(compiled);
            observe(index, verdict);
            if compiled.may_confine && verdict.is_err_and(EvalError::is_undecided) {
                return ControlFlow::Break(accept(index));
            }
            if !verdict.unwrap_or(compiled.may_deny) {
                continue;
            }
            let only_denies = only_denies || verdict.is_err();
            let winner = match self.select_in(index + 1..next, only_denies, judge, observe, accept) {
                ControlFlow::Break(nested) => nested,
                ControlFlow::Continue(()) if compiled.is_only_group => continue,
                ControlFlow::Continue(()) if only_denies && compiled.rule.deny.is_none() => None,
                ControlFlow::Continue(()) => match accept(index) {
                    None => continue,
                    accepted => accepted,
                },
            };
            if winner.is_some() || (only_denies && verdict.is_ok()) {
                return ControlFlow::Break(winner);
            }
        }
        ControlFlow::Continue(())
    }
}
