//! Tool results whose backslashes may or may not be JSON's escape sequences.

use bytes::Bytes;
use content::{BodyKind, ContentError, RuleScanner, TextCollector};
use guardrails::Action::{self, Block, Mask, Observe};
use guardrails::{Builtin, Detector, RuleSet, RuleSpec};
use serde_json::json;
use wire::catalog::Operation;

use crate::samples::builtins;
use crate::{MAIL, REQUEST, bytes};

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

#[test]
fn a_result_of_json_keeps_its_structure_when_numbers_and_keys_are_masked() {
    for (result, masked) in [
        (r#"{"card": 4111111111111111, "a": "\n"}"#, r#"{"card": "[CARD]", "a": "\n"}"#),
        (r#"{"card": 4111111111111111}"#, r#"{"card": "[CARD]"}"#),
        (r#"["\\", 4111111111111111,378282246310005]"#, r#"["\\", "[CARD]","[CARD]"]"#),
        (r#"["\" 4111111111111111", 4111111111111111]"#, r#"["\" [CARD]", "[CARD]"]"#),
        ("[4111111111111111,true]", r#"["[CARD]",true]"#),
        ("\n {\"c\":4111111111111111}", "\n {\"c\":\"[CARD]\"}"),
        ("{\"c\":4111111111111111}\n{\"c\":378282246310005}\n", "{\"c\":\"[CARD]\"}\n{\"c\":\"[CARD]\"}\n"),
        (r#"{"ann@example.com": 1, "bob@example.com": 2}"#, r#"{"[EMAIL]": 1, "[EMAIL] 2": 2}"#),
        (r#"{f("a", "b", "b", "ann@example.com")}"#, r#"{f("a", "b", "b", "[EMAIL]")}"#),
        (r#"Result: ["ann\u0040example.com"]"#, r#"Result: ["[EMAIL]"]"#),
        ("[info] paid with 4111111111111111", "[info] paid with [CARD]"),
    ] {
        let scanned = RuleScanner::new(vec![builtins(Mask)]).scan_body(REQUEST, &request(result));
        assert_eq!(scanned, Ok(Some(request(masked))));
        for ((kind, body), (_kind, masked)) in structured(result).into_iter().zip(structured(masked)) {
            assert_eq!(RuleScanner::new(vec![builtins(Mask)]).scan_body(kind, &body), Ok(Some(masked)));
        }
    }
}

#[test]
fn a_string_in_a_structured_result_is_masked_as_a_result_of_that_string_is() {
    for (result, masked, count) in CASES {
        for ((kind, body), (_kind, masked)) in structured(result).into_iter().zip(structured(masked)) {
            let mut scanner = RuleScanner::new(vec![rules(Mask)]);
            let mut chain = RuleScanner::new(vec![builtins(Observe), rules(Mask)]);
            assert_eq!(chain.scan_body(kind, &body), Ok(Some(masked.clone())));
            assert_eq!(scanner.scan_body(kind, &body), Ok(Some(masked)));
            assert_eq!(scanner.findings()[0].iter().map(|found| found.count).sum::<u64>(), count, "{result}");
            assert_eq!(
                RuleScanner::new(vec![rules(Block)]).scan_body(kind, &body),
                Err(ContentError::Blocked)
            );
        }
    }
}

#[test]
fn a_guard_and_the_log_see_through_the_escapes_of_json_in_a_structured_result() {
    let [result, masked] =
        [r"jos\u00e9.a\u0040example.com", "[EMAIL]"].map(|to| format!(r#"{{"to": "{to}"}}"#));
    let logged = json!({"id": 7, "output": masked}).to_string();
    for ((kind, body), (_kind, masked)) in structured(&result).into_iter().zip(structured(&masked)) {
        let listed = content::list_texts(kind, &body).unwrap();
        let changed: Vec<_> =
            listed.iter().map(|one| one.text.replace("josé.a@example.com", "[EMAIL]")).collect();
        assert_eq!(content::replace_texts(kind, &body, &listed, &changed), Ok(Some(masked)));
        for limit in 0..=body.len() {
            let mut collector = TextCollector::new(limit);
            collector.add_body(kind, &body);
            let kept: String =
                collector.finish(&[rules(Mask)]).texts.into_iter().map(|text| text.text).collect();
            assert!(logged.starts_with(&kept), "{kept}");
            assert!(limit < body.len() || kept == logged, "{kept}");
        }
    }
}

#[test]
fn a_masked_key_of_a_structured_result_takes_a_number_that_no_other_key_has() {
    let body = |last: &str| {
        bytes(format!(r#"{{"result":{{"structuredContent":{{"[EMAIL]":1,"[EMAIL] 2":2,"{last}":3}}}}}}"#))
    };
    let masked =
        RuleScanner::new(vec![builtins(Mask)]).scan_body(BodyKind::Response(Operation::Mcp), &body(MAIL));
    assert_eq!(masked, Ok(Some(body("[EMAIL] 3"))));
}

/// A Gemini request and an MCP response whose structured result has the string `output`.
fn structured(output: &str) -> [(BodyKind, Bytes); 2] {
    let result = json!({"id": 7, "output": output});
    [
        (
            REQUEST,
            json!({"contents": [{"parts": [{"functionResponse": {"name": "f", "response": result}}]}]}),
        ),
        (BodyKind::Response(Operation::Mcp), json!({"result": {"structuredContent": result}})),
    ]
    .map(|(kind, body)| (kind, bytes(body.to_string())))
}
