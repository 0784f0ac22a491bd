use std::sync::LazyLock;

use bytes::Bytes;
use edge_core::plan::RouteTable;
use proptest::prelude::*;
use test_kit::fixtures::{self, TINY_TOKENIZER as TINY};
use tokens::TokenEstimator;
use wire::catalog::Catalog;

use super::*;
use crate::reuse::FingerprintSecret;

static SECRET: LazyLock<FingerprintSecret> = LazyLock::new(FingerprintSecret::default);

const PROSE: &str = "the pilot walked down to the pier and counted the boats ";

#[tokio::test]
async fn a_call_is_counted_for_known_tokenizers_and_estimated_for_others() {
    let counting = TokenCounter::default();
    let said = said(&counting, &body(PROSE)).await;
    let counted = said.counted(&model(Some("o200k_base")));
    assert_eq!(counted, whole(PROSE, Tokenizer::O200kBase.count(PROSE)));
    assert_eq!(said.likely(&model(Some("o200k_base"))), counted.tokens);
    for other in [None, Some("llama-3")] {
        assert_eq!(said.counted(&model(other)), CountedInput::default(), "bytes bound it");
        assert_eq!(said.likely(&model(other)), TokenEstimator::estimate_text(PROSE));
    }
}

#[tokio::test]
async fn of_a_conversation_only_new_and_short_texts_are_counted_and_a_short_turn_stays_inline() {
    let counting = TokenCounter::default();
    let history = PROSE.repeat(400);
    let next = PROSE.repeat(2);
    let count = |texts: &[&str], is_inline| {
        let input = input(&counting, Operation::Chat, &chat(texts), "o200k_base");
        counting.0.count_input(&input, is_inline).map(|(_tokens, bytes)| (bytes.new, bytes.reused))
    };
    assert_eq!(count(&["hi"], false), Some((4, 0)));
    assert_eq!(count(&[&history], true), None);
    assert_eq!(count(&[&history], false), Some((history.len() + 2, 0)));
    assert_eq!(count(&[&history, "hi", &next], true), Some((4 + next.len() + 2, history.len() + 2)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The charge is the tokenizer's count of the whole prompt in a chat template that prints its tools with indentation.
    #[test]
    fn no_bound_on_text_is_below_the_count_of_a_real_tokenizer(
        turns in prop::collection::vec(
            ("user|assistant|tool", r"([a-z]{1,9} ){0,300}|([0-9],){0,2000}|\PC{0,600}|[\x00-\x1f]{0,600}"),
            2..12,
        ),
        name in "o200k_base|cl100k_base",
    ) {
        use dialect::measure::MeasuredRequest;
        use dialect::view::prefix::{PrefixSink, Remainder, write_prefixes};
        use serde_json::json;

        struct Remainders(Vec<Remainder>);
        impl PrefixSink for Remainders {
            fn write(&mut self, _bytes: &[u8]) {}
            fn end_turn(&mut self, remainder: Remainder) {
                self.0.push(remainder);
            }
        }

        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let _entered = runtime.enter();
        let counting = TokenCounter::default();
        let tools = json!([{"type": "function", "function": {"name": "f", "parameters": {"enum": Vec::from_iter(0..50)}}}]);
        let charge = |length: usize| {
            let prompt: String = turns[..length].iter().map(|(role, text)| format!("<|start|>{role}\n{text}<|end|>\n")).collect();
            Tokenizer::from_name(&name).unwrap().count(&format!("{tools:#}\n{prompt}")).unwrap()
        };
        let messages: Vec<_> = turns.iter().map(|(role, text)| json!({"role": role, "content": text})).collect();
        let body = json!({"model": "m", "tools": tools, "messages": messages}).to_string();
        let input = CallInput { counts_results: true, ..input(&counting, Operation::Chat, &body, &name) };
        let size = openai::scan_chat(&input.json).unwrap().facts;
        let counted = counting.0.count_input(&input, false).unwrap().0.first_count().unwrap();
        let mut remainders = Remainders(Vec::new());
        write_prefixes(dialect::ClientApi::Openai, &input.json, &mut remainders);
        let known = turns.len() / 2;
        let rest = MeasuredRequest::of_remainder(dialect::ClientApi::Openai, &input.json, &remainders.0[known - 1]).size;
        let earlier = CountedInput { tokens: charge(known), ..CountedInput::default() };
        let bounds = [size.text_bound(CountedInput::default()), size.text_bound(counted), rest.text_bound(earlier)];
        prop_assert!(bounds.into_iter().min() >= Some(charge(turns.len())), "{:?}", bounds);
    }

    #[test]
    fn reuse_changes_no_count(
        texts in prop::collection::vec(r"([a-z]{1,9} |\\n|\\u00e9|数了){0,60}(\\ud800)?", 4),
        requests in prop::collection::vec((prop::collection::vec(0..4_usize, 1..6), "o200k_base|cl100k_base"), 6),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let _entered = runtime.enter();
        let counting = TokenCounter::default();
        for (turns, tokenizer) in requests {
            let body = chat(&turns.iter().map(|nth| texts[*nth].as_str()).collect::<Vec<_>>());
            let input = input(&counting, Operation::Chat, &body, &tokenizer);
            let reused = counting.0.count_input(&input, false).unwrap().0;
            let plain = counting.0.count_input(&CallInput { fingerprints: None, ..input }, false).unwrap().0;
            prop_assert_eq!(reused, plain);
        }
    }
}

#[tokio::test]
async fn of_a_huge_call_the_first_part_is_counted_and_bytes_bound_the_rest() {
    let [first, second] =
        ["a boat ", "the pier "].map(|text| text.repeat(MAX_COUNTED_BYTES * 2 / 3 / text.len()));
    let counting = TokenCounter::default();
    let body = chat(&[&first, &second]);
    let known = model(Some("o200k_base"));
    let once = said(&counting, &body).await;
    assert_eq!(once.counted(&known), whole(&first, Tokenizer::O200kBase.count(&first)));
    let tokens =
        [&first, &second].map(|text| Tokenizer::O200kBase.count(text).unwrap().0).iter().sum::<u64>();
    let likely = once.likely(&known).0;
    assert!(likely.abs_diff(tokens) * 1_000 < tokens * 150, "{likely} for {tokens}");
    let twice = said(&counting, &body).await.counted(&known);
    assert_eq!(twice.tokens, Tokens(tokens), "what is remembered takes no room");
}

#[tokio::test]
async fn a_model_is_counted_by_the_file_that_it_names() {
    let counting = TokenCounter::default();
    let dir = tempfile::tempdir().unwrap();
    let pinned = format!("tiny@sha256:{}", hex(TINY.as_bytes()));
    let other = format!("tiny@sha256:{}", "0".repeat(64));
    let names = ["tiny", &pinned, &other, "broken", "../tiny"];
    assert_eq!(read(&counting, dir.path(), &names).await, names.len(), "there is no such file");
    put(dir.path(), "tiny.json", TINY).await;
    put(dir.path(), "broken.json", "{}").await;
    assert_eq!(read(&counting, dir.path(), &names).await, 3, "they are looked for again");
    let count = |name: &str| {
        let model = model(Some(name));
        counting.tokenizer(&model).map(|tokenizer| tokenizer.count(PROSE))
    };
    assert_eq!(names.map(count), [Some(Some(Tokens(27))), Some(Some(Tokens(27))), None, None, None]);
    let said = said_to(&counting, Operation::Chat, &chat(&[PROSE]), "tiny").await;
    assert_eq!(said.counted(&model(Some("tiny"))), whole(PROSE, Some(Tokens(27))));
    assert_eq!(said.counted(&model(Some("broken"))), CountedInput::default());
    assert_eq!(read(&counting, dir.path(), &["tiny"]).await, 0);
    assert_eq!(count(&pinned), None, "what no model names is forgotten");
}

#[tokio::test]
async fn an_embedding_is_counted_with_what_its_tokenizer_puts_around_it() {
    let counting = TokenCounter::default();
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "tiny.json", TINY).await;
    read(&counting, dir.path(), &["tiny"]).await;
    let body = r#"{"model":"tiny","input":[" the"," the pilot"]}"#;
    let said = said_to(&counting, Operation::Embeddings, body, "tiny").await;
    assert_eq!(said.counted(&model(Some("tiny"))).tokens, Tokens(2 + 3), "each begins with one more");
}

#[tokio::test]
async fn bytes_bound_what_a_tokenizer_may_rewrite_into_more() {
    let counting = TokenCounter::default();
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "tiny.json", TINY).await;
    read(&counting, dir.path(), &["tiny"]).await;
    // The note is four bytes, and three characters of four bytes after normalization.
    let body = r#"{"messages":[{"role":"tool","content":"NOTE\ud834"},{"role":"user","content":"NOTE"}]}"#;
    let body = body.replace("NOTE", "\u{1d160}");
    let counted = said_to(&counting, Operation::Chat, &body, "tiny").await.counted(&model(Some("tiny")));
    assert_eq!((counted.tokens, counted.expansion), (Tokens(12), Tokens(2 * (4 + 6))));
}

