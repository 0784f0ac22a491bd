//! The texts of a stream of Anthropic's Messages API. Each content block is a group.

use json::index::{Value, number_of, text_of};

use super::open_texts::{EventEdit, Field};
use super::report_unknown_delta;
use super::template::DeltaTemplate;
use crate::error::Result;
use crate::text::DeltaEditor;

/// The member, the delta type and the field of each streamed text.
const DELTAS: [(&str, &str, Field); 3] = [
    ("text", "text_delta", Field::Text),
    ("thinking", "thinking_delta", Field::Reasoning),
    ("partial_json", "input_json_delta", Field::Arguments),
];

/// The members of a delta that hold no piece of a longer text. A compaction's `content` arrives whole.
const WHOLE_MEMBERS: [&str; 5] = ["type", "signature", "citation", "content", "encrypted_content"];

pub(super) fn read(root: Value<'_>, event: &mut EventEdit<'_, impl DeltaEditor>) -> Result<()> {
    let [name, index, delta, block] = root.fields(["type", "index", "delta", "content_block"])?;
    let group = number_of(index);
    event.texts.starts_block = block.is_some();
    match &*text_of(name) {
        "content_block_stop" => event.close(|key| key.group == group),
        "message_delta" | "message_stop" => event.close(|_key| true),
        "error" => {
            event.texts.discard();
            Ok(())
        }
        _other => {
            let is_known =
                |key: &str| WHOLE_MEMBERS.contains(&key) || DELTAS.iter().any(|(member, ..)| *member == key);
            report_unknown_delta(delta, is_known, event)?;
            delta.or(block).map_or(Ok(()), |part| read_part(group, part, event))
        }
    }
}

fn read_part(group: u64, part: Value<'_>, event: &mut EventEdit<'_, impl DeltaEditor>) -> Result<()> {
    let [texts @ .., signature] = part.fields(["text", "thinking", "partial_json", "signature"])?;
    for ((member, name, field), value) in DELTAS.into_iter().zip(texts) {
        event.delta(field.of(group, 0), value, || {
            let head = format!(
                r#""type":"content_block_delta","index":{group},"delta":{{"type":"{name}","{member}":"#
            );
            Ok(DeltaTemplate {
                name: "content_block_delta".to_owned(),
                head,
                foot: "}",
                ..DeltaTemplate::default()
            })
        })?;
    }
    event.sign(group, signature)
}
