//! Tests of measuring, against the canonical call that a conversion would send.

use serde_json::json;

use super::*;
use crate::UrlParams;
use crate::canon::{ChatCall, ContentPart, MediaKind};

fn measure(api: ClientApi, body: &[u8]) -> MeasuredRequest {
    MeasuredRequest::of(api, &IndexedJson::new(body.to_vec().into()))
}

/// The same conversation in each API: instructions, a question with an image, a tool call and its result.
fn samples() -> [(ClientApi, String); 3] {
    let text = "word ".repeat(200);
    let data = "A".repeat(4_000);
    let image =
        json!({"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": data}});
    let messages = json!({"model": "m", "max_tokens": 9, "system": "be brief", "output_config": {"effort": "high"},
        "tools": [{"name": "f", "input_schema": {}}], "messages": [
        {"role": "user", "content": [{"type": "text", "text": text}, image]},
        {"role": "assistant", "content": [{"type": "tool_use", "id": "c", "name": "f", "input": {}}]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c", "content": [image]}]}]});
    let image = json!({"inline_data": {"mime_type": "image/png", "data": data}});
    let gemini = json!({"system_instruction": {"parts": {"text": "be brief"}},
        "generationConfig": {"thinkingConfig": {"thinkingLevel": "HIGH"}},
        "tools": [{"functionDeclarations": [{"name": "f"}]}], "contents": [
        {"parts": [{"text": text}, image]},
        {"role": "model", "parts": [{"functionCall": {"name": "f"}}]},
        {"parts": [{"functionResponse": {"name": "f", "response": {}, "parts": [image]}}]}]});
    let image = json!({"type": "input_image", "image_url": format!("data:image/png;base64,{data}")});
    let responses = json!({"model": "m", "instructions": "be brief", "reasoning": {"effort": "high"},
        "tools": [{"type": "function", "name": "f"}], "input": [
        {"role": "user", "content": [{"type": "input_text", "text": text}, image]},
        {"type": "function_call", "call_id": "c", "name": "f", "arguments": "{}"},
        {"type": "function_call_output", "call_id": "c", "output": [image]}]});
    [(ClientApi::Anthropic, messages), (ClientApi::Gemini, gemini), (ClientApi::Responses, responses)]
        .map(|(api, body)| (api, body.to_string()))
}

/// Asserts that the measurements cover the text, tools and images of the canonical call.
fn assert_covers(found: &MeasuredRequest, call: &ChatCall) {
    let parts = call.system.iter().chain(call.turns.iter().flat_map(|turn| &turn.parts));
    let parts: Vec<&ContentPart> = parts
        .flat_map(|part| match part {
            ContentPart::ToolResult(result) => result.parts.as_slice(),
            other => std::slice::from_ref(other),
        })
        .collect();
    let images = parts
        .iter()
        .filter(|part| matches!(part, ContentPart::Media(media) if media.kind == MediaKind::Image));
    let tools = call.tools.iter().map(|tool| {
        tool.name.len()
            + tool.description.as_ref().map_or(0, String::len)
            + tool.schema.as_ref().map_or(0, |schema| schema.as_str().len())
    });
    let bytes: usize = parts.iter().filter_map(|part| part.as_text()).map(str::len).chain(tools).sum();
    assert!(found.size.images >= images.count(), "{found:?}");
    assert!(found.size.bytes - found.size.media_bytes >= bytes, "{bytes} bytes: {found:?}");
}

#[test]
fn a_conversation_measures_the_same_in_every_api() {
    for (api, body) in samples() {
        let found = measure(api, body.as_bytes());
        assert_eq!(
            (found.size.messages, found.size.images, found.texts.contents.len()),
            (4, 2, 2),
            "{api:?}"
        );
        assert!((8_000..8_200).contains(&found.size.media_bytes), "{api:?}: {found:?}");
        assert!(found.uses().tools && found.uses().reasoning && !found.is_opaque, "{api:?}: {found:?}");
    }
}

#[test]
fn no_mutation_of_a_request_converts_to_more_than_was_measured() {
    for (api, sample) in samples() {
        fuzzing::check(&[sample.into_bytes()], |body| {
            let found = measure(api, body);
            if let Ok(call) = api.read_call(UrlParams::default(), body, &mut api.losses())
                && found.size.unbounded.is_none()
                && json::shape::check(body, json::shape::ShapeCheck::UniqueKeys).is_ok()
            {
                assert_covers(&found, &call);
            }
        });
    }
}

#[test]
fn the_functions_that_stand_for_defined_tools_are_covered() {
    for (api, kinds) in [
        (ClientApi::Anthropic, "bash_20250124 text_editor_20250728 memory_20250818 computer_20251124"),
        (ClientApi::Responses, "custom local_shell shell apply_patch computer computer_use_preview"),
    ] {
        for kind in kinds.split(' ') {
            let tools = json!([{"type": kind, "name": "t"}]);
            let turns = json!([{"role": "user", "content": "x"}]);
            let body =
                json!({"model": "m", "max_tokens": 1, "tools": tools, "messages": turns, "input": "x"})
                    .to_string();
            let call = api.read_call(UrlParams::default(), body.as_bytes(), &mut api.losses()).unwrap();
            assert_eq!(call.tools.len(), 1, "{kind}");
            assert_covers(&measure(api, body.as_bytes()), &call);
        }
    }
}

#[test]
fn input_that_the_body_does_not_show_has_no_bound() {
    for (api, body) in [
        (ClientApi::Gemini, r#"{"cached_content":"c"}"#),
        (ClientApi::Gemini, r#"{"contents":[{"parts":[{"fileData":{"fileUri":"https://a.test/v"}}]}]}"#),
        (
            ClientApi::Gemini,
            r#"{"contents":[{"parts":[{"inlineData":{"mimeType":"video/mp4","mime_type":"text/x"}}]}]}"#,
        ),
        (ClientApi::Anthropic, r#"{"messages":[{"content":[{"t\u0079pe":"new_block"}]}]}"#),
        (ClientApi::Anthropic, r#"{"tools":[{"type":"new_tool"}]}"#),
        (ClientApi::Responses, r#"{"input":[{"type":"compaction","encrypted_content":"x"}]}"#),
        (ClientApi::Responses, r#"{"input":[{"role":"user","content":[{"type":"input_video"}]}]}"#),
    ] {
        let found = measure(api, body.as_bytes());
        assert!(found.is_opaque || found.size.unbounded.is_some(), "{body}");
    }
}

#[test]
fn videos_and_documents_in_a_chat_completion_are_media() {
    let body = json!({"messages": [{"role": "user", "content": [
        {"type": "video_url", "video_url": {"url": "https://example.com/a.mp4"}},
        {"type": "document_url", "document_url": "data:application/pdf;base64,AAAA"}]}]});
    let measured = measure(ClientApi::Openai, body.to_string().as_bytes());
    let found: Vec<_> = measured.media.iter().map(|part| (part.kind, part.data.is_some())).collect();
    assert_eq!(found, [(MediaType::Video, false), (MediaType::File, true)]);
    assert!(!measured.has_unknown);
}
