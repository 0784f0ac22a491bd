//! Benchmarks a route of 50 rules of ten kinds, none of which matches, so that every condition is evaluated. The 99th
//! percentile is printed first, and `.ci/full` judges its target of 20 µs. Criterion then reports the mean.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a benchmark panics if its setup fails, prints its results and measures real time"
)]

use std::hint::black_box;
use std::time::Instant;

use base::WallMs;
use criterion::{Criterion, criterion_group, criterion_main};
use rules::{ExampleFacts, RuleSet};
use serde_json::json;
use wire::catalog::policy::rule::{RouteRules, Rule};

const RULES: usize = 50;
const CALLS: usize = 100_000;
const MAX_P99_US: f64 = 20.0;

/// `#` becomes the rule's number.
const CONDITIONS: [&str; 10] = [
    r#"request.headers["x-tier"] == "tier-#" && caller.environment == "production""#,
    r#"caller.tenant in ["alpha-#", "beta-#", "gamma-#", "delta-#"]"#,
    r#"caller.labels.plan == "free" && prompt.tokens > 100#"#,
    r#"request.headers["user-agent"].matches("^crawler-#/[0-9]+")"#,
    r#"request.body.metadata.task == "task-#" || request.body.temperature > 1.5"#,
    r#"time.of_day >= "22:00" || time.weekday in ["sat", "sun"]"#,
    r#""image" in prompt.modalities && request.path.startsWith("/v1/chat")"#,
    r#"budget.remaining_share < 0.05 && caller.app != "app-#""#,
    r#"request.headers["x-absent-#"] == "yes""#,
    r#"request.body.stop.exists(word, word == "stop-#")"#,
];

fn call() -> ExampleFacts {
    let mut facts = ExampleFacts::default();
    facts.time = Some(WallMs::from_millis(1_772_461_800_000));
    let messages = json!([{"role": "user", "content": "the pilot counted the boats ".repeat(40)}]);
    let given = json!({
        "request.path": "/v1/chat/completions",
        "request.headers": {"x-tier": "gold", "user-agent": "OpenAI/Python 2.8.1", "accept": "application/json"},
        "request.body": {
            "model": "chat", "messages": messages, "temperature": 0.7, "stop": ["END", "###"],
            "metadata": {"task": "summary"},
        },
        "prompt.tokens": 250,
        "prompt.modalities": ["text"],
        "caller.tenant": "acme",
        "caller.app": "web",
        "caller.environment": "production",
        "caller.labels": {"plan": "free", "team": "search"},
        "budget.remaining_share": 0.6,
    });
    given.as_object().unwrap().iter().for_each(|(name, value)| facts.set(name, value).unwrap());
    facts
}

fn evaluation(criterion: &mut Criterion) {
    let rules = (0..RULES).zip(CONDITIONS.iter().cycle()).map(|(number, condition)| Rule {
        when: Some(condition.replace('#', &number.to_string())),
        ..Rule::named(format!("rule-{number}").parse().unwrap())
    });
    let rules = RuleSet::compile(&RouteRules { rules: rules.collect(), ..RouteRules::default() });
    let call = call();
    assert!(rules.rules().iter().all(|rule| rule.error().is_none()));
    let evaluate = || {
        let mut tried = 0;
        assert_eq!(rules.select(black_box(&call), |_index, _verdict| tried += 1, Some), None);
        assert_eq!(tried, RULES);
    };
    let time = |_call| {
        let started = Instant::now();
        evaluate();
        started.elapsed()
    };
    let mut times: Vec<_> = (0..CALLS).map(time).collect();
    times.sort_unstable();
    let [median, p99] = [50, 99].map(|percent| *times.get(CALLS * percent / 100).unwrap());
    let p99_us = p99.as_secs_f64() * 1e6;
    println!("FIGURE p99 of {RULES} rules: {p99_us:.3} µs, target <= {MAX_P99_US} (median {median:?})");
    criterion.bench_function("50 rules", |bencher| bencher.iter(evaluate));
}

criterion_group!(benches, evaluation);
criterion_main!(benches);