#[tokio::test]
async fn a_long_text_that_ends_in_half_a_character_is_bounded_by_its_bytes() {
    let said = said(&TokenCounter::default(), &body(&format!(r"{}\ud800", PROSE.repeat(100)))).await;
    assert_eq!(said.counted(&model(Some("o200k_base"))), CountedInput::default());
}

async fn put(dir: &std::path::Path, name: &str, text: &str) {
    let bytes = Bytes::copy_from_slice(text.as_bytes());
    runtime::write_atomic(Host::real().disk().as_ref(), &dir.join(name), bytes).await.unwrap();
}

async fn read(counting: &TokenCounter, dir: &std::path::Path, names: &[&str]) -> usize {
    let mut catalog = Catalog::default();
    for (number, name) in names.iter().enumerate() {
        catalog.models.insert(format!("m-{number}").parse().unwrap(), model(Some(name)));
    }
    counting.read_files(&Host::real(), dir, &catalog).await
}

fn hex(bytes: &[u8]) -> String {
    sha256(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

async fn said(counting: &TokenCounter, body: &str) -> InputTokens {
    said_to(counting, Operation::Chat, body, "o200k_base").await
}

async fn said_to(counting: &TokenCounter, operation: Operation, body: &str, tokenizer: &str) -> InputTokens {
    counting.count_input(&Host::real(), input(counting, operation, body, tokenizer)).await.0
}

fn input(counting: &TokenCounter, operation: Operation, body: &str, tokenizer: &str) -> CallInput {
    let mut catalog = Catalog::default();
    catalog.models.insert("tiny".parse().unwrap(), model(Some(tokenizer)));
    let routes = RouteTable::compile(&catalog, &"here".parse().unwrap());
    let body = Bytes::from(body.to_owned());
    CallInput {
        tokenizers: counting.tokenizers(routes.find("tiny").unwrap()),
        fingerprints: Some(Arc::new(SECRET.begin(&Host::real(), &"acme".parse().unwrap(), body.clone()))),
        ..CallInput::new(operation, IndexedJson::new(body), None)
    }
}

/// The expected result for one fully counted text.
fn whole(text: &str, tokens: Option<Tokens>) -> CountedInput {
    CountedInput { bytes: text.len() + 2, tokens: tokens.unwrap(), ..CountedInput::default() }
}

fn body(text: &str) -> String {
    chat(&[text])
}

fn chat(contents: &[&str]) -> String {
    let said = |content: &&str| format!(r#"{{"role":"user","content":"{content}"}}"#);
    let messages: Vec<_> = contents.iter().map(said).collect();
    format!(r#"{{"model":"tiny","messages":[{}]}}"#, messages.join(","))
}

fn model(tokenizer: Option<&str>) -> Model {
    Model { tokenizer: tokenizer.map(ToOwned::to_owned), ..fixtures::model("tiny", "http://127.0.0.1:1") }
}
