//! Extracts the text that the model generated from stream events.

use json::framing::sse::data_lines;
use json::tree::{self, Json};

/// Passes each generated text in complete `events` to `take`, in order: content, reasoning and tool calls. Unparsable
/// events are skipped.
pub fn for_each_output_text(events: &[u8], mut take: impl FnMut(&str)) {
    for event in data_lines(events).filter_map(|line| tree::parse(line).ok()) {
        let candidates = event.get("candidates").into_iter().flat_map(Json::items);
        for part in candidates.filter_map(|one| one.pointer("/content/parts")).flat_map(Json::items) {
            let call = part.get("functionCall").or_else(|| part.get("function_call"));
            let name = call.and_then(|call| call.get("name"));
            [part.get("text"), name].into_iter().flatten().filter_map(Json::as_str).for_each(&mut take);
            if let Some(args) = call.and_then(|call| call.get("args")).filter(|args| !args.is_null()) {
                take(&args.to_text());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_come_in_order_whatever_they_are_for() {
        let events = concat!(
            "data: {\"candidates\":[{\"content\":{\"parts\":[{\"text\":\"A\\n\",\"thought\":true},{\"text\":\"B\"}],\"role\":\"model\"}}]}\r\n\r\n",
            "data: {\"candidates\":[{\"content\":{\"parts\":[{\"functionCall\":{\"name\":\"f\",\"args\":{\"q\":1}},\"thoughtSignature\":\"no\"}]}}]}\n\n",
            "data: {\"candidates\":[{\"finishReason\":\"STOP\"}],\"usageMetadata\":{\"promptTokenCount\":1}}\n\n",
        );
        let mut told = Vec::new();
        for_each_output_text(events.as_bytes(), |text| told.push(text.to_owned()));
        assert_eq!(told, ["A\n", "B", "f", "{\"q\":1}"]);
        for_each_output_text(b"data: nonsense\n\n", |text| panic!("{text}"));
    }
}
