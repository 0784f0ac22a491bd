//! Word lists, patterns, overlaps, and the rules that are refused.

use std::borrow::Cow;

use guardrails::Action::{Block, Mask, Observe};
use guardrails::limits::{MAX_PATTERN_BYTES, MAX_PATTERN_MATCH_CHARS, MAX_RULES, MAX_WORD_CHARS, MAX_WORDS};
use guardrails::{Detector, JsonStream, RuleSet, RuleSpec, SpecError, TextStream};

use crate::{builtin_specs, compile, counts, pattern, rule, words};

#[test]
fn words_match_whole_and_in_any_case() {
    let list = ["falcon", "Straße", "σοφός", "İzmir", "blue sky", "C++", "机密", "don't"];
    let set = compile(&[words("w", &list, Mask)]);
    let cases = [
        ("Falcon, FALCON's _falcon_", "<w>, <w>'s _<w>_"),
        ("falconry gyrfalcon éfalcon falconé falcon2", "falconry gyrfalcon éfalcon falconé falcon2"),
        ("STRASSE straße STRAẞE", "<w> <w> <w>"),
        ("ΣΟΦΌΣ izmir İZMİR", "<w> <w> <w>"),
        ("blue\r\n  sky, blue skyline", "<w>, blue skyline"),
        ("c++20", "<w>20"),
        ("这是机密文件falcon的", "这是<w>文件<w>的"),
        ("Don’t", "<w>"),
        (r"one\nfalcon", r"one\n<w>"),
    ];
    for (text, masked) in cases {
        assert_eq!(set.scan(text).text, masked);
    }
}

#[test]
fn words_match_with_composed_or_decomposed_letters() {
    let set = compile(&[words("w", &["café", "Zu\u{308}rich", "비밀", "나"], Mask)]);
    let spellings = [
        "café",
        "CAFE\u{301}",
        "Zürich",
        "zu\u{308}rich",
        "비밀",
        "\u{1107}\u{1175}\u{1106}\u{1175}\u{11AF}",
    ];
    for spelling in spellings {
        assert_eq!(set.scan(&format!("({spelling})")).text, "(<w>)", "{spelling}");
    }
    let others = "cafe cafe\u{301}s \u{1102}\u{1161}\u{11AF}";
    assert_eq!(set.scan(others).text, others);
}

#[test]
fn patterns_take_the_longest_match_with_ascii_classes() {
    let cases = [
        (r"ab|abcd", "abcd abc", "<p> <p>c"),
        (
            r"\bEMP-\d{3}\b",
            "EMP-123 xEMP-123 EMP-1234 号EMP-123 EMP-١٢٣",
            "<p> xEMP-123 EMP-1234 号<p> EMP-١٢٣",
        ),
        (r"#[\w.]{1,64}", "#a_b.é", "<p>é"),
        (r"x\D[^\W]", "xéa x1a", "<p> x1a"),
        (r"(?i)ärger", "ÄRGER", "<p>"),
        (r"^a|b$", "aabb", "<p>ab<p>"),
        (r"(?m)^pin: .{1,8}$", "x\npin: 12é\ny", "x\n<p>\ny"),
    ];
    for (source, text, masked) in cases {
        assert_eq!(compile(&[pattern("p", source, Mask)]).scan(text).text, masked, "{source}");
    }
}

#[test]
fn a_pattern_may_match_up_to_the_limit() {
    let set = compile(&[pattern("p", &format!("😀{{{MAX_PATTERN_MATCH_CHARS}}}"), Mask)]);
    assert_eq!(set.scan(&"😀".repeat(MAX_PATTERN_MATCH_CHARS + 1)).text, "<p>😀");
}

#[test]
fn overlapping_masks_become_the_replacement_of_the_first() {
    let set =
        compile(&[pattern("late", "cde", Mask), pattern("early", "abc", Mask), pattern("tie", "ab", Mask)]);
    let scanned = set.scan("-abcdeab-");
    assert_eq!(scanned.text, "-<early><tie>-");
    assert_eq!(counts(&scanned.findings), [("early", 1), ("tie", 2), ("late", 1)]);
}

#[test]
fn a_block_wins_over_a_mask_and_an_observed_match_hides_nothing() {
    let set = compile(&[
        pattern("o", "[a-z]{6}", Observe),
        pattern("m", "abcd", Mask),
        pattern("b", "cd!|abcd;", Block),
    ]);
    let cases =
        [("1 abcdef", "1 <m>ef", None), ("1 abcd! 2", "1 <m>", Some("b")), ("1 abcd; 2", "1 ", Some("b"))];
    for (text, released, blocked_by) in cases {
        let scanned = set.scan(text);
        assert_eq!((&*scanned.text, scanned.findings.blocked_by()), (released, blocked_by));
    }
}

#[test]
fn a_text_without_matches_is_scanned_without_allocation() {
    let extra = vec![words("w", &["falcon"], Block), pattern("p", r"EMP-\d{6}", Mask)];
    let set = compile(&[builtin_specs(Mask), extra].concat());
    let text = "falconry at 4111 1111 1111 1112, git@example.com, EMP-12345 and sk-short é ".repeat(500);
    let allocations = allocation_counter::measure(|| {
        assert!(matches!(set.scan(&text).text, Cow::Borrowed(same) if same == text));
    });
    assert_eq!(allocations.count_total, 0);
}

