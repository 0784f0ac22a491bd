//! Extracts the text that the model generated from stream events.

use json::framing::sse::data_lines;

/// Passes each generated text in complete `events` to `take`, in order: content, reasoning and tool calls. Unparsable
/// events are skipped. Arguments are passed as text, so that no value in them can keep an event from being counted.
pub fn for_each_output_text(events: &[u8], mut take: impl FnMut(&str)) {
    let candidates = data_lines(events).flat_map(|event| list(event, "candidates"));
    let contents = candidates.filter_map(|candidate| json::member_bytes(candidate, "content"));
    for part in contents.flat_map(|content| list(content, "parts")) {
        let call =
            ["functionCall", "function_call"].into_iter().find_map(|name| json::member_bytes(part, name));
        let call = call.unwrap_or_default();
        let strings = [json::member(part, "text"), json::member(call, "name")].into_iter().flatten();
        strings.filter_map(json::string::decode).for_each(|text| take(&text));
        json::member(call, "args").into_iter().for_each(&mut take);
    }
}

/// The elements of a member that is an array.
fn list<'a>(object: &'a [u8], name: &str) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    json::member_bytes(object, name).and_then(json::elements).into_iter().flatten().map(str::as_bytes)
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

    #[test]
    fn arguments_that_no_tree_can_hold_are_counted() {
        let event = br#"data: {"candidates":[{"content":{"parts":[{"text":"A"},{"functionCall":{"args":{"n":1e999}}}]}}]}"#;
        let mut texts = Vec::new();
        for_each_output_text(event, |text| texts.push(text.to_owned()));
        assert_eq!(texts, ["A", r#"{"n":1e999}"#]);
    }
}
