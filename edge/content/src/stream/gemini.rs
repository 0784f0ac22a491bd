//! The texts of a Gemini stream. Each candidate is a group, and its consecutive text parts form one text.

use json::index::{Value, field_of, items_of, number_of};

use super::open_texts::{EventEdit, Field};
use super::template::{DeltaTemplate, copy_members};
use crate::error::Result;
use crate::text::DeltaEditor;

pub(super) fn read(root: Value<'_>, event: &mut EventEdit<'_, impl DeltaEditor>) -> Result<()> {
    let [candidates, error] = root.fields(["candidates", "error"])?;
    if error.is_some() {
        event.texts.discard();
    }
    for candidate in items_of(candidates) {
        let [index, content, reasons @ ..] =
            candidate.fields(["index", "content", "finishReason", "finish_reason"])?;
        let group = number_of(index);
        for part in items_of(field_of(content, "parts")?) {
            read_part(root, group, part, event)?;
        }
        if reasons
            .into_iter()
            .flatten()
            .any(|reason| !matches!(&*reason.text(), "" | "FINISH_REASON_UNSPECIFIED"))
        {
            event.close(|key| key.group == group)?;
        }
    }
    Ok(())
}

fn read_part(
    root: Value<'_>,
    group: u64,
    part: Value<'_>,
    event: &mut EventEdit<'_, impl DeltaEditor>,
) -> Result<()> {
    let [text, thought, signatures @ ..] =
        part.fields(["text", "thought", "thoughtSignature", "thought_signature"])?;
    let Some(text) = text else {
        if has_partial_arguments(part)? {
            event.editor.unread(&|| None)?;
        }
        // Without a tail to flush, the answer stays open, so that it is inspected whole if it continues.
        let holds_tails = event.editor.holds_tails();
        return event.interrupt(|key| key.group == group && (holds_tails || key.field != Field::Text));
    };
    let is_thought = thought.is_some_and(Value::is_true);
    if text.has_text() {
        let field = if is_thought { Field::Reasoning } else { Field::Text };
        event.interrupt(|key| key.group == group && key.field != field)?;
        event.delta(field.of(group, 0), Some(text), || {
            let ids = copy_members(root, ["modelVersion", "responseId"])?;
            let head = format!(
                r#"{ids}"candidates":[{{"index":{group},"content":{{"role":"model","parts":[{{"text":"#
            );
            let foot = if is_thought { r#","thought":true}]}}]"# } else { "}]}}]" };
            Ok(DeltaTemplate { head, foot, ..DeltaTemplate::default() })
        })?;
    }
    // Gemini 2.5 signs the first piece of its answer, which does not end there.
    if signatures.iter().any(Option::is_some) && (is_thought || !text.has_text()) {
        event.interrupt(|key| key.group == group)?;
    }
    Ok(())
}

/// The pieces of such arguments are inspected one by one, so a value that spans two is not seen.
fn has_partial_arguments(part: Value<'_>) -> Result<bool> {
    let [call, other_spelling] = part.fields(["functionCall", "function_call"])?;
    let Some(call) = call.or(other_spelling) else { return Ok(false) };
    Ok(call.fields(["partialArgs", "partial_args"])?.iter().any(Option::is_some))
}
