//! Tool results whose backslashes may or may not be JSON's escape sequences.

use bytes::Bytes;
use content::{ContentError, RuleScanner, TextCollector};
use guardrails::Action::{self, Block, Mask, Observe};
use guardrails::{Builtin, Detector, RuleSet, RuleSpec};
use serde_json::json;

use crate::{REQUEST, bytes};

/// A tool result, its masked form, and the number of its values.
const CASES: [(&str, &str, u64); 8] = [
    (r#"x = {"a": 1}; open(r"C:\falcon")"#, r#"x = {"a": 1}; open(r"C:\[REDACTED]")"#, 1),
    (r"[info] D:\bluebird\north star\x", r"[info] D:\[REDACTED]\[REDACTED]\x", 2),
    (r"[info] CORP\tom signed in", "[info] [REDACTED] signed in", 1),
    (r"[info] mail\bob@example.com", r"[info] mail\[EMAIL]", 1),
    (r#"C:\falcon: {"a": "north\nstar, falcon"}"#, r#"C:\[REDACTED]: {"a": "[REDACTED], [REDACTED]"}"#, 3),
    (r#"{"a": "\falcon \\falcon"}"#, r#"{"a": "\falcon \\[REDACTED]"}"#, 1),
    (r#"{"text": "{\"to\": \"M\\u00fcller\"}"}"#, r#"{"text": "{\"to\": \"[REDACTED]\"}"}"#, 1),
    (r#"["{\"to\": \"jos\\u00e9.a@example.com\"}"]"#, r#"["{\"to\": \"[EMAIL]\"}"]"#, 1),
];

/// One of the words is that of a mask, which must not match again.
fn rules(action: Action) -> RuleSet {
    let words = ["falcon", "bluebird", "north star", "Müller", "redacted"].map(String::from);
    RuleSet::compile(&[
        RuleSpec::new("words", Detector::Words(words.into()), action),
        RuleSpec::new("account", Detector::Pattern(r"CORP\\[a-z]{1,20}".into()), action),
        RuleSpec::new("mail", Detector::Builtin(Builtin::Email), action),
    ])
    .unwrap()
}

fn request(result: &str) -> Bytes {
    bytes(json!({"messages": [{"role": "tool", "content": result}]}).to_string())
}

#[test]
fn a_value_is_masked_or_blocked_however_the_backslashes_are_meant() {
    for (result, masked, _count) in CASES {
        let scan = |action| RuleScanner::new(vec![rules(action)]).scan_body(REQUEST, &request(result));
        assert_eq!(scan(Mask), Ok(Some(request(masked))));
        assert_eq!(scan(Block), Err(ContentError::Blocked), "{result}");
    }
}

#[test]
fn a_mask_of_a_rule_or_a_guard_leaves_other_escapes_as_they_are() {
    for template in [
        r"[INFO] C:\Users\u1234567\a $",
        concat!(r#"x={"a":1}; re=/a\/b/; $ s="\u0027é""#, "\n", r"\u00e9", "\n", r"\/ $ \/"),
    ] {
        let [body, masked] =
            [r"ann\u0040example.com", "[EMAIL]"].map(|value| request(&template.replace('$', value)));
        let listed = content::list_texts(REQUEST, &body).unwrap();
        let changed = [listed[0].text.replace("ann@example.com", "[EMAIL]")];
        let by_guard = content::replace_texts(REQUEST, &body, &listed, &changed);
        let by_rule = RuleScanner::new(vec![rules(Mask)]).scan_body(REQUEST, &body);
        assert_eq!([by_rule, by_guard], [Ok(Some(masked.clone())), Ok(Some(masked))]);
    }
}

#[test]
fn each_value_counts_once() {
    for (result, _masked, count) in CASES {
        let mut scanner = RuleScanner::new(vec![rules(Observe)]);
        assert_eq!(scanner.scan_body(REQUEST, &request(result)), Ok(None));
        assert_eq!(scanner.findings()[0].iter().map(|found| found.count).sum::<u64>(), count, "{result}");
    }
}

#[test]
fn no_limit_of_the_log_keeps_the_start_of_a_value() {
    let sets = [rules(Mask)];
    // The start of valid JSON is not valid, so more of that case is masked.
    for (result, masked, _count) in CASES.into_iter().filter(|case| !case.1.contains("falcon")) {
        for limit in 0..=result.len() {
            let mut collector = TextCollector::new(limit);
            collector.add_body(REQUEST, &request(result));
            let kept: String = collector.finish(&sets).texts.into_iter().map(|text| text.text).collect();
            assert!(masked.starts_with(&kept), "{kept}");
            assert!(limit < result.len() || kept == masked, "{kept}");
        }
    }
}
