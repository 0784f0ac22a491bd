//! The choice among a route's rules: order, nesting, inheritance and time zones.

use base::{NanoUsd, WallMs};
use rules::{Facts, RuleSet};
use serde_json::json;
use wire::calendar::BudgetTimeZone;
use wire::catalog::policy::rule::{RouteRules, Rule};

use super::conditions::RawBody;
use super::{compile, facts, rule};

fn chosen<'r>(rules: &'r RuleSet, facts: &dyn Facts, skipped: &[&str]) -> Option<&'r str> {
    let name = |index: usize| Some(rules.rules().get(index)?.rule.name.as_str());
    rules.select(facts, |_index, _verdict| {}, |index| name(index).filter(|name| !skipped.contains(name)))
}

fn nested() -> RuleSet {
    let pairs =
        |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
    compile(vec![
        Rule { rules: vec![rule("tiny", "prompt.tokens < 10")], ..rule("group", "true") },
        Rule {
            parameters: pairs(&[("max_tokens", "9"), ("top_p", "1")]),
            max_cost: Some(NanoUsd(5)),
            rules: vec![Rule {
                parameters: pairs(&[("top_p", "0")]),
                ..rule("huge", "prompt.tokens > 1000")
            }],
            ..rule("big", "caller.tenant == 'acme' && prompt.tokens > 100")
        },
        rule("rest", "prompt.tokens > 50"),
    ])
}

#[test]
fn the_first_match_wins_and_nested_rules_go_before_their_parent() {
    let rules = nested();
    for (tokens, skipped, expected) in [
        (5, &[][..], Some("tiny")),
        (20, &[], None),
        (60, &[], Some("rest")),
        (200, &[], Some("big")),
        (2_000, &[], Some("huge")),
        (2_000, &["huge"], Some("big")),
        (2_000, &["huge", "big"], Some("rest")),
    ] {
        let facts = facts(&json!({"prompt.tokens": tokens, "caller.tenant": "acme"}));
        assert_eq!(chosen(&rules, &facts, skipped), expected, "{tokens} {skipped:?}");
    }
}

#[test]
fn a_nested_rule_inherits_the_actions_that_it_does_not_set() {
    let rules = nested();
    let huge = &rules.rules()[3].rule;
    assert_eq!(
        (json!(huge.parameters), huge.max_cost),
        (json!({"max_tokens": "9", "top_p": "0"}), Some(NanoUsd(5)))
    );
}

#[test]
fn a_rule_is_possible_for_a_key_unless_the_key_alone_rules_it_out() {
    let rules = nested();
    let possible = |tenant: &str| -> Vec<_> {
        let rules = rules.possible_for(&facts(&json!({"caller.tenant": tenant})));
        rules.iter().map(|rule| rule.name.to_string()).collect()
    };
    assert_eq!(possible("acme"), ["tiny", "big", "huge", "rest"]);
    assert_eq!(possible("other"), ["tiny", "rest"]);
}

#[test]
fn a_condition_that_does_not_compile_affects_only_its_own_rule() {
    let rules = compile(vec![rule("newer", "request.unknown()"), rule("next", "true")]);
    assert!(rules.rules()[0].error().is_some());
    assert_eq!(chosen(&rules, &facts(&json!({})), &[]), Some("next"));
}

#[test]
fn local_time_follows_the_zone_of_the_rule_or_route_and_its_changes() {
    const SPRING: u64 = 1_774_746_000_000; // Sunday 2026-03-29T01:00Z
    let zone = |offsets: &[(u64, i32)]| BudgetTimeZone {
        name: "Zone".to_owned(),
        offsets: offsets.iter().map(|(from, offset)| (WallMs::from_millis(*from), *offset)).collect(),
    };
    let west = rule("west", "time.weekday == 'sat' && time.of_day == '17:01'");
    let rules = RuleSet::compile(&RouteRules {
        rules: vec![
            Rule { time_zone: Some(zone(&[(0, -28_800)])), rules: vec![west], ..rule("outer", "true") },
            rule("winter", "time.of_day == '01:59'"),
            rule("summer", "time.hour == 3 && time.weekday == 'sun'"),
        ],
        time_zone: zone(&[(0, 3_600), (SPRING, 7_200)]),
        examples: Vec::new(),
    });
    for (time, expected) in [(SPRING - 1, "winter"), (SPRING, "summer"), (SPRING + 60_000, "west")] {
        let mut facts = facts(&json!({}));
        facts.time = Some(WallMs::from_millis(time));
        assert_eq!(chosen(&rules, &facts, &[]), Some(expected));
    }
}

