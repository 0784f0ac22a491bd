//! Visits every text of a request, response or event. The APIs' field names do not conflict, so one walk serves all.

mod document;
mod fields;

use bytes::Bytes;
use dialect::history::edit_bundled_reasoning;
use json::index::{JsonIndex, JsonKind, Value, items_of, text_of};
use json::{Edits, IndexedJson};
use wire::catalog::Operation;

use crate::error::{ContentError, Result};
use crate::pdf;
use crate::text::{BLOCKED_NOTICE, Place, TextEditor, TextKind, TextTraits, voided_signature};
pub(crate) use document::decode_base64;
use document::{FileEncoding, InlineFile};
use fields::{Handling, Part, is_identifier};
pub(crate) use fields::{has_identifier_form, repeats_reasoning};

/// The direction and operation of a whole body. An MCP body is one JSON-RPC message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyKind {
    /// A JSON request. A token count is a chat request.
    Request(Operation),
    /// A response that is not streamed.
    Response(Operation),
}

/// Passes the texts of one JSON value to an editor, and records its changes.
pub(crate) struct Walker<'a, E> {
    pub(crate) editor: &'a mut E,
    pub(crate) edits: &'a mut Edits,
    /// The sorted offsets of the strings that the caller has dealt with.
    pub(crate) handled: &'a [usize],
    pub(crate) buffer: &'a mut String,
    /// The number of strings that have changed.
    pub(crate) changes: usize,
}

/// The context that a JSON value inherits from its parents.
#[derive(Clone, Copy)]
struct Scope {
    traits: TextTraits,
    /// In a conversation, the offset of its newest part.
    newest: Option<usize>,
    is_in_image: bool,
    /// Whether `url` and `data` hold a file.
    is_media: bool,
}

/// Whether the responses of an operation can hold text.
pub const fn has_response_text(operation: Operation) -> bool {
    !matches!(
        operation,
        Operation::Embeddings | Operation::Moderations | Operation::Speech | Operation::Extension
    )
}

/// Passes the texts of `body` to `editor`, and returns the new body if it changed.
pub(crate) fn edit_body(kind: BodyKind, body: &[u8], editor: &mut impl TextEditor) -> Result<Option<Bytes>> {
    Ok(find_edits(kind, body, editor)?.apply(body))
}

/// Returns the changes of [`edit_body`], found with the index that a request has already.
pub(crate) fn edit_indexed(
    kind: BodyKind,
    json: &IndexedJson,
    editor: &mut impl TextEditor,
) -> Result<Edits> {
    match matches!(kind, BodyKind::Request(_)).then(|| json.root()).flatten() {
        Some(root) => edit_root(kind, json.body(), Ok(root), editor),
        None => find_edits(kind, json.body(), editor),
    }
}

fn find_edits(kind: BodyKind, body: &[u8], editor: &mut impl TextEditor) -> Result<Edits> {
    let mut index = JsonIndex::default();
    let root = match kind {
        BodyKind::Response(operation) if !has_response_text(operation) => return Ok(Edits::default()),
        _with_text => index.parse(body).map_err(ContentError::from),
    };
    edit_root(kind, body, root, editor)
}

fn edit_root(
    kind: BodyKind,
    body: &[u8],
    root: Result<Value<'_>>,
    editor: &mut impl TextEditor,
) -> Result<Edits> {
    let (BodyKind::Request(operation) | BodyKind::Response(operation)) = kind;
    let is_response = kind == BodyKind::Response(operation);
    if matches!(operation, Operation::Realtime | Operation::Infer) {
        return Err(ContentError::Uninspectable("realtime sessions and tensors are not supported"));
    }
    let root = root.and_then(require_object);
    let mut edits = Edits::default();
    let is_transcript = is_response && operation.takes_audio();
    if is_transcript
        && root.is_err()
        && let Ok(text) = str::from_utf8(body)
    {
        if let Some(edited) = editor.edit(text, TextTraits::plain(TextKind::Assistant))? {
            edits.splice(0..body.len(), edited);
        }
        return Ok(edits);
    }
    let mut walker =
        Walker { editor, edits: &mut edits, handled: &[], buffer: &mut String::new(), changes: 0 };
    if !is_response && (operation.takes_audio() || operation == Operation::ImageEdits) {
        walker.editor.unread(&|| None)?;
    }
    match kind {
        _either if operation == Operation::Mcp => walker.mcp_message(root?, is_response)?,
        BodyKind::Request(_) => walker.request(root?)?,
        BodyKind::Response(_) if is_transcript => walker.transcript(root?)?,
        BodyKind::Response(_) => walker.response(root?, false)?,
    }
    Ok(edits)
}

