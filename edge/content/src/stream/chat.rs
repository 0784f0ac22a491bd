//! The texts of OpenAI's chat and completion chunks. Each choice is a group.
//!
//! Clients take the start of the answer as the end of the reasoning, and a tool call as the end of both, so those texts
//! are flushed there. Tool calls may interleave, and stay open until the choice ends: complete JSON leaves no tail.

use json::index::{Value, field_of, items_of, number_of};

use super::open_texts::{EventEdit, Field};
use super::template::{DeltaTemplate, copy_members};
use super::{report_unknown_delta, responses};
use crate::error::Result;
use crate::text::{DeltaEditor, TextKind};
use crate::walk::repeats_reasoning;

/// The fields with plain reasoning. A field's position is the index of its text.
const REASONING_FIELDS: [&str; 2] = ["reasoning_content", "reasoning"];

/// The members of a delta that are joined here, or that hold no piece of a longer text.
const KNOWN_MEMBERS: [&str; 15] = [
    "content",
    "role",
    "refusal",
    "tool_calls",
    "reasoning_content",
    "reasoning",
    "reasoning_details",
    "audio",
    "function_call",
    "annotations",
    "images",
    "extra_content",
    "channel",
    "name",
    "executed_tools",
];

/// The index of the reasoning in Mistral's `thinking` parts.
const THINKING_PARTS: u64 = 2;

/// One choice of a chunk.
struct Choice<'a, 'b, E: DeltaEditor> {
    chunk: Value<'a>,
    group: u64,
    event: &'a mut EventEdit<'b, E>,
}

pub(super) fn read(chunk: Value<'_>, event: &mut EventEdit<'_, impl DeltaEditor>) -> Result<()> {
    let [choices, error] = chunk.fields(["choices", "error"])?;
    if error.is_some() {
        event.texts.discard();
    }
    if choices.is_none() {
        return responses::read(chunk, event);
    }
    for choice in items_of(choices) {
        let [index, delta, message, text, reason] =
            choice.fields(["index", "delta", "message", "text", "finish_reason"])?;
        let group = number_of(index);
        event.delta(Field::Text.of(group, 1), text, || {
            let head = choice_head(chunk, group)? + r#""text":"#;
            Ok(DeltaTemplate { head, foot: "}]", ..DeltaTemplate::default() })
        })?;
        report_unknown_delta(delta, |key| KNOWN_MEMBERS.contains(&key), event)?;
        if let Some(delta) = delta.or(message) {
            Choice { chunk, group, event }.read(delta)?;
        }
        if reason.is_some_and(Value::has_text) {
            event.close(|key| key.group == group)?;
        }
    }
    Ok(())
}