#[test]
fn padding_stops_costly_conditions_but_evades_no_denial() {
    let padded = RawBody(format!(r#"{{"user":"u","text":"{}"}}"#, "a".repeat(3 << 20)));
    let costly = rule("costly", "request.body.other == 1 || request.body.text.matches('b')");
    let rules = compile(vec![costly.clone(), rule("cheap", "request.body.user == 'u'")]);
    assert_eq!(chosen(&rules, &padded, &[]), Some("cheap"));
    let rules = compile(vec![Rule { deny: Some("No.".to_owned()), ..costly }]);
    assert_eq!(chosen(&rules, &padded, &[]), Some("costly"));
    assert_eq!(chosen(&rules, &RawBody(r#"{"text":"a"}"#.to_owned()), &[]), None);
}

#[test]
fn padding_does_not_skip_a_rule_that_confines_calls() {
    let padded = RawBody(format!(r#"{{"text":"{}"}}"#, "a".repeat(3 << 20)));
    let inner =
        Rule { replica_tags: [("zone".to_owned(), "safe".to_owned())].into(), ..rule("inner", "true") };
    let outer = Rule { rules: vec![inner], ..rule("outer", "request.body.text.matches('b')") };
    assert_eq!(chosen(&compile(vec![outer, rule("rest", "true")]), &padded, &[]), Some("outer"));
}

#[test]
fn rules_that_share_fields_have_the_verdicts_that_each_has_alone() {
    let long = vec!["word"; 100];
    let call = facts(&json!({
        "request.body": {"a.b": 1, "a": {"b": 2}, "short": ["x", "y\n"], "long": long, "text": "é\n"},
        "caller.tenant": "acme",
    }));
    let conditions = [
        r#"request.body["a.b"] == 1"#,
        "request.body.a.b == 1",
        "request.body.a.c == 1",
        "request.body.absent.c == 1",
        "request.body.text.c == 1",
        r#"caller.app == "web""#,
        r#"caller.tenant in ["acme"] && caller.app == "web""#,
        r#"request.body.short.exists(word, word == "y\n")"#,
        "request.body.short.exists_one(word, word < caller.tenant)",
        r#"request.body.long.all(word, word == "word")"#,
        r#"request.body.text.exists(word, word == "x")"#,
        r#"request.body.text + "!" == "é\n!""#,
        "time.hour == 14",
    ];
    let tokyo =
        BudgetTimeZone { name: "Asia/Tokyo".to_owned(), offsets: vec![(WallMs::from_millis(0), 9 * 3_600)] };
    let in_zone = |time_zone: Option<_>| {
        conditions.map(|when| Rule { time_zone: time_zone.clone(), ..rule("r", when) })
    };
    let rules = [in_zone(None), in_zone(Some(tokyo.clone())), in_zone(None), in_zone(Some(tokyo))].concat();
    let verdicts = |rules: Vec<Rule>| {
        let mut verdicts = Vec::new();
        compile(rules).select(&call, |_index, verdict| verdicts.push(verdict), |_index| None::<()>);
        verdicts
    };
    let alone: Vec<_> = rules.iter().flat_map(|rule| verdicts(vec![rule.clone()])).collect();
    assert_eq!([alone[12], alone[25]], [Ok(true), Ok(false)]);
    assert_eq!(verdicts(rules), alone);
}
