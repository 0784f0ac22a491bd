//! Visits the texts of tool definitions, schemas and other settings: their prose and their values, but not their keywords,
//! nor names that look like identifiers.

use json::index::{JsonKind, Value, items_of, text_of};

use super::fields::is_identifier;
use super::{Scope, Walker};
use crate::error::Result;
use crate::text::{TextEditor, TextTraits};

impl<E: TextEditor> Walker<'_, E> {
    pub(super) fn setting(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
        if value.kind() == JsonKind::String {
            return if is_identifier(value) { Ok(()) } else { self.string(value, scope) };
        }
        items_of(Some(value)).try_for_each(|item| self.setting(item, scope))?;
        let mut is_mcp = None;
        for (key, member) in value.members() {
            let mut is_mcp = || {
                *is_mcp.get_or_insert_with(|| value.field("type").is_ok_and(|name| text_of(name) == "mcp"))
            };
            match &*key {
                // The provider needs these to reach a remote MCP server, and the model does not see them.
                "authorization" | "headers" | "server_url" if is_mcp() => {}
                "description" | "title" | "pattern" | "$comment" if member.has_text() => {
                    self.string(member, scope)?;
                }
                // The names of properties are no keywords. They are masked like their repeats in `required`.
                "properties" if member.kind() == JsonKind::Object => {
                    member.children().try_for_each(|name_or_schema| self.setting(name_or_schema, scope))?;
                }
                "enum" | "const" | "default" | "example" | "examples" | "input_examples"
                | "stopSequences" => {
                    self.values(member, scope)?;
                }
                _other => self.setting(member, scope)?,
            }
        }
        Ok(())
    }

    pub(super) fn values(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
        match value.kind() {
            JsonKind::String => self.string(value, scope),
            JsonKind::Number => {
                if let Some(edited) =
                    self.editor.edit(value.raw(), TextTraits { is_json: true, ..scope.traits })?
                {
                    self.edits.replace(value.span(), &edited);
                }
                Ok(())
            }
            JsonKind::Array => value.children().try_for_each(|item| self.values(item, scope)),
            JsonKind::Object => value.children().enumerate().try_for_each(|(position, child)| {
                let is_key = position % 2 == 0;
                // A key in an echo may be a placeholder, which looks like an identifier.
                if is_key && !self.editor.edits_echoes() {
                    self.setting(child, scope)
                } else {
                    self.values(child, scope)
                }
            }),
            JsonKind::Null | JsonKind::Bool => Ok(()),
        }
    }
}
