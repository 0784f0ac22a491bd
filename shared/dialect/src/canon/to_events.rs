//! Converts a complete response to stream events.

use super::{ChatChoice, ChatEvent, ChatResponse, ContentPart, PartDelta, PartStart};

/// Returns the events that would have streamed this response. Tool results, which no stream carries, are omitted.
pub fn response_to_events(answer: &ChatResponse) -> Vec<ChatEvent> {
    let start =
        ChatEvent::Start { id: answer.id.clone(), model: answer.model.clone(), created: answer.created };
    let mut events = vec![start];
    for (choice, chat_choice) in (0_u32..).zip(&answer.choices) {
        push_choice(choice, chat_choice, &mut events);
    }
    events.extend(answer.usage.map(ChatEvent::Usage));
    events.push(ChatEvent::End);
    events
}

fn push_choice(choice: u32, chat_choice: &ChatChoice, events: &mut Vec<ChatEvent>) {
    for (part, (opening, deltas)) in (0_u32..).zip(chat_choice.parts.iter().filter_map(part_deltas)) {
        events.push(ChatEvent::Open { choice, part, opening });
        events.extend(deltas.into_iter().map(|delta| ChatEvent::Delta { choice, part, delta }));
        events.push(ChatEvent::Close { choice, part });
    }
    if let Some(logprobs) = chat_choice.logprobs.clone() {
        events.push(ChatEvent::Logprobs { choice, logprobs });
    }
    if let Some(stop) = chat_choice.stop.clone() {
        events.push(ChatEvent::Stop { choice, stop });
    }
}

fn part_deltas(part: &ContentPart) -> Option<(PartStart, Vec<PartDelta>)> {
    match part {
        ContentPart::Text { text, .. } => Some((PartStart::Text, vec![PartDelta::Text(text.clone())])),
        ContentPart::Reasoning { text, signature } => {
            let signed = signature.clone().map(PartDelta::Signature);
            let text = Some(text).filter(|text| !text.is_empty()).cloned().map(PartDelta::Text);
            Some((PartStart::Reasoning, text.into_iter().chain(signed).collect()))
        }
        ContentPart::EncryptedReasoning { data } => {
            Some((PartStart::EncryptedReasoning(data.clone()), Vec::new()))
        }
        ContentPart::Refusal { text } => Some((PartStart::Refusal, vec![PartDelta::Text(text.clone())])),
        ContentPart::ToolCall(call) => {
            let opening = PartStart::ToolCall {
                id: call.id.clone(),
                name: call.name.clone(),
                signature: call.signature.clone(),
            };
            Some((opening, vec![PartDelta::Arguments(call.arguments.clone())]))
        }
        ContentPart::Media(media) => Some((PartStart::Media(Box::new(media.clone())), Vec::new())),
        ContentPart::ToolResult(_) => None,
    }
}
