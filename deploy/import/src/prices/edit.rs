//! Sets fields of models in the text of a configuration file, and leaves its comments and layout as they are.
//!
//! The parser gives only the start of each value, so the edited text is parsed again and compared with the intended result.

use std::collections::BTreeMap;
use std::ops::Range;

use central_core::yaml::SourceFile;
use commands::exact_json::{self, from_yaml};
use commands::failure::{CliError, ExitReason};
use serde_json::Value;
use settings::{FieldKey, SettingValue, SourcePosition, ValueKind};

use super::import::ModelImport;
use crate::yaml_text::{field_lines, inline_field};

/// A range of bytes and its replacement.
type TextEdit = (Range<usize>, String);

pub(super) fn set_fields(
    file: &SourceFile,
    imports: &BTreeMap<&str, ModelImport>,
) -> Result<String, CliError> {
    let text = YamlText::new(file.text.trim_start_matches('\u{feff}'));
    let documents = settings::yaml_documents(text.text).unwrap_or_default();
    let mut expected: Vec<_> = documents.iter().map(from_yaml).collect();
    let mut edits = Vec::new();
    let mut by_hand = Vec::new();
    for (document, expected) in documents.iter().zip(&mut expected) {
        let Some((_key, SettingValue { kind: ValueKind::List(models), .. })) = field(document, "models")
        else {
            continue;
        };
        for (model, expected) in
            models.iter().zip(expected.get_mut("models").and_then(Value::as_array_mut).into_iter().flatten())
        {
            let found = exact_json::text(expected, "name").and_then(|name| imports.get_key_value(name));
            let Some((name, import)) = found.filter(|found| !found.1.fields.is_empty()) else { continue };
            edits.extend(text.model_edits(model, import).unwrap_or_default());
            for (key, value) in &import.fields {
                by_hand.push(format!("\n  {name}: {}", inline_field(key, value)));
                let value =
                    exact_json::parse(&value.to_string()).unwrap_or_default().pop().unwrap_or_default();
                expected.as_object_mut().map(|fields| fields.insert(key.clone(), value));
            }
        }
    }
    if by_hand.is_empty() {
        return Ok(file.text.clone());
    }
    let edited = text.apply(edits);
    let read = edited.as_deref().and_then(|edited| settings::yaml_documents(edited).ok());
    let is_intended = read.is_some_and(|read| read.iter().map(from_yaml).collect::<Vec<_>>() == expected);
    edited.filter(|_edited| is_intended).ok_or_else(|| {
        let message =
            format!("{}: cannot set these fields without changing others:{}", file.name, by_hand.concat());
        CliError::new(ExitReason::Invalid, message)
            .hint("write them yourself, or remove the YAML anchors from these models; nothing was changed")
    })
}

fn field<'a>(map: &'a SettingValue, name: &str) -> Option<&'a (FieldKey, SettingValue)> {
    let ValueKind::Map(fields) = &map.kind else { return None };
    fields.iter().find(|(key, _value)| key.name == name)
}

struct YamlText<'a> {
    text: &'a str,
    /// The byte offset of each line.
    lines: Vec<usize>,
    newline: &'static str,
    is_json: bool,
}

impl<'a> YamlText<'a> {
    fn new(text: &'a str) -> Self {
        let lines = [0].into_iter().chain(text.match_indices('\n').map(|(at, _break)| at + 1)).collect();
        let is_json = serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        Self { text, lines, newline: if text.contains("\r\n") { "\r\n" } else { "\n" }, is_json }
    }

    fn offset(&self, at: SourcePosition) -> Option<usize> {
        let start = *self.lines.get((at.line as usize).checked_sub(1)?)?;
        let mut starts = self.text.get(start..)?.char_indices();
        Some(start + starts.nth((at.column as usize).checked_sub(1)?)?.0)
    }

    fn line_end(&self, from: usize) -> usize {
        self.text.get(from..).and_then(|rest| rest.find(['\r', '\n'])).map_or(self.text.len(), |at| from + at)
    }

    /// The bytes of a field from its name to the end of its value; `None` if it is merged in from elsewhere.
    fn span(&self, model: &SettingValue, name: &str, is_flow: bool) -> Option<(Range<usize>, usize)> {
        let (key, _value) = field(model, name).filter(|(key, _value)| key.at.line >= model.at.line)?;
        let start = self.offset(key.at)?;
        let indent = (key.at.column as usize).checked_sub(1)?;
        let rest =
            self.text.get(start..).filter(|rest| rest.trim_start_matches(['"', '\'']).starts_with(name))?;
        if is_flow {
            let mut depth = 0_usize;
            let end = rest.find(|c| {
                let ends = depth == 0 && matches!(c, ',' | '}' | '#');
                depth = (depth + usize::from(matches!(c, '{' | '[')))
                    .saturating_sub(usize::from(matches!(c, '}' | ']')));
                ends
            })?;
            return Some((start..start + rest.get(..end)?.trim_end().len(), indent));
        }
        let mut end = self.line_end(start);
        for &line_start in self.lines.iter().skip(key.at.line as usize) {
            let line = self.text.get(line_start..self.line_end(line_start))?;
            let content = line.trim_start();
            let own_indent = line.len() - content.len();
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            if own_indent < indent || own_indent == indent && !content.starts_with(['-', '}', ']']) {
                break;
            }
            end = line_start + line.len();
        }
        Some((start..end, indent))
    }

    fn model_edits(&self, model: &SettingValue, import: &ModelImport) -> Option<Vec<TextEdit>> {
        let start = self.offset(model.at)?;
        let is_flow = self.text.get(start..)?.starts_with('{');
        let spans = ["name", "provider", "upstream_model"].map(|name| self.span(model, name, is_flow));
        let (last, indent) = spans.into_iter().flatten().max_by_key(|(span, _indent)| span.end)?;
        let separator =
            if is_flow { ", ".to_owned() } else { format!("{}{}", self.newline, " ".repeat(indent)) };
        let mut edits = Vec::new();
        if !self.is_json {
            let line_start = self.offset(SourcePosition { column: 1, ..model.at })?;
            let line = self.text.get(line_start..start)?;
            let margin = " ".repeat(line.len() - line.trim_start().len());
            let comments = import.origins.iter().map(|origin| format!("{margin}# {origin}{}", self.newline));
            edits.push((line_start..line_start, comments.collect()));
        }
        for (name, value) in &import.fields {
            let written = match (self.is_json, is_flow) {
                (true, _) => format!("\"{name}\": {value}"),
                (false, true) => inline_field(name, value),
                (false, false) => field_lines(name, value).join(&separator),
            };
            edits.push(match self.span(model, name, is_flow) {
                Some((old, _indent)) => (old, written),
                None => (last.end..last.end, format!("{separator}{written}")),
            });
        }
        Some(edits)
    }

    /// `None` if edits overlap.
    fn apply(&self, mut edits: Vec<TextEdit>) -> Option<String> {
        edits.sort_by_key(|(range, _text)| (range.start, range.end));
        let mut edited = String::new();
        let mut done = 0;
        for (range, replacement) in edits {
            edited.extend([self.text.get(done..range.start)?, &replacement]);
            done = range.end;
        }
        Some(edited + self.text.get(done..)?)
    }
}
