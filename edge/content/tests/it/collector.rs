//! The texts of the content log.

use content::TextCollector;
use guardrails::Action::Mask;

use crate::samples::{FORMATS, Part, builtins, client_events, pieces};
use crate::{MAIL, REQUEST, bytes};

#[test]
fn a_streams_texts_are_joined_redacted_and_kept_once() {
    let parts = [
        Part::Reasoning(pieces("I think", &[2]), ""),
        Part::Text(pieces(MAIL, &[2])),
        Part::Call(pieces(r#"{"to":"a\u0040b.cd"}"#, &[2])),
    ];
    for format in FORMATS {
        let mut collector = TextCollector::new(1_000);
        client_events(format, &parts).iter().for_each(|event| collector.add_events(format, event));
        let collected = collector.finish(&[builtins(Mask)]);
        let texts: Vec<_> =
            collected.texts.iter().map(|text| (text.kind.as_str(), text.text.as_str())).collect();
        assert_eq!(
            texts,
            [("reasoning", "I think"), ("assistant", "[EMAIL]"), ("tool_arguments", r#"{"to":"[EMAIL]"}"#)]
        );
        assert!(!collected.is_truncated && !format!("{collected:?}").contains("think"));
    }
}

#[test]
fn no_limit_leaves_the_start_of_a_value_in_the_log() {
    let text = format!("é {MAIL}, 4111 1111 1111 1111");
    for limit in 0..=text.len() {
        let mut collector = TextCollector::new(limit);
        collector.add_body(REQUEST, &bytes(format!(r#"{{"input":"{text}"}}"#)));
        let collected = collector.finish(&[builtins(Mask)]);
        let kept: String = collected.texts.into_iter().map(|text| text.text).collect();
        let missing = "é [EMAIL], [CARD]".strip_prefix(&kept).unwrap();
        assert_eq!([collected.is_truncated, !missing.is_empty()], [limit < text.len(); 2]);
    }
}

#[test]
fn a_request_above_the_limit_keeps_its_newest_texts() {
    let mut collector = TextCollector::new(50);
    collector.add_body(
        REQUEST,
        &bytes(r#"{"messages":[{"content":"one"},{"content":"two"},{"content":"three"}],"system":"rules"}"#),
    );
    let collected = collector.finish(&[]);
    assert_eq!(collected.texts.iter().map(|text| &text.text).collect::<Vec<_>>(), ["two", "three"]);
    assert!(collected.is_truncated);
}
