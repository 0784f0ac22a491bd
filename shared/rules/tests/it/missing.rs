//! Rules that restrict calls which lack a field.

use base::NanoUsd;
use serde_json::{Value as Json, json};
use wire::catalog::RouteTarget;
use wire::catalog::policy::rule::{Rule, RuleException};

use super::{compile, facts, rule};

fn denying(name: &str, when: &str) -> Rule {
    Rule { deny: Some("No.".to_owned()), ..rule(name, when) }
}

fn chosen(rules: Vec<Rule>, given: &Json) -> Option<String> {
    let rules = compile(rules);
    rules.select(
        &facts(given),
        |_index, _verdict| {},
        |index| Some(rules.rules().get(index)?.rule.name.to_string()),
    )
}

#[test]
fn no_call_avoids_a_denial_by_lacking_a_field() {
    let given = json!({"caller.tenant": "acme", "request.body": {"word": "2", "tools": [{"name": "a"}]}});
    for (condition, is_denied) in [
        ("caller.labels.clearance != 'high'", true),
        ("caller.labels.plan == 'free'", true),
        ("!(caller.environment in ['prod'])", true),
        ("caller.country == 'DE'", true),
        ("caller.scenario != 'support'", true),
        ("request.headers['x-team'] != 'research'", true),
        ("request.headers['x-team'] == ''", true),
        ("!(request.headers['x-team'] in ['a', 'b'])", true),
        ("!request.headers['x-team'].lowerAscii().startsWith('r')", true),
        ("!request.query['v'].matches('^[0-9]+$')", true),
        ("!has(request.body.metadata.task)", true),
        ("request.body.metadata.task != 'x'", true),
        ("request.body.user == null", true),
        ("size(request.body.user) == 0", true),
        ("request.body.store != false", true),
        ("!request.body.approved", true),
        ("request.body.tools.exists(tool, tool.type != 'function')", true),
        ("!request.body.tools.all(tool, tool.type == 'function')", true),
        ("request.max_tokens > 1000", true),
        ("request.body.temperature > 1", true),
        ("request.body.word > 1", true),
        ("request.headers['x-debug'] == '1' || caller.labels.plan == 'free'", true),
        ("request.headers['x-debug'] == '1'", false),
        ("request.headers['x-debug'] != ''", false),
        ("request.headers['x-debug'] == caller.tenant", false),
        ("request.headers['x-class'].lowerAscii().contains('secret')", false),
        ("caller.scenario in ['a', 'b']", false),
        ("request.body.metadata.task == 'x'", false),
        ("has(request.body.metadata.task)", false),
        ("request.body.logprobs", false),
        ("'web' in request.body.plugins", false),
        ("request.body.plugins.exists(one, one.id == 'web')", false),
        ("request.body.tools.exists(tool, tool.type == 'mcp')", false),
        ("has(request.body.temperature) && request.body.temperature > 1", false),
        ("'plan' in caller.labels && caller.labels.plan == 'free'", false),
        ("has(caller.labels.plan) && caller.labels.plan == 'free'", false),
        ("caller.tenant == 'other' && caller.labels.plan != 'pro'", false),
        ("caller.labels.plan == 'free' && request.headers['x-debug'] == '1'", false),
        ("budget.remaining_usd < 1.0", false),
        ("prompt.tokens > 100", false),
    ] {
        // A field that two rules read is cached.
        for mut rules in [vec![], vec![rule("reads", &format!("({condition}) && false"))]] {
            rules.push(denying("denial", condition));
            assert_eq!(chosen(rules, &given).as_deref(), is_denied.then_some("denial"), "{condition}");
        }
    }
}

#[test]
fn only_a_denial_applies_below_a_condition_without_a_result() {
    let nested = vec![rule("short", "prompt.tokens < 10"), denying("long", "prompt.tokens < 1000")];
    let free = Rule { rules: nested, min_quality: Some(1), ..rule("free", "caller.labels.plan == 'free'") };
    for (tokens, expected) in [(5, "rest"), (500, "long"), (5_000, "rest")] {
        let found = chosen(vec![free.clone(), rule("rest", "true")], &json!({"prompt.tokens": tokens}));
        assert_eq!(found.as_deref(), Some(expected), "{tokens}");
    }
}

#[test]
fn a_missing_field_avoids_no_limit_and_earns_no_target() {
    let targets = vec![RouteTarget { model: "m".parse().unwrap(), weight: 1 }];
    let limiting = Rule { max_cost: Some(NanoUsd(1)), ..rule("r", "") };
    let confining = Rule { targets, ..rule("r", "") };
    let preferring = Rule { exceptions: vec![RuleException::NextRule], ..confining.clone() };
    for (condition, expected) in [
        ("request.headers['x-class'] != 'public'", [true, true, false]),
        ("request.headers['x-class'] == 'secret'", [false; 3]),
        ("caller.labels.plan != 'pro'", [true, false, false]),
        ("caller.labels.plan == 'free'", [false; 3]),
    ] {
        let matches = |action: &Rule| {
            chosen(vec![Rule { when: Some(condition.to_owned()), ..action.clone() }], &json!({}))
        };
        assert_eq!(
            [&limiting, &confining, &preferring].map(|action| matches(action).is_some()),
            expected,
            "{condition}"
        );
    }
}
