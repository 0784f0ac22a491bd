//! The package's integration tests, in one executable so that they are linked once.

mod anthropic;
mod chains;
mod conversations;
mod docs;
mod gemini;
mod parsers;
mod reserved_key;
mod responses;

/// Returns `text` with each JSON object in it compact and its members sorted. Fixtures do not fix the order of members.
fn sort_members(mut text: &str) -> String {
    let mut sorted = String::new();
    while let Some((before, rest)) = text.find('{').and_then(|start| text.split_at_checked(start)) {
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<serde_json::Value>();
        let Some(Ok(mut object)) = values.next() else { break };
        object.sort_all_objects();
        sorted.extend([before, &object.to_string()]);
        text = rest.get(values.byte_offset()..).unwrap_or_default();
    }
    sorted.push_str(text);
    sorted
}
