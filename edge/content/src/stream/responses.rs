//! The texts of a stream of the Responses API, and of transcriptions, whose events have the same form. Each output item
//! is a group.

use json::index::{Value, number_of, text_of};

use super::open_texts::{EventEdit, Field};
use super::report_unknown_delta;
use super::template::{DeltaTemplate, copy_members};
use crate::error::Result;
use crate::text::DeltaEditor;

pub(super) fn read(root: Value<'_>, event: &mut EventEdit<'_, impl DeltaEditor>) -> Result<()> {
    let [name, delta, item, content, summary, command] =
        root.fields(["type", "delta", "output_index", "content_index", "summary_index", "command_index"])?;
    let name = text_of(name);
    let group = number_of(item);
    let index = number_of(content.or(summary).or(command));
    match name.rsplit_once('.').unwrap_or(("", &name)) {
        ("response.audio" | "response.output_audio", _step) => {
            event.texts.skip(delta);
            event.editor.unread(&|| None)?;
        }
        ("speech.audio", _step) => event.texts.skip(root.field("audio")?),
        (subject, "delta") => {
            report_unknown_delta(delta.filter(|delta| !delta.has_text()), |_key| false, event)?;
            event.delta(field_of(subject).of(group, index), delta, || template(root, &name))?;
        }
        ("response.output_item", "done") => {
            event.close(|key| key.group == group)?;
            // An item without deltas is counted here, and not where it is added.
            event.is_repeat = event.texts.last_group >= Some(group);
            event.texts.last_group = event.texts.last_group.max(Some(group));
        }
        (subject, "done") => {
            let is_part = subject.ends_with("_part");
            event.close(|key| {
                key.group == group && key.index == index && (is_part || key.field == field_of(subject))
            })?;
            event.is_repeat = item.is_some() || event.texts.last_group.is_some();
        }
        ("response", "completed" | "incomplete") => {
            event.close(|_key| true)?;
            event.is_repeat = event.texts.last_group.is_some();
        }
        ("response", "failed") | ("", "error") => {
            event.texts.discard();
            event.is_repeat = true;
        }
        (subject, _step) => {
            report_unknown_delta(delta, |_key| false, event)?;
            event.is_repeat = subject == "response.output_item";
        }
    }
    Ok(())
}

fn field_of(subject: &str) -> Field {
    match subject {
        "response.output_text" | "transcript.text" => Field::Text,
        "response.refusal" => Field::Refusal,
        "response.reasoning_summary_text" => Field::ReasoningPart,
        "response.reasoning_text" | "response.reasoning" => Field::Reasoning,
        _other if subject.ends_with("arguments") => Field::Arguments,
        _other if subject.ends_with("transcript") => Field::Transcript,
        _other => Field::ToolInput,
    }
}

fn template(root: Value<'_>, name: &str) -> Result<DeltaTemplate> {
    let position = copy_members(
        root,
        ["type", "item_id", "output_index", "content_index", "summary_index", "command_index"],
    )?;
    Ok(DeltaTemplate {
        name: if name.starts_with("response.") { name.replace(['\r', '\n'], "") } else { String::new() },
        head: format!(r#"{position}"delta":"#),
        foot: if name == "response.output_text.delta" { r#","logprobs":[]"# } else { "" },
        ..DeltaTemplate::default()
    })
}
