//! The package's integration tests, in one executable so that they are linked once.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

mod conditions;
mod frozen;
mod missing;
mod properties;
mod selection;

use base::WallMs;
use rules::{ExampleFacts, RuleSet, Verdict};
use serde_json::Value as Json;
use wire::catalog::policy::rule::{RouteRules, Rule};

fn rule(name: &str, when: &str) -> Rule {
    Rule { when: Some(when.to_owned()), ..Rule::named(name.parse().unwrap()) }
}

fn compile(rules: Vec<Rule>) -> RuleSet {
    RuleSet::compile(&RouteRules { rules, ..RouteRules::default() })
}

/// A call with these variables, on Monday 2026-03-02 at 14:30 UTC.
fn facts(given: &Json) -> ExampleFacts {
    let mut facts = ExampleFacts::default();
    facts.time = Some(WallMs::from_millis(1_772_461_800_000));
    given.as_object().unwrap().iter().for_each(|(name, value)| facts.set(name, value).unwrap());
    facts
}

fn verdict(condition: &str, facts: &dyn rules::Facts) -> Verdict {
    let rules = compile(vec![rule("only", condition)]);
    let mut verdict = None;
    assert_eq!(rules.rules().first().unwrap().error(), None, "{condition}");
    rules.select(facts, |_index, seen| verdict = Some(seen), Some);
    verdict.unwrap()
}