impl<E: DeltaEditor> Choice<'_, '_, E> {
    fn read(&mut self, delta: Value<'_>) -> Result<()> {
        if delta.members().any(|(key, _value)| key.starts_with("reasoning")) {
            self.reasoning(delta)?;
        }
        let [content, refusal, audio, calls, function] =
            delta.fields(["content", "refusal", "audio", "tool_calls", "function_call"])?;
        for part in items_of(content) {
            let [text, thinking] = part.fields(["text", "thinking"])?;
            for thought in items_of(thinking) {
                let member = r#""content":[{"type":"thinking","thinking":[{"type":"text","text":"#;
                self.delta(
                    Field::Reasoning,
                    THINKING_PARTS,
                    thought.field("text")?,
                    || Ok(member.to_owned()),
                    "}]}]",
                )?;
            }
            self.answer(Field::Text, text, r#""content":"#, "")?;
        }
        self.answer(Field::Text, content, r#""content":"#, "")?;
        self.answer(Field::Refusal, refusal, r#""refusal":"#, "")?;
        self.answer(Field::Transcript, field_of(audio, "transcript")?, r#""audio":{"transcript":"#, "}")?;
        items_of(calls).try_for_each(|call| self.tool_call(call))?;
        let member = || Ok(r#""function_call":{"arguments":"#.to_owned());
        self.delta(Field::Arguments, u64::MAX, field_of(function, "arguments")?, member, "}")
    }

    fn reasoning(&mut self, delta: Value<'_>) -> Result<()> {
        let group = self.group;
        let mut signature = None;
        for detail in items_of(delta.field("reasoning_details")?) {
            self.event.sign(group, signature)?;
            let [index, text, summary, data, own_signature] =
                detail.fields(["index", "text", "summary", "data", "signature"])?;
            let index = number_of(index);
            if data.is_some() || self.last_index(Field::ReasoningPart).is_some_and(|open| open != index) {
                self.interrupt(TextKind::Reasoning)?;
            }
            let name = if text.is_some() { "text" } else { "summary" };
            let member = || {
                Ok(format!(
                    r#""reasoning_details":[{{{}"{name}":"#,
                    copy_members(detail, ["type", "index", "format"])?
                ))
            };
            self.delta(Field::ReasoningPart, index, text.or(summary), member, "}]")?;
            signature = own_signature;
        }
        for ((index, name), value) in (0..).zip(REASONING_FIELDS).zip(delta.fields(REASONING_FIELDS)?) {
            self.event.is_repeat = value.is_some() && repeats_reasoning(delta, name)?;
            self.delta(Field::Reasoning, index, value, || Ok(format!(r#""{name}":"#)), "")?;
        }
        self.event.is_repeat = false;
        self.event.sign(group, signature)
    }

    fn answer(
        &mut self,
        field: Field,
        value: Option<Value<'_>>,
        member: &str,
        end: &'static str,
    ) -> Result<()> {
        if !value.is_some_and(Value::has_text) {
            return Ok(());
        }
        self.interrupt(TextKind::Reasoning)?;
        self.delta(field, 0, value, || Ok(member.to_owned()), end)
    }

    fn tool_call(&mut self, call: Value<'_>) -> Result<()> {
        let [given, id, function, custom] = call.fields(["index", "id", "function", "custom"])?;
        // Some servers number only the first delta of a call.
        let index = if given.is_some() {
            number_of(given)
        } else {
            self.last_index(Field::Arguments).unwrap_or_default()
        };
        if id.is_some_and(Value::has_text) {
            self.interrupt(TextKind::Reasoning)?;
            self.interrupt(TextKind::Assistant)?;
        }
        let member =
            |inner: &str| Ok(format!(r#""tool_calls":[{{{}{inner}"#, copy_members(call, ["index"])?));
        self.delta(
            Field::Arguments,
            index,
            field_of(function, "arguments")?,
            || member(r#""function":{"arguments":"#),
            "}}]",
        )?;
        self.delta(
            Field::ToolInput,
            index,
            field_of(custom, "input")?,
            || member(r#""custom":{"input":"#),
            "}}]",
        )
    }

    fn delta(
        &mut self,
        field: Field,
        index: u64,
        value: Option<Value<'_>>,
        member: impl FnOnce() -> Result<String>,
        member_end: &'static str,
    ) -> Result<()> {
        self.event.delta(field.of(self.group, index), value, || {
            let head = choice_head(self.chunk, self.group)? + r#""delta":{"#;
            Ok(DeltaTemplate { name: String::new(), head, member: member()?, member_end, foot: "}}]" })
        })
    }

    fn interrupt(&mut self, kind: TextKind) -> Result<()> {
        // Without a tail to flush, a text stays open, so that it is inspected whole if it continues.
        if !self.event.editor.holds_tails() {
            return Ok(());
        }
        self.event.interrupt(|key| key.group == self.group && key.field.kind() == kind)
    }

    /// The index of the choice's newest open text of `field`.
    fn last_index(&self, field: Field) -> Option<u64> {
        self.event
            .texts
            .keys()
            .rfind(|key| key.group == self.group && key.field == field)
            .map(|key| key.index)
    }
}

fn choice_head(chunk: Value<'_>, group: u64) -> Result<String> {
    let ids = copy_members(chunk, ["id", "object", "created", "model"])?;
    Ok(format!(r#"{ids}"choices":[{{"index":{group},"finish_reason":null,"#))
}
