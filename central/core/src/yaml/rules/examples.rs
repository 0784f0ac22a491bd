//! Parses a route's examples, and runs each against its rules.

use std::collections::BTreeMap;

use base::{Name, WallMs};
use rules::{ExampleFacts, RuleSet, TIME};
use serde_json::{Value as Json, json};
use settings::{FieldReader, SettingValue, text, word};
use wire::catalog::policy::rule::{RouteRules, RuleExample};

use super::NO_RULE;
use crate::collect::CollectOrdered as _;
use crate::yaml::values;

const MAX_EXAMPLES: usize = 200;

/// The size of one variable's value, as JSON.
const MAX_VALUE_BYTES: usize = 4_096;

/// Reads `examples`. They are run unless the route's `rules` have an error.
pub(super) fn read(fields: &mut FieldReader<'_, '_>, rules: Option<&RouteRules>) -> Option<Vec<RuleExample>> {
    let items = fields.items("examples");
    if items.len() > MAX_EXAMPLES {
        fields.invalid("examples", format!("a route has at most {MAX_EXAMPLES} examples"));
        return None;
    }
    let compiled = rules.filter(|_rules| !items.is_empty()).map(RuleSet::compile);
    let read = |fields: &mut FieldReader<'_, '_>| example(fields, compiled.as_ref());
    let examples: Vec<_> = items.iter().map(|item| fields.mapping_of(item, &read)).collect();
    examples.into_iter().collect()
}

fn example(fields: &mut FieldReader<'_, '_>, rules: Option<&RuleSet>) -> Option<RuleExample> {
    let given = fields.entries("given", text, value);
    let expect = fields.required("expect", word::<Name>);
    let given = given?;
    let expect = Some(expect?).filter(|name| name.as_str() != NO_RULE);
    let facts = facts(fields, &given)?;
    if let Some(Err(message)) = rules.map(|rules| run(rules, &facts, expect.as_ref())) {
        fields.invalid("expect", message);
    }
    Some(RuleExample {
        given: given.into_iter().map(|(name, value)| (name, value.to_string())).collect_map(),
        expect,
    })
}

fn value(value: &SettingValue) -> Result<Json, String> {
    fn has_null(json: &Json) -> bool {
        match json {
            Json::Array(items) => items.iter().any(has_null),
            Json::Object(members) => members.values().any(has_null),
            scalar => scalar.is_null(),
        }
    }
    match values::json(value)? {
        json if has_null(&json) => Err("contains a null; leave out what the request lacks".to_owned()),
        json if json.to_string().len() > MAX_VALUE_BYTES => {
            Err(format!("is larger than {MAX_VALUE_BYTES} bytes"))
        }
        json => Ok(json),
    }
}

fn facts(fields: &mut FieldReader<'_, '_>, given: &BTreeMap<String, Json>) -> Option<ExampleFacts> {
    let mut facts = ExampleFacts::default();
    let mut is_valid = true;
    for (name, value) in given {
        let result = if name == TIME {
            instant(value).map(|time| facts.time = Some(time))
        } else {
            facts.set(name, value)
        };
        if let Err(message) = result {
            fields.invalid("given", format!("{}: {message}", settings::escape_controls(name)));
            is_valid = false;
        }
    }
    is_valid.then_some(facts)
}

fn instant(value: &Json) -> Result<WallMs, String> {
    value
        .as_str()
        .and_then(WallMs::parse)
        .ok_or_else(|| "must be a time with its offset, such as 2026-03-02T14:00:00+08:00".to_owned())
}

/// Fails with the rule that matches instead of the `expected` one, and with the conditions that had no result.
fn run(rules: &RuleSet, facts: &ExampleFacts, expected: Option<&Name>) -> Result<(), String> {
    let all = rules.rules();
    let position = |name: &Name| all.iter().position(|compiled| compiled.rule.name == *name);
    if let Some(unknown) = expected.filter(|name| position(name).is_none()) {
        let names: Vec<_> = all.iter().map(|compiled| compiled.rule.name.as_str()).collect();
        let hint = settings::nearest(unknown.as_str(), &names).map_or_else(
            || format!("name one, or write `{NO_RULE}`"),
            |near| format!("did you mean {near}?"),
        );
        return Err(format!("this route has no rule {unknown}; {hint}"));
    }
    let mut verdicts = BTreeMap::new();
    let observe = |index, verdict| {
        verdicts.insert(index, verdict);
    };
    let matched = rules.select(facts, observe, |index| Some(&all.get(index)?.rule.name));
    if matched == expected {
        return Ok(());
    }
    let describe =
        |rule: Option<&Name>| rule.map_or_else(|| "no rule".to_owned(), |name| format!("rule {name}"));
    let mut message =
        format!("the example expects {}, but {} applies", describe(expected), describe(matched));
    // The last rule tried up to the expected one is that rule, or one that encloses or precedes it.
    let last = expected.and_then(position).and_then(|index| verdicts.range(..=index).next_back());
    if let Some((compiled, verdict)) = last.and_then(|(index, verdict)| Some((all.get(*index)?, *verdict))) {
        match verdict {
            Ok(true) => {}
            Ok(false) => message.push_str(&format!("; the condition of {} is false", compiled.rule.name)),
            Err(error) => {
                message.push_str(&format!("; in {}, {}", compiled.rule.name, compiled.describe(error)));
            }
        }
    }
    Err(message)
}

pub(super) fn to_json(example: &RuleExample) -> Json {
    json!({
        "given": super::values_json(&example.given),
        "expect": example.expect.as_ref().map_or(NO_RULE, Name::as_str),
    })
}
