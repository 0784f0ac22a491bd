//! Fitting and history repair exist for the canonical call, and again as edits of a passthrough body. Both must give the
//! same canonical call.
//!
//! The comparison ignores how consecutive parts of one role are split into turns, and the order of the results of one
//! turn: an edit orders them as their calls, and a conversion puts added ones last.

use bytes::Bytes;
use dialect::canon::{ChatCall, ChatRole, ChatTurn, ContentPart};
use dialect::fit::{FitTarget, PassthroughFit, fit_call, fit_passthrough};
use dialect::{ClientApi, UrlParams, history};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};
use wire::catalog::traits::ModelTraits;

use super::Target;

const TOOL: &str = "a_name_that_is_too_long_for_some";

/// Traits that are fitted in place in every API.
const TRAITS: &[&str] = &[
    "max_temperature=0.5",
    "min_top_p=0.3",
    "max_top_p=0.9",
    "temperature_excludes_top_p=true",
    "sampling=top_p",
    "max_stop_sequences=1",
    "max_user_id_length=20",
];

/// What happens between two messages of the user.
#[derive(Clone, Debug)]
enum Step {
    Answer,
    EmptyAnswer,
    /// Tool calls, and whether each has a result. Late results follow a message of the user.
    Calls {
        answered: Vec<bool>,
        is_late: bool,
        arguments: &'static str,
    },
    ResultWithoutCall,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let arguments = select(&[r#"{"a":1}"#, "", "[", "7"][..]);
    let calls = (prop::collection::vec(any::<bool>(), 1..4), any::<bool>(), arguments)
        .prop_map(|(answered, is_late, arguments)| Step::Calls { answered, is_late, arguments });
    let others = select(vec![Step::Answer, Step::EmptyAnswer, Step::ResultWithoutCall]);
    prop::collection::vec(prop_oneof![calls, others], 0..5)
}

proptest! {
    #[test]
    fn edits_in_place_and_a_conversion_give_the_same_call(
        steps in steps(),
        traits in subsequence(TRAITS, 0..=TRAITS.len()),
        is_strict in any::<bool>(),
        sampling in prop::array::uniform2(select(&[0.1, 0.5, 0.95][..])),
    ) {
        for api in ClientApi::ALL {
            let target = target(api, is_strict).with(&traits.join(" "));
            let body = Bytes::from(request(api, &steps, sampling).to_string());
            let edited = edited(api, &body, &target);
            let converted = converted(api, &body, &target);
            prop_assert_eq!(normalized(edited), normalized(converted), "{:?}", api);
        }
    }
}

/// A strict target also has the traits that only some APIs fit in place.
fn target(api: ClientApi, is_strict: bool) -> Target {
    let (target, strict) = match api {
        ClientApi::Openai => {
            (Target::chat(), "max_tool_name_length=20 user_after_tool_result=false efforts=low,medium")
        }
        ClientApi::Anthropic => (Target::claude(), "max_tool_name_length=20"),
        // In a conversion, it is the writer that signs calls.
        ClientApi::Gemini => (Target::gemini().with("signed_tool_calls=false"), ""),
        ClientApi::Responses => (Target::gpt(), "max_tool_name_length=20 efforts=low,medium"),
    };
    target.with(if is_strict { strict } else { "" })
}

/// Edits the body in the order that the edge does, and reads it.
fn edited(client: ClientApi, body: &Bytes, target: &Target) -> ChatCall {
    let repair = |body: &Bytes| {
        history::patch(&body.clone().into(), target.history(client), &mut client.losses()).into_body()
    };
    let fit = |body: &Bytes| {
        let fitted =
            fit_passthrough(&body.clone().into(), fit_target(client, target), &mut client.losses()).unwrap();
        assert_ne!(fitted, PassthroughFit::NeedsConversion);
        if let PassthroughFit::Edited(body, _names) = fitted { body } else { body.clone() }
    };
    read(client, &if client == ClientApi::Openai { fit(&repair(body)) } else { repair(&fit(body)) })
}

fn converted(client: ClientApi, body: &Bytes, target: &Target) -> ChatCall {
    let mut call = read(client, body);
    history::fit(&mut call, target.history(client), false, &mut client.losses());
    fit_call(&mut call, fit_target(client, target), &mut client.losses()).unwrap();
    call
}

const fn fit_target(client: ClientApi, target: &Target) -> FitTarget<'_> {
    FitTarget { client, dialect: target.dialect, traits: &target.traits }
}

fn read(api: ClientApi, body: &[u8]) -> ChatCall {
    api.read_call(UrlParams { model: "m", stream: false }, body, &mut api.losses()).unwrap()
}

/// The call with one turn per part, sorted results, and without the settings for its writer.
fn normalized(call: ChatCall) -> ChatCall {
    let mut parts: Vec<(ChatRole, _)> =
        call.turns.iter().flat_map(|turn| turn.parts.iter().map(|part| (turn.role, part.clone()))).collect();
    let id = |(_role, part): &(ChatRole, ContentPart)| {
        if let ContentPart::ToolResult(result) = part { Some(result.id.clone()) } else { None }
    };
    parts
        .chunk_by_mut(|one, next| id(one).is_some() && id(next).is_some())
        .for_each(|results| results.sort_by_key(id));
    let turns =
        parts.into_iter().map(|(role, part)| ChatTurn { role, name: None, parts: vec![part] }).collect();
    ChatCall { turns, traits: ModelTraits::default(), conversation: Default::default(), ..call }
}

fn request(api: ClientApi, steps: &[Step], [temperature, top_p]: [f64; 2]) -> Value {
    let history = messages(api, steps);
    let stops = ["a", "b"];
    let user = "u".repeat(30);
    let schema = json!({"type": "object"});
    match api {
        ClientApi::Openai => json!({
            "model": "m", "temperature": temperature, "top_p": top_p, "stop": stops, "user": user,
            "reasoning_effort": "high", "messages": history,
            "tools": [{"type": "function", "function": {"name": TOOL, "parameters": schema}}],
        }),
        ClientApi::Anthropic => json!({
            "model": "m", "max_tokens": 99, "temperature": temperature, "top_p": top_p, "stop_sequences": stops,
            "metadata": {"user_id": user}, "messages": history, "tools": [{"name": TOOL, "input_schema": schema}],
        }),
        ClientApi::Gemini => json!({
            "generationConfig": {"temperature": temperature, "topP": top_p, "stopSequences": stops},
            "contents": history, "tools": [{"functionDeclarations": [{"name": TOOL}]}],
        }),
        ClientApi::Responses => json!({
            "model": "m", "temperature": temperature, "top_p": top_p, "user": user, "reasoning": {"effort": "high"},
            "input": history, "tools": [{"type": "function", "name": TOOL, "parameters": schema}],
        }),
    }
}

fn messages(api: ClientApi, steps: &[Step]) -> Vec<Value> {
    let model = if api == ClientApi::Gemini { "model" } else { "assistant" };
    let text = |role: &str, text: &str| match api {
        ClientApi::Gemini if text.is_empty() => json!({"role": role, "parts": []}),
        ClientApi::Gemini => json!({"role": role, "parts": [{"text": text}]}),
        _other => json!({"role": role, "content": text}),
    };
    let mut messages = vec![text("user", "go")];
    for (nth, step) in steps.iter().enumerate() {
        match step {
            Step::Answer => messages.push(text(model, "so")),
            Step::EmptyAnswer => messages.push(text(model, "")),
            // In Gemini's API, an edit keeps the JSON of such a result, and a conversion takes its text.
            Step::ResultWithoutCall if api == ClientApi::Gemini => {}
            Step::ResultWithoutCall => messages.push(result(api, &format!("lost{nth}"))),
            Step::Calls { answered, is_late, arguments } => {
                let ids: Vec<_> = (0..answered.len()).map(|call| format!("call{nth}{call}")).collect();
                messages.extend(calls(api, &ids, arguments));
                // In the other APIs, a late result is no reason for an edit.
                let is_moved = matches!(api, ClientApi::Openai | ClientApi::Anthropic);
                messages.extend((*is_late && is_moved).then(|| text("user", "wait")));
                let answered = ids.iter().zip(answered).filter(|(_id, is_answered)| **is_answered);
                messages.extend(answered.map(|(id, _is_answered)| result(api, id)));
            }
        }
        messages.push(text("user", "more"));
    }
    messages
}

/// Malformed `arguments` are repaired in place only in chat completions.
fn calls(api: ClientApi, ids: &[String], arguments: &str) -> Vec<Value> {
    let call = |id| match api {
        ClientApi::Openai => {
            json!({"id": id, "type": "function", "function": {"name": TOOL, "arguments": arguments}})
        }
        ClientApi::Anthropic => json!({"type": "tool_use", "id": id, "name": TOOL, "input": {}}),
        ClientApi::Gemini => json!({"functionCall": {"id": id, "name": TOOL, "args": {}}}),
        ClientApi::Responses => {
            json!({"type": "function_call", "call_id": id, "name": TOOL, "arguments": "{}"})
        }
    };
    let calls: Vec<_> = ids.iter().map(call).collect();
    match api {
        ClientApi::Openai => vec![json!({"role": "assistant", "tool_calls": calls})],
        ClientApi::Anthropic => vec![json!({"role": "assistant", "content": calls})],
        ClientApi::Gemini => vec![json!({"role": "model", "parts": calls})],
        ClientApi::Responses => calls,
    }
}

fn result(api: ClientApi, id: &str) -> Value {
    match api {
        ClientApi::Openai => json!({"role": "tool", "tool_call_id": id, "content": id}),
        ClientApi::Anthropic => {
            json!({"role": "user", "content": [{"type": "tool_result", "tool_use_id": id, "content": id}]})
        }
        ClientApi::Gemini => {
            let response = json!({"id": id, "name": TOOL, "response": {"output": id}});
            json!({"role": "user", "parts": [{"functionResponse": response}]})
        }
        ClientApi::Responses => json!({"type": "function_call_output", "call_id": id, "output": id}),
    }
}
