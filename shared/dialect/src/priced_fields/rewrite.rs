//! Removes and replaces fields and tools of a request body. Every other value passes byte for byte.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use json::RawObject;

use super::FieldLocation;
use crate::canon::{ConversionError, LossReport};
use crate::openai::scan::not_json;

/// Fields that servers reject in a request without tools.
const TOOL_DEPENDENT_FIELDS: [&str; 5] =
    ["tools", "tool_choice", "parallel_tool_calls", "toolConfig", "tool_config"];

/// New values for an object's fields; `None` removes the field.
type FieldEdits<'a> = Vec<(&'a str, Option<u64>)>;

/// The edits of one body.
#[derive(Debug, Default)]
pub(super) struct BodyRewrite<'a> {
    body: FieldEdits<'a>,
    extra_body: FieldEdits<'a>,
    in_tools: BTreeMap<usize, FieldEdits<'a>>,
    removed_tools: BTreeSet<usize>,
}

impl<'a> BodyRewrite<'a> {
    /// Replaces the value at `place` by a number, or removes it.
    pub(super) fn replace(&mut self, place: &'a FieldLocation, value: Option<u64>) {
        match place {
            FieldLocation::TopLevel(name) => self.body.push((name, value)),
            FieldLocation::ExtraBody(name) => self.extra_body.push((name, value)),
            FieldLocation::Tool(index) => self.removed_tools.extend([*index]),
            FieldLocation::Message(_) => {}
            FieldLocation::InTool(index, name) => {
                self.in_tools.entry(*index).or_default().push((name, value));
            }
        }
    }

    /// Sets `max_uses` of the tool at `place`.
    pub(super) fn limit(&mut self, place: &FieldLocation, max_uses: u32) {
        if let FieldLocation::Tool(index) = place {
            self.in_tools.entry(*index).or_default().push(("max_uses", Some(max_uses.into())));
        }
    }

    /// The edited body; `None` without edits.
    pub(super) fn apply(
        &self,
        body: &[u8],
        losses: &mut LossReport,
    ) -> Result<Option<Bytes>, ConversionError> {
        if self.body.is_empty() && self.extra_body.is_empty() && !self.edits_tools() {
            return Ok(None);
        }
        let given = RawObject::parse(body).ok_or_else(|| not_json(body))?;
        Ok(Some(self.rebuild(given, losses)))
    }

    fn edits_tools(&self) -> bool {
        !self.in_tools.is_empty() || !self.removed_tools.is_empty()
    }

    fn rebuild(&self, given: RawObject<'_>, losses: &mut LossReport) -> Bytes {
        let [extra_body, choice] = ["extra_body", "tool_choice"].map(|name| given.get(name));
        // A value other than an array counts as one tool.
        let tools = self
            .edits_tools()
            .then(|| given.elements("tools").unwrap_or_else(|| Vec::from_iter(given.get("tools"))));
        let mut body = apply_edits(given, &self.body);
        if !self.extra_body.is_empty() {
            body.set("extra_body", apply_edits(members(extra_body), &self.extra_body).write());
        }
        if let Some(tools) = tools {
            let is_forced = |index: &usize| tools.get(*index).is_some_and(|tool| forces_tool(choice, tool));
            if self.removed_tools.iter().any(is_forced) {
                losses.drop("tool_choice", "its tool was dropped");
                body.remove("tool_choice");
            }
            let tools = self.tools(&tools);
            body.set("tools", json::array(&tools));
            if tools.is_empty() {
                TOOL_DEPENDENT_FIELDS.into_iter().for_each(|name| body.remove(name));
            }
        }
        body.write()
    }

    fn tools<'b>(&self, tools: &[&'b [u8]]) -> Vec<Cow<'b, [u8]>> {
        let mut kept = Vec::new();
        for (index, tool) in tools.iter().enumerate().filter(|(index, _)| !self.removed_tools.contains(index))
        {
            match self.in_tools.get(&index).map(|edits| apply_edits(members(Some(tool)), edits)) {
                None => kept.push(Cow::Borrowed(*tool)),
                Some(tool) if tool.is_empty() => {}
                Some(tool) => kept.push(Cow::Owned(tool.write().into())),
            }
        }
        kept
    }
}

/// The members of an object; none for another value.
fn members(value: Option<&[u8]>) -> RawObject<'_> {
    value.and_then(RawObject::parse).unwrap_or_default()
}

fn apply_edits<'a>(mut object: RawObject<'a>, edits: &FieldEdits<'_>) -> RawObject<'a> {
    for (name, value) in edits {
        match value {
            Some(number) => object.set(name, number.to_string()),
            None => object.remove(name),
        }
    }
    object
}

/// Whether `choice` demands this tool, by its name or its type.
fn forces_tool(choice: Option<&[u8]>, tool: &[u8]) -> bool {
    let choice = members(choice);
    let tool = members(Some(tool));
    ["name", "type"]
        .into_iter()
        .any(|key| choice.original(key).is_some_and(|value| tool.original(key) == Some(value)))
}
