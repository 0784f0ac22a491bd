//! Scans with a cache: they have the results of scans without one, and read only new texts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use content::{ContentError, Place, RuleScanner, ScanCache, ScanOptions, TextScan};
use guardrails::{Action, Detector, Findings, RuleSet, RuleSpec};
use json::IndexedJson;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::samples::builtins;
use crate::{MAIL, REQUEST, bytes};

const TEXT: &str = r#"(\{"to":")?( [a-z]{1,9}| boats{200}| ada@example\.com| bob\\u0040example\.org| 4111 1111 1111 1111| Zoë|\n|"|界){1,12}("\})?"#;

thread_local! {
    static ASSIGNED: RefCell<BTreeMap<String, String>> = const { RefCell::new(BTreeMap::new()) };
}

#[derive(Default)]
struct ExactCache {
    scans: BTreeMap<Vec<u8>, Arc<TextScan>>,
    misses: usize,
}

impl ScanCache for ExactCache {
    fn get(&mut self, context: &[u8], text: &[u8]) -> Option<Arc<TextScan>> {
        let known = self.scans.get(&[context, text].concat()).cloned();
        self.misses += usize::from(known.is_none());
        known
    }

    fn insert(&mut self, context: &[u8], text: &[u8], scan: Arc<TextScan>) {
        self.scans.insert([context, text].concat(), scan);
    }
}

/// The results of a scan besides its body: the findings, the last place, and the placeholders by value.
type Effects = (Vec<Findings>, Place, BTreeMap<String, String>);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn reuse_changes_no_result(
        texts in prop::collection::vec((TEXT, prop::bool::weighted(0.2)), 3),
        requests in prop::collection::vec((prop::collection::vec((0..3_usize, 0..9_usize), 1..5), 0..2_u8), 6),
        is_reversible: bool,
        is_ascii: bool,
    ) {
        let texts: Vec<_> = texts.into_iter().map(|(text, blocks)| text + if blocks { " zebra" } else { "" }).collect();
        let sets = sets();
        let mut cache = ExactCache::default();
        for (turns, key) in requests.iter().chain(&requests) {
            let turns: Vec<_> = turns.iter().map(|(text, form)| forms(&texts[*text])[*form].clone()).collect();
            let body = request(&turns, is_ascii);
            let key = is_reversible.then_some(*key);
            let reused = scan(&sets, key, &body, Some(&mut cache));
            let plain = scan(&sets, key, &body, None);
            prop_assert_eq!(&reused, &scan(&sets, key, &body, Some(&mut ExactCache::default())));
            prop_assert_eq!(reused.0.map(|body| body.map(crate::json)), plain.0.map(|body| body.map(crate::json)));
            prop_assert_eq!(reused.1, plain.1);
        }
    }
}

#[test]
fn a_turn_scans_only_its_new_text_in_each_form() {
    let sets = sets();
    let mut cache = ExactCache::default();
    let mut turns = Vec::new();
    for turn in 0..18 {
        let text = format!("{turn} {} Zoë\n{MAIL}", "boats ".repeat(200));
        turns.push(forms(&text)[turn % 9].clone());
        let mut marked = turns.clone();
        marked[turn]["cache_control"] = json!({"type": "ephemeral"});
        let (masked, (findings, _place, values)) =
            scan(&sets, Some(0), &request(&marked, true), Some(&mut cache));
        assert!(!crate::json(masked.unwrap().unwrap()).to_string().contains(MAIL));
        assert_eq!((cache.misses, values.len()), (turn + 1, 2));
        assert_eq!(crate::match_count(&findings), 2 * turns.len() as u64);
    }
    assert!(cache.scans.values().all(|scan| scan.memory_bytes() < 1_000), "a scan has no copy of its text");
}

#[test]
fn a_text_that_was_withheld_from_history_is_refused_as_the_newest() {
    let sets = sets();
    let mut cache = ExactCache::default();
    let turns = ["zebra ".repeat(100), "go on".to_owned()].map(|text| forms(&text)[0].clone());
    for (count, error) in [(2, None), (1, Some(ContentError::Blocked)), (2, None)] {
        assert_eq!(scan(&sets, None, &request(&turns[..count], false), Some(&mut cache)).0.err(), error);
    }
}

/// A text in turns of each API and role.
fn forms(text: &str) -> [Value; 9] {
    let arguments = json!({"text": text});
    [
        json!({"role": "user", "content": text}),
        json!({"role": "assistant", "content": [{"type": "text", "text": text}]}),
        json!({"role": "tool", "content": text}),
        json!({"role": "assistant", "content": [{"type": "thinking", "thinking": text, "signature": "c2ln"}]}),
        json!({"role": "assistant", "content": [{"type": "tool_use", "input": arguments}]}),
        json!({"role": "user", "content": [{"type": "tool_result", "content": text}]}),
        json!({"type": "function_call", "arguments": arguments.to_string()}),
        json!({"type": "function_call_output", "output": arguments.to_string()}),
        json!({"role": "user", "parts": [{"functionResponse": {"response": arguments}}]}),
    ]
}

fn request(turns: &[Value], is_ascii: bool) -> IndexedJson {
    let body = json!({"messages": turns}).to_string();
    IndexedJson::new(bytes(if is_ascii {
        body.replace('ë', r"\u00eb").replace('界', r"\u754c")
    } else {
        body
    }))
}

fn sets() -> [RuleSet; 2] {
    let word = |word: &str, action| RuleSpec::new(word, Detector::Words(vec![word.to_owned()]), action);
    [
        builtins(Action::Mask),
        RuleSet::compile(&[word("Zoë", Action::Mask), word("zebra", Action::Block)]).unwrap(),
    ]
}

/// With a `key`, masks are reversible.
fn scan(
    sets: &[RuleSet],
    key: Option<u8>,
    body: &IndexedJson,
    cache: Option<&mut dyn ScanCache>,
) -> (Result<Option<Bytes>, ContentError>, Effects) {
    let reversible = |set: RuleSet, key: u8| {
        set.reversible(Arc::new(move |label: &str, value: &str| {
            let placeholder = guardrails::Placeholders::new([key; 32]).add(label, value);
            ASSIGNED.with_borrow_mut(|all| all.insert(value.to_owned(), placeholder.clone()));
            placeholder
        }))
    };
    let sets = sets.iter().map(|set| key.into_iter().fold(set.clone(), reversible));
    let options = ScanOptions { refuses_unread: false, replacing_history: vec![1] };
    let mut scanner = RuleScanner::new(sets.collect()).with_options(options);
    let masked = scanner.scan_indexed(REQUEST, body, cache).map(|edits| edits.apply(body.body()));
    (masked, (scanner.findings().to_vec(), scanner.place(), ASSIGNED.take()))
}
