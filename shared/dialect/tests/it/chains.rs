//! The chains of requests in each client API. In a body, `@a` stands for a long text.

use dialect::view::describe_prompt;
use json::IndexedJson;
use wire::prompt::PromptChain;

/// The start and the end of a first request, and the turns that the second one has between them.
const CONVERSATIONS: [[&str; 3]; 4] = [
    [
        r#"{"messages":[{"role":"system","content":"@a"},{"content":"@b","role":"user"}"#,
        r#"],"tools":[{"type":"function","function":{"name":"f"}}]}"#,
        r#",{"role":"assistant","content":null,"tool_calls":[{"function":{"arguments":"{}"}}]},{"role":"tool","content":"@c"}"#,
    ],
    [
        r#"{"messages":[{"role":"user","content":[{"type":"text","text":"@b"}]}"#,
        r#"],"system":"@a"}"#,
        r#",{"role":"assistant","content":"ok"},{"role":"user","content":"@c"}"#,
    ],
    [
        r#"{"contents":[{"parts":[{"text":"@b"}]}"#,
        r#"],"systemInstruction":{"parts":[{"text":"@a"}]}}"#,
        r#",{"parts":[{"text":"ok"}],"role":"model"},{"role":"user","parts":[{"text":"@c"}]}"#,
    ],
    [
        r#"{"input":[{"role":"user","type":"message","content":"@b"}"#,
        r#"],"instructions":"@a"}"#,
        r#",{"type":"function_call","name":"f"},{"type":"function_call_output","output":"@c"}"#,
    ],
];

fn indexed(body: &str) -> IndexedJson {
    let expand = |body: String, name: &str| body.replace(&format!("@{name}"), &name.repeat(5_000));
    IndexedJson::new(["a", "b", "c"].into_iter().fold(body.to_owned(), expand).into())
}

fn chain(body: &str) -> PromptChain {
    describe_prompt(&indexed(body), 1, None)
}

fn shared_bytes(one: &PromptChain, other: &PromptChain) -> u32 {
    one.prefixes.iter().rfind(|prefix| other.prefixes.contains(prefix)).map_or(0, |prefix| prefix.bytes)
}

#[test]
fn a_turn_matches_all_of_the_one_before_and_another_question_only_the_instructions() {
    for [start, end, more] in CONVERSATIONS {
        let body = [start, end].concat();
        let [first, second, other] =
            [&body, &[start, more, end].concat(), &body.replace("@b", "@c")].map(|body| chain(body));
        assert_eq!(shared_bytes(&first, &second), first.prefixes.last().unwrap().bytes, "{start}");
        assert!((5_000..5_020).contains(&shared_bytes(&first, &other)), "{start}");
        assert!(first.opening == second.opening && first.opening != other.opening);
        assert!(second.has_history && !first.has_history);
        assert_eq!(shared_bytes(&first, &describe_prompt(&indexed(&body), 2, None)), 0, "another tenant");
    }
}

#[test]
fn a_text_or_a_list_of_tokens_matches_within_a_block() {
    let text = ["why", "how"].map(|end| format!(r#"{{"prompt":"@a@b@c {end}"}}"#));
    let tokens = [1, 2].map(|end| format!(r#"{{"prompt":[{}{end}]}}"#, "17,".repeat(5_000)));
    for [one, other] in [text, tokens] {
        assert_eq!(shared_bytes(&chain(&one), &chain(&other)), 15_000 / 512 * 512);
    }
}

#[test]
fn cache_marks_and_the_billing_line_change_nothing() {
    let marked = r#"{"tools": [{"name": "f", MARK}], "temperature": 1,
        "system": [{"type": "text", "text": "x-anthropic-billing-header: cch=1;"}, {"text": "@a", MARK}],
        "messages": [{"role": "user", "content": [{MARK, "type": "text", "text": "@b"}]},
            {"role": "user", "content": [{"type": "tool_result", "content": [{"text": "@c", MARK}], MARK}]}]}"#;
    let plain = chain(
        r#"{"system":"x-anthropic-billing-header: cch=2;\n@a","tools":[{"name":"f"}],
        "messages":[{"role":"user","content":"@b"},{"role":"user","content":[{"type":"tool_result","content":"@c"}]}]}"#,
    );
    assert_eq!(plain.prefixes.last().unwrap().bytes, 15_001);
    assert_eq!(
        chain(&marked.replace("MARK", r#""cache_control": {"type": "ephemeral", "ttl": "1h"}"#)),
        plain
    );
}

#[test]
fn a_session_is_named_in_the_body_but_an_end_user_is_none() {
    let session = |field: &str| chain(&format!(r#"{{"input":"hi",{field}}}"#)).session;
    for named in [
        r#""prompt_cache_key":"ID""#,
        r#""metadata":{"session_id":"ID"}"#,
        r#""metadata":{"user_id":"user_1_account__session_ID"}"#,
        r#""metadata":{"user_id":"{\"device_id\":\"1\",\"session_id\":\"ID\"}"}"#,
    ] {
        assert_ne!(session(named).unwrap(), session(&named.replace("ID", "other")).unwrap());
    }
    let unnamed = [r#""metadata":{"user_id":"ann"}"#, r#""prompt_cache_key":null"#, r#""session_id":"""#];
    assert_eq!(unnamed.map(session), [None; 3]);
}

#[test]
fn short_huge_and_deeply_nested_prompts_have_bounded_chains() {
    assert!(chain(r#"{"prompt":"hi"}"#).is_empty());
    let huge = chain(&format!(r#"{{"prompt":"{}"}}"#, "x".repeat((16 << 20) - 1)));
    assert_eq!(huge.prefixes.len(), PromptChain::MAX_PREFIXES);
    let nested = format!(r#"{{"messages":[{{"content":{}"@a"{}}}]}}"#, "[".repeat(120), "]".repeat(120));
    assert!(!chain(&nested).is_empty());
    let image = chain(r#"{"messages":[{"content":[{"image_url":{"url":"data:image/png;base64,@a@b@c"}}]}]}"#);
    assert_eq!(image.prefixes.last().unwrap().bytes, 4_096);
}

#[test]
fn any_body_has_a_bounded_and_ordered_chain() {
    let samples =
        CONVERSATIONS.map(|[start, end, more]| [start, more, end].concat().replace('@', &"x".repeat(600)));
    fuzzing::check(&samples, |body| {
        let prefixes = describe_prompt(&IndexedJson::new(body.to_vec().into()), 1, None).prefixes;
        assert!(
            prefixes.len() <= PromptChain::MAX_PREFIXES && prefixes.is_sorted_by_key(|prefix| prefix.bytes)
        );
    });
}