pub(crate) fn require_object(value: Value<'_>) -> Result<Value<'_>> {
    (value.kind() == JsonKind::Object)
        .then_some(value)
        .ok_or(ContentError::Uninspectable("it is not a JSON object"))
}

impl<E: TextEditor> Walker<'_, E> {
    /// Visits a response or a stream event.
    pub(crate) fn response(&mut self, root: Value<'_>, is_repeat: bool) -> Result<()> {
        let scope = Scope::of(TextKind::Assistant).repeated(is_repeat);
        root.members().try_for_each(|(key, value)| match fields::of_response(&key, value, root)? {
            Handling::File(encoding) if self.file(value, encoding, scope)? => Ok(()),
            Handling::File(_) | Handling::Unread => self.unread(root, &key, value, scope),
            handling => self.member(handling, value, scope),
        })
    }

    fn request(&mut self, root: Value<'_>) -> Result<()> {
        for (key, value) in root.members() {
            let handling = fields::of_request(&key, value)?;
            let mut scope = Scope::of(TextKind::User);
            let field =
                fields::CONVERSATIONS.into_iter().chain(fields::NAMED_FIELDS).find(|name| *name == key);
            if fields::CONVERSATIONS.contains(&&*key) {
                scope.newest = newest_part(value).map(|part| part.span().start);
            }
            if let Some(field) = field.filter(|_name| value.kind() == JsonKind::Array) {
                for (index, item) in value.children().enumerate() {
                    self.editor.enter(Place { field, index: Some(index) });
                    self.member(handling, item, scope)?;
                }
            } else {
                self.editor.enter(Place { field: field.unwrap_or_default(), index: None });
                self.member(handling, value, scope)?;
            }
        }
        Ok(())
    }

    /// Segments and words repeat the text in pieces, which can split a value. They are emptied if the text changes.
    fn transcript(&mut self, root: Value<'_>) -> Result<()> {
        let [text, segments, words] = root.fields(["text", "segments", "words"])?;
        for (key, value) in root.members() {
            if !(text.is_some_and(Value::has_text) && matches!(&*key, "segments" | "words")) {
                self.member(fields::of_response(&key, value, root)?, value, Scope::of(TextKind::Assistant))?;
            }
        }
        if !self.edits.is_empty() {
            [segments, words].into_iter().flatten().for_each(|pieces| self.empty(pieces));
        }
        Ok(())
    }

    fn member(&mut self, handling: Handling, value: Value<'_>, scope: Scope) -> Result<()> {
        let scope = Scope { is_media: false, ..scope };
        match handling {
            Handling::Echo if self.editor.edits_echoes() => self.member(Handling::Values, value, scope),
            Handling::Skip | Handling::Echo => Ok(()),
            Handling::Content => self.value(value, scope),
            Handling::ContentOf(kind) => self.value(value, scope.with_kind(kind)),
            Handling::RepeatedReasoning => {
                self.value(value, scope.with_kind(TextKind::Reasoning).repeated(true))
            }
            Handling::Media => self.value(value, Scope { is_media: true, ..scope }),
            Handling::Json(kind) => self.json(value, scope.with_kind(kind)),
            Handling::PartsOrJson => self.parts_or_json(value, scope),
            Handling::Variables => value.children().try_for_each(|one| self.parts_or_json(one, scope)),
            Handling::Setting => self.setting(value, scope.with_kind(TextKind::ToolDefinition)),
            Handling::Values => self.values(value, scope.with_kind(TextKind::ToolDefinition)),
            Handling::Unread => self.editor.unread(&|| None),
            Handling::Id if !is_identifier(value) => self.bundle(value, Some(scope), scope.newest.is_some()),
            Handling::Id | Handling::Signature => self.bundle(value, None, scope.newest.is_some()),
            Handling::File(encoding) if self.file(value, encoding, scope)? => Ok(()),
            Handling::File(_not_text) => self.editor.unread(&|| None),
            Handling::Tokens => {
                if self.editor.drops_tokens() {
                    self.empty(value);
                }
                Ok(())
            }
            Handling::Requests => items_of(Some(value)).chain([value]).try_for_each(|one| self.request(one)),
            Handling::Response => self.response(value, scope.traits.is_repeat),
        }
    }

    fn value(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
        match value.kind() {
            JsonKind::String => self.string(value, scope),
            JsonKind::Array => value.children().try_for_each(|item| self.value(item, scope)),
            JsonKind::Object => self.object(value, scope),
            JsonKind::Null | JsonKind::Bool | JsonKind::Number => Ok(()),
        }
    }

    fn object(&mut self, object: Value<'_>, scope: Scope) -> Result<()> {
        let part = Part::read(object, scope.traits.kind, scope.is_media)?;
        let scope = Scope { is_in_image: scope.is_in_image || part.is_image(), ..scope.with_kind(part.kind) };
        let signature = part.signature()?;
        let changes = self.changes;
        self.editor.visit(object);
        for (key, value) in object.members() {
            match part.handling(&key, value)? {
                Handling::File(encoding) if self.file(value, encoding, scope)? => {}
                Handling::File(_) | Handling::Unread => {
                    self.editor.unread(&|| part.image_url(&key, value, scope.is_in_image))?;
                }
                handling => self.member(handling, value, scope)?,
            }
        }
        if let Some((signature, voided)) = signature.filter(|_signature| self.changes > changes) {
            self.edits.replace_with_string(signature.span(), &voided);
        }
        Ok(())
    }

    /// Reports the member `key` of `object` as media.
    fn unread(&mut self, object: Value<'_>, key: &str, value: Value<'_>, scope: Scope) -> Result<()> {
        self.editor.unread(&|| Part::read(object, scope.traits.kind, true).ok()?.image_url(key, value, false))
    }

    /// Visits the text of a file, and returns whether that is all of it.
    fn file(&mut self, value: Value<'_>, encoding: FileEncoding, scope: Scope) -> Result<bool> {
        let written = value.text();
        let (header, file) = InlineFile::decode(&written, encoding)?;
        let traits = scope.traits_of(value);
        let (edited, is_complete) = match (file, self.editor.documents()) {
            (InlineFile::Text(text), _) => (self.editor.edit(&text, traits.of_string(&text))?, true),
            (InlineFile::Pdf(base64), Some(documents)) => {
                let read = documents.read(base64)?;
                match self.editor.edit(&read.text, traits)? {
                    Some(edited) if edited == BLOCKED_NOTICE => (Some(pdf::with_notice()), true),
                    Some(edited) if edited != read.text => return Err(ContentError::Unmaskable),
                    _kept => (None, read.is_complete),
                }
            }
            (InlineFile::Other, Some(_documents)) => return Err(document::UNKNOWN_FORMAT),
            (InlineFile::Media, _) | (_, None) => (None, false),
        };
        if let Some(edited) = edited {
            self.edits.replace_with_string(value.span(), &document::encode(header, &edited));
        }
        Ok(is_complete)
    }

    fn string(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
        if !value.has_text() || self.handled.binary_search(&value.span().start).is_ok() {
            return Ok(());
        }
        let traits = scope.traits_of(value);
        if let Some(is_changed) = self.editor.edit_string(value, traits, self.edits)? {
            self.changes += usize::from(is_changed);
            return Ok(());
        }
        let text = value.decode(self.buffer);
        if let Some(edited) = self.editor.edit(text, traits.of_string(text))? {
            self.changes += 1;
            self.edits.replace_with_string(value.span(), &edited);
        }
        Ok(())
    }

    fn json(&mut self, value: Value<'_>, mut scope: Scope) -> Result<()> {
        scope.traits.is_json = true;
        if value.kind() == JsonKind::String {
            return self.string(value, scope);
        }
        scope.traits.is_history = scope.is_history(value);
        scope.traits.has_escapes = scope.traits.kind == TextKind::ToolResult;
        if value.children().next().is_some()
            && !self.editor.edit_in_place(value, scope.traits, self.edits)?
            && let Some(edited) = self.editor.edit(value.raw(), scope.traits)?
        {
            self.edits.replace(value.span(), &edited);
        }
        Ok(())
    }

    fn parts_or_json(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
        if value.kind() == JsonKind::Array {
            value.children().try_for_each(|item| self.parts_or_json(item, scope))
        } else if value.kind() == JsonKind::Object && value.field("type")?.is_none() {
            self.json(value, scope)
        } else {
            self.value(value, scope)
        }
    }

    /// The gateway packs reasoning into ids and signatures in base64, from where it returns to the model. With
    /// `as_text`, the string itself is a text too.
    fn bundle(&mut self, value: Value<'_>, as_text: Option<Scope>, is_history: bool) -> Result<()> {
        let traits = TextTraits { is_history, ..Scope::of(TextKind::Reasoning).repeated(true).traits };
        let edit = |text: &str, signature: &mut String| -> Result<_> {
            let edited = self.editor.edit(text, traits)?;
            if let Some(voided) = voided_signature(signature).filter(|_voided| edited.is_some()) {
                signature.truncate(voided.len());
            }
            Ok(edited)
        };
        let carrier = value.decode(self.buffer);
        let mut edited = edit_bundled_reasoning(carrier, edit)?;
        if let Some(scope) = as_text {
            edited = self.editor.edit(edited.as_deref().unwrap_or(carrier), scope.traits)?.or(edited);
        }
        if let Some(edited) = edited {
            self.edits.replace_with_string(value.span(), &edited);
        }
        Ok(())
    }

    fn empty(&mut self, value: Value<'_>) {
        if value.children().next().is_some() {
            self.edits.replace(value.span(), if value.kind() == JsonKind::Array { "[]" } else { "null" });
        }
    }

    /// Visits the texts of one JSON-RPC message of the Model Context Protocol.
    fn mcp_message(&mut self, root: Value<'_>, is_from_server: bool) -> Result<()> {
        let scope = Scope::of(if is_from_server { TextKind::ToolResult } else { TextKind::ToolArguments });
        self.editor.visit(root);
        for (key, value) in root.members() {
            match &*key {
                "jsonrpc" | "id" | "method" => {}
                // A request's target has been authorized, and headers repeat it, so it must not change.
                "params" if !is_from_server => {
                    self.mcp_value(value, &["name", "uri", "ref", "cursor", "_meta"], scope)?;
                }
                _other => self.mcp_value(value, &[], scope)?,
            }
        }
        Ok(())
    }

    fn mcp_value(&mut self, value: Value<'_>, skipped: &[&str], scope: Scope) -> Result<()> {
        if value.kind() != JsonKind::Object {
            self.string(value, scope)?;
            return value.children().try_for_each(|item| self.mcp_value(item, &[], scope));
        }
        let [type_name, media_type, action, task] = value.fields(["type", "mimeType", "action", "taskId"])?;
        let is_media = matches!(&*text_of(type_name), "image" | "audio");
        let encoding = FileEncoding::of_type(&text_of(media_type));
        for (key, member) in value.members().filter(|(key, _member)| !skipped.contains(&&**key)) {
            match (&*key, member.kind() == JsonKind::String) {
                ("arguments" | "structuredContent" | "input" | "data", false) => self.json(member, scope)?,
                // The answer to an elicitation.
                ("content", false) if action.is_some() => self.json(member, scope)?,
                (
                    "requestedSchema"
                    | "tools"
                    | "icons"
                    | "annotations"
                    | "io.modelcontextprotocol/serverInfo",
                    false,
                ) => self.member(Handling::Setting, member, scope)?,
                ("blob" | "data", true) if key == "blob" || is_media => {
                    let unnamed =
                        if is_media { FileEncoding::MediaBase64 } else { FileEncoding::UnknownBase64 };
                    if !self.file(member, encoding.unwrap_or(unnamed), scope)? {
                        self.unread(value, &key, member, scope)?;
                    }
                }
                ("requestState" | "progressToken" | "requestId" | "nextCursor", true) => {}
                ("taskId" | "createdAt" | "lastUpdatedAt", true) if task.is_some() => {}
                (
                    "type" | "role" | "method" | "level" | "mimeType" | "resultType" | "cacheScope"
                    | "action" | "mode" | "stopReason" | "id" | "toolUseId" | "elicitationId",
                    true,
                ) if is_identifier(member) => {}
                _other => self.mcp_value(member, &[], scope)?,
            }
        }
        Ok(())
    }

    /// Visits the texts of tool definitions, schemas and other settings: their prose and their values, but not their keywords,
    /// nor names that look like identifiers.
    fn setting(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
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

    fn values(&mut self, value: Value<'_>, scope: Scope) -> Result<()> {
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

impl Scope {
    const fn of(kind: TextKind) -> Self {
        Self { traits: TextTraits::plain(kind), newest: None, is_in_image: false, is_media: false }
    }

    fn traits_of(self, value: Value<'_>) -> TextTraits {
        TextTraits { is_history: self.is_history(value), ..self.traits }
    }

    fn is_history(self, value: Value<'_>) -> bool {
        self.newest.is_some_and(|newest| match self.traits.kind {
            TextKind::System | TextKind::ToolDefinition => false,
            TextKind::ToolResult => true,
            _other => value.span().start < newest,
        })
    }

    const fn with_kind(mut self, kind: TextKind) -> Self {
        self.traits.kind = kind;
        self
    }

    const fn repeated(mut self, is_repeat: bool) -> Self {
        self.traits.is_repeat = is_repeat;
        self
    }
}

/// The last part of the last message that is not an instruction. An agent adds its user's next words to the message
/// that was refused, so the earlier parts of that message are history too. `None` for a list of plain inputs.
fn newest_part(conversation: Value<'_>) -> Option<Value<'_>> {
    let is_turn = |item: &Value<'_>| {
        item.kind() == JsonKind::Object
            && item.field("role").is_ok_and(|role| !matches!(&*text_of(role), "system" | "developer"))
    };
    let message = items_of(Some(conversation)).filter(is_turn).last()?;
    let [content, parts] = message.fields(["content", "parts"]).ok()?;
    let has_text = |part: &Value<'_>| part.field("text").is_ok_and(|text| text.is_some());
    Some(items_of(content.or(parts)).filter(has_text).last().unwrap_or(message))
}
