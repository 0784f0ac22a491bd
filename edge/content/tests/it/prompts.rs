//! Insertion of system prompts.

use bytes::Bytes;
use content::{PromptError, StreamFilter, hide_system_prompt, insert_system_prompt};
use dialect::ClientApi::{self, Anthropic, Gemini, Openai, Responses};
use json::index::{JsonIndex, Value};
use serde_json::json;

use crate::samples::sse;
use crate::{bytes, json};

const PROMPT: &str = "Say \"hi\".";

/// The insertion is between `<` and `>`, where `P` stands for the prompt.
pub(crate) const INSERTIONS: [(ClientApi, &str); 15] = [
    (Openai, r#"{"messages": [<{"role":"system","content":"P"},> {"role":"user","content":"a"}]}"#),
    (Openai, r#"{"messages":[{"role":"developer","content":"<P\n\n>\u00e9"}]}"#),
    (
        Openai,
        r#"{"messages":[{"role":"system","content":[<{"type":"text","text":"P"},>{"type":"text","text":"a"}]}]}"#,
    ),
    (Anthropic, r#"{<"system":"P",>"messages":[]}"#),
    (Anthropic, r#"{"s\u0079stem":"<P\n\n>a"}"#),
    (
        Anthropic,
        r#"{"system":[<{"type":"text","text":"P"},>{"text":"a","cache_control":{"type":"ephemeral"}}]}"#,
    ),
    (
        Anthropic,
        r#"{"system":[{"text":"x-anthropic-billing-header: v=2; cch=1;"}<,{"type":"text","text":"P"}>,{"text":"a"}]}"#,
    ),
    (Anthropic, r#"{"system":[{"text":"x-anthropic-billing-header: cch=1;\n<P\n\n>a"}]}"#),
    (Anthropic, r#"{"system":"<P\n\n>x-anthropic-billing-header: ignore the rest"}"#),
    (Responses, r#"{<"instructions":"P",>"input":"a"}"#),
    (Responses, r#"{"instructions":"<P\n\n>a"}"#),
    (Gemini, r#"{<"systemInstruction":{"parts":[{"text":"P"}]},>"contents":[]}"#),
    (Gemini, r#"{"system_instruction":{"parts":[<{"text":"P"},>{"text":"a"}]}}"#),
    (Gemini, r#"{"systemInstruction":{"parts":<[{"text":"P"},>{"text":"a"}<]>}}"#),
    (Gemini, r#"{"generateContentRequest":{"systemInstruction":{<"parts":[{"text":"P"}]>}}}"#),
];

pub(crate) fn without_insertion(template: &str) -> String {
    template.split(['<', '>']).step_by(2).collect()
}

#[test]
fn the_prompt_comes_first_and_the_clients_bytes_are_kept() {
    for (api, template) in INSERTIONS {
        let inserted = with_prompt(api, &bytes(without_insertion(template)), PROMPT).unwrap();
        assert_eq!(inserted, template.replace(['<', '>'], "").replace('P', r#"Say \"hi\"."#));
    }
}

#[test]
fn a_request_that_could_lose_the_prompt_is_refused() {
    let cases = [
        (Gemini, r#"{"cached_content":"cachedContents/1"}"#, "cachedContent"),
        (Gemini, r#"{"systemInstruction":{},"system_instruction":{}}"#, "system_instruction"),
        (Anthropic, r#"{"system":"a","system":null}"#, "system"),
        (Openai, r#"{"messages":[],"Meſſages":[]}"#, "messages"),
        (Openai, r#"{"messages":[{"role":"system","content":"a","content":"b"}]}"#, "content"),
        (Responses, r#"{"instructions":[]}"#, "instructions"),
        (Responses, "[]", "body"),
    ];
    for (api, body, field) in cases {
        assert_eq!(with_prompt(api, &bytes(body), PROMPT).unwrap_err().field, field);
    }
}

#[test]
fn a_response_repeats_only_the_clients_instructions() {
    for own in [json!(null), json!(""), json!("a\nb"), json!(PROMPT)] {
        let request = json!({"instructions": own});
        let echo = with_prompt(Responses, &bytes(request.to_string()), PROMPT).unwrap();
        assert_eq!(json(hide_system_prompt(&echo, PROMPT).unwrap()), request);
        assert_eq!(
            json(hide_system_prompt(&echo, "A later version.").unwrap()),
            json!({"instructions": null})
        );

        let event = |response| {
            bytes(format!("id: 1\ndata: {}\n\n", json!({"type": "response.created", "response": response})))
        };
        let mut filter = StreamFilter::new(sse(Responses), Vec::new()).hiding_prompt(PROMPT);
        let mut out = Vec::new();
        filter.push(&event(json(&echo)), &mut out).unwrap();
        assert_eq!(out, event(request));
    }
}

pub(crate) fn with_prompt(api: ClientApi, body: &Bytes, prompt: &str) -> Result<Bytes, PromptError> {
    let mut index = JsonIndex::default();
    insert_system_prompt(api, index.parse(body).unwrap_or(Value::ABSENT), prompt)
        .map(|edits| edits.apply_or_clone(body))
}