#[test]
fn a_bad_pattern_is_refused_with_its_reason() {
    let cases = [
        ("a+", SpecError::Unbounded),
        (r"x(\d{3,})?", SpecError::Unbounded),
        ("a?", SpecError::MatchesEmpty),
        (r"a|\b", SpecError::MatchesEmpty),
        ("", SpecError::MatchesEmpty),
        ("[a&&b]", SpecError::EmptyClass),
        ("(é{100}){3}", SpecError::MatchTooLong { chars: 300 }),
        (r"(?i)\b(foo|ärger)", SpecError::NonAsciiBoundary),
        (r"café\b", SpecError::NonAsciiBoundary),
        ("[ab]{0,30}a[ab]{30}", SpecError::DfaTooLarge),
        (r"\p{L}{200}", SpecError::DfaTooLarge),
        ("ab(", SpecError::Syntax("unclosed group at character 3".to_owned())),
        (&"a".repeat(MAX_PATTERN_BYTES + 1), SpecError::PatternTooLong),
    ];
    for (source, reason) in cases {
        assert_eq!(refusals(&[pattern("p", source, Mask)]), [(0, reason)], "{source}");
    }
    for source in [
        r"(?=a)b",
        r"(a)\1",
        r"(?-u:\xFF)",
        r"\p{Nonsense}",
        &format!("{}a{}", "(".repeat(99), ")".repeat(99)),
    ] {
        assert!(
            matches!(refusals(&[pattern("p", source, Mask)])[..], [(0, SpecError::Syntax(_))]),
            "{source}"
        );
    }
}

#[test]
fn the_cost_of_patterns_is_limited_for_the_whole_set() {
    let twice = |source| [pattern("first", source, Mask), pattern("second", source, Mask)];
    assert_eq!(refusals(&twice("[a-z]{200}")), [(1, SpecError::TooCostly { cost: 200 })]);
    assert_eq!(refusals(&twice(r"\b[a-z]{200}")), []);
    assert_eq!(refusals(&twice("#[a-z]{200}")), []);
}

#[test]
fn the_memory_of_patterns_is_limited_for_the_whole_set() {
    let specs: Vec<_> =
        (0..MAX_RULES).map(|number| pattern(&number.to_string(), r"#\p{Lu}{4}", Mask)).collect();
    assert_eq!(refusals(&specs).last(), Some(&(MAX_RULES - 1, SpecError::DfasTooLarge)));
}

#[test]
fn every_bad_rule_is_listed() {
    let specs = [
        words("fine", &["a"], Mask),
        words("fine", &["b"], Mask),
        words("", &["b"], Mask),
        words("empty", &[], Mask),
        words("blank", &["a", " "], Mask),
        words("long", &[&"a".repeat(MAX_WORD_CHARS + 1)], Mask),
        rule("many", Detector::Words(vec!["a".to_owned(); MAX_WORDS]), Mask),
        RuleSpec { replacement: Some("\"".to_owned()), ..words("quote", &["a"], Mask) },
    ];
    let expected = [
        (1, SpecError::DuplicateName),
        (2, SpecError::BadName),
        (3, SpecError::NoWords),
        (4, SpecError::BadWord { index: 1 }),
        (5, SpecError::BadWord { index: 0 }),
        (6, SpecError::TooManyWords),
        (7, SpecError::BadReplacement),
    ];
    assert_eq!(refusals(&specs), expected);
}

#[test]
fn an_error_names_the_rule_and_the_remedy() {
    let errors = RuleSet::compile(&[pattern("ticket", r"T-\d+", Mask)]).unwrap_err();
    assert_eq!(
        errors[0].to_string(),
        "rule `ticket` has an unbounded pattern; replace `*`, `+` and `{n,}` with a bounded repetition such as `{1,64}`"
    );
}

#[test]
fn a_set_has_from_no_rules_up_to_the_limit() {
    let specs: Vec<_> =
        (0..MAX_RULES + 2).map(|n| pattern(&n.to_string(), &format!("#{n};"), Mask)).collect();
    assert_eq!(compile(&[]).scan("#0; #63;").text, "#0; #63;");
    assert_eq!(compile(&specs[..MAX_RULES]).scan("#0; #63;").text, "<0> <63>");
    assert_eq!(refusals(&specs), [(MAX_RULES, SpecError::TooManyRules)]);
}

#[test]
fn sets_and_streams_can_cross_threads_and_print_no_text() {
    fn printed(value: &(impl Send + Sync + std::fmt::Debug + 'static)) -> String {
        format!("{value:?}")
    }
    let set = compile(&[words("w", &["falcon"], Mask)]);
    let mut text = TextStream::new(&set);
    let mut json = JsonStream::new(&set);
    let _statuses = (text.push("falc", &mut String::new()), json.push("\"falc", &mut String::new()));
    assert!(![printed(&set), printed(&text), printed(&json)].concat().contains("falc"));
}

fn refusals(specs: &[RuleSpec]) -> Vec<(usize, SpecError)> {
    let errors = RuleSet::compile(specs).err().unwrap_or_default();
    errors.into_iter().map(|error| (error.index, error.reason)).collect()
}
