//! Decides from its name and place how a field is inspected. A field that is not listed holds text.

use std::borrow::Cow;
use std::cell::OnceCell;

use json::index::{JsonKind, Value, items_of, text_of};

use super::document::FileEncoding;
use crate::error::{ContentError, Result};
use crate::text::{TextKind, voided_signature};

const TOKEN_PROMPT: ContentError =
    ContentError::Uninspectable("the prompt is given as token ids or embeddings; send it as text");

/// The fields that hold a conversation.
pub(super) const CONVERSATIONS: [&str; 3] = ["messages", "input", "contents"];

/// The other fields that errors name.
pub(super) const NAMED_FIELDS: [&str; 14] = [
    "system",
    "instructions",
    "systemInstruction",
    "system_instruction",
    "tools",
    "functions",
    "response_format",
    "prompt",
    "query",
    "documents",
    "user",
    "safety_identifier",
    "prompt_cache_key",
    "metadata",
];

/// How the value of a field is inspected.
#[derive(Clone, Copy)]
pub(super) enum Handling {
    Skip,
    /// A text, or parts with texts.
    Content,
    /// As `Content`, of another kind than the enclosing part.
    ContentOf(TextKind),
    /// Reasoning that another field of the message has too.
    RepeatedReasoning,
    /// An object that describes a file.
    Media,
    /// A string with a file or its URL.
    File(FileEncoding),
    /// JSON of any shape, inline or in a string. Its keys and numbers are inspected too.
    Json(TextKind),
    /// Texts, parts that have a `type`, or JSON of any shape.
    PartsOrJson,
    /// The variables of a prompt template, of which some are parts.
    Variables,
    /// Names and keywords, among which only descriptions and other prose are texts.
    Setting,
    /// Values among settings, such as those of an `enum`. Every string and number is a text.
    Values,
    /// A part of the request that its response repeats.
    Echo,
    /// Media in base64, or the id of a file at a provider.
    Unread,
    /// An id, which is also a text unless it is an identifier.
    Id,
    Signature,
    /// Log probabilities or token ids.
    Tokens,
    /// One or several nested requests.
    Requests,
    /// The response inside an event.
    Response,
}

/// An object below the root, such as a message or a content part.
pub(super) struct Part<'a> {
    pub(super) kind: TextKind,
    object: Value<'a>,
    type_name: Cow<'a, str>,
    is_media: bool,
    /// It depends on other members, and is kept so that repeated keys do not take quadratic time.
    data_handling: OnceCell<Result<Handling>>,
}

/// The handling of a top-level field of a request.
pub(super) fn of_request(key: &str, value: Value<'_>) -> Result<Handling> {
    Ok(match key {
        _any if value.kind() == JsonKind::Null => Handling::Skip,
        "prompt_token_ids" | "input_ids" | "prompt_embeds" | "input_embeds" => return Err(TOKEN_PROMPT),
        "prompt" | "input" | "query" | "documents" | "items" if has_numbers(value) => {
            return Err(TOKEN_PROMPT);
        }
        "messages" | "contents" | "content" | "prompt" | "input" | "query" | "texts" | "suffix" | "title"
        | "prediction" | "negative_prompt" | "queries" | "items" | "inputs" | "text_1" | "text_2"
        | "data_1" | "data_2" => Handling::Content,
        "documents" => Handling::PartsOrJson,
        "system" | "instructions" | "systemInstruction" | "system_instruction" => {
            Handling::ContentOf(TextKind::System)
        }
        "requests" | "generateContentRequest" | "generate_content_request" => Handling::Requests,
        "chat_template_kwargs" => Handling::Json(TextKind::Other),
        // The provider needs these as they are, and the model does not see them.
        "model" | "labels" | "mcp_servers" => Handling::Skip,
        "user" | "safety_identifier" | "prompt_cache_key" | "metadata" | "client_metadata" | "stop"
        | "stop_sequences" => Handling::Values,
        // The name of a form's file.
        _name if key.starts_with("filename\n") => Handling::Values,
        "text" if value.kind() == JsonKind::Object => Handling::Setting,
        "tools"
        | "functions"
        | "tool_choice"
        | "function_call"
        | "toolConfig"
        | "tool_config"
        | "response_format"
        | "output_config"
        | "output_format"
        | "generationConfig"
        | "generation_config"
        | "safetySettings"
        | "safety_settings"
        | "thinking"
        | "reasoning"
        | "reasoning_effort"
        | "verbosity"
        | "service_tier"
        | "include"
        | "modalities"
        | "audio"
        | "truncation"
        | "context_management"
        | "cache_control"
        | "prompt_cache_retention"
        | "previous_response_id"
        | "conversation"
        | "container"
        | "cachedContent"
        | "cached_content"
        | "encoding_format"
        | "taskType"
        | "task_type"
        | "voice"
        | "size"
        | "quality"
        | "style" => Handling::Setting,
        _unknown => Handling::ContentOf(TextKind::Other),
    })
}

/// The handling of a top-level field of a response or an event.
pub(super) fn of_response(key: &str, value: Value<'_>, root: Value<'_>) -> Result<Handling> {
    let is_object = value.kind() == JsonKind::Object;
    Ok(match key {
        "id" | "item_id" | "responseId" | "type" | "object" | "model" | "modelVersion" | "model_version"
        | "system_fingerprint" | "service_tier" | "provider" | "obfuscation" | "usage" | "usageMetadata"
        | "usage_metadata" | "timings" | "task" | "size" | "quality" | "background" | "output_format" => {
            Handling::Skip
        }
        // The Responses API repeats these from the request.
        "instructions"
        | "tools"
        | "tool_choice"
        | "metadata"
        | "user"
        | "safety_identifier"
        | "prompt"
        | "prompt_cache_key"
        | "prompt_cache_retention"
        | "truncation" => Handling::Echo,
        "text" | "reasoning" if is_object => Handling::Echo,
        "response" | "message" if is_object => Handling::Response,
        "error" | "message" | "code" | "param" => Handling::ContentOf(TextKind::Other),
        "choices" | "candidates" | "delta" => Handling::Content,
        // Generated images.
        "data" => Handling::Media,
        _other => Part::new(root, TextKind::Assistant, Cow::Borrowed(""), false).handling(key, value)?,
    })
}

impl<'a> Part<'a> {
    pub(super) fn read(object: Value<'a>, outer: TextKind, is_media: bool) -> Result<Self> {
        let [type_name, role, thought] = object.fields(["type", "role", "thought"])?;
        let type_name = text_of(type_name);
        let kind = match (&*text_of(role), &*type_name) {
            // Gemini's system instruction may have any role.
            _any if outer == TextKind::System => outer,
            _any if thought.is_some_and(Value::is_true) => TextKind::Reasoning,
            ("system" | "developer", _) => TextKind::System,
            ("user", _) => TextKind::User,
            ("assistant" | "model", _) => TextKind::Assistant,
            ("tool" | "function", _) => TextKind::ToolResult,
            (_, "thinking" | "reasoning") => TextKind::Reasoning,
            (_, name) if name.ends_with("tool_result") || name.ends_with("_call_output") => {
                TextKind::ToolResult
            }
            (_, name) if name.ends_with("_call") => TextKind::ToolArguments,
            _other => outer,
        };
        Ok(Self::new(object, kind, type_name, is_media))
    }

    const fn new(object: Value<'a>, kind: TextKind, type_name: Cow<'a, str>, is_media: bool) -> Self {
        Self { kind, object, type_name, is_media, data_handling: OnceCell::new() }
    }

    /// The signature that covers the part's text, and its replacement for a changed text.
    pub(super) fn signature(&self) -> Result<Option<(Value<'a>, String)>> {
        if self.kind != TextKind::Reasoning {
            return Ok(None);
        }
        let fields = self.object.fields(["signature", "encrypted_content"])?;
        // A Responses client gets another API's signature in `encrypted_content`, after this tag.
        Ok(fields.into_iter().zip(["", "signed:"]).find_map(|(value, tag)| {
            Some((value?, [tag, voided_signature(value?.text().strip_prefix(tag)?)?].concat()))
        }))
    }

    /// The URL of the image in the member `key`, if it holds one.
    pub(super) fn image_url(&self, key: &str, value: Value<'_>, is_in_image: bool) -> Option<String> {
        let media_types = self.object.fields(["media_type", "mimeType", "mime_type"]).ok()?;
        let media_type = text_of(media_types.into_iter().flatten().next());
        let text = value.text();
        let is_image = is_in_image || media_type.starts_with("image/") || text.starts_with("data:image/");
        match key {
            "b64_json" | "partial_image_b64" | "result" => Some(format!("data:image/png;base64,{text}")),
            "data" | "blob" => is_image
                .then(|| format!("data:{media_type};base64,{}", text.replace('-', "+").replace('_', "/"))),
            "file_id" => None,
            _url => (is_image || key == "image_url").then(|| text.into_owned()),
        }
    }

    pub(super) fn is_image(&self) -> bool {
        self.type_name.contains("image")
    }

    pub(super) fn handling(&self, key: &str, value: Value<'_>) -> Result<Handling> {
        let is_string = match value.kind() {
            JsonKind::Null | JsonKind::Bool | JsonKind::Number => return Ok(Handling::Skip),
            JsonKind::String => true,
            JsonKind::Array | JsonKind::Object => false,
        };
        Ok(match key {
            "arguments" | "args" => Handling::Json(TextKind::ToolArguments),
            "reasoning" | "reasoning_content" if repeats_reasoning(self.object, key)? => {
                Handling::RepeatedReasoning
            }
            "reasoning" | "reasoning_content" | "reasoning_details" => {
                Handling::ContentOf(TextKind::Reasoning)
            }
            "output" if self.kind == TextKind::ToolArguments => Handling::ContentOf(TextKind::ToolResult),
            "data" if is_string => (*self.data_handling.get_or_init(|| self.of_data()))?,
            _other if is_string => self.of_string(key, value),
            "variables" if value.children().any(|one| one.field("type").is_ok_and(|name| name.is_some())) => {
                Handling::Variables
            }
            _other => self.of_container(key),
        })
    }

    fn of_string(&self, key: &str, value: Value<'_>) -> Handling {
        match key {
            "signature" | "thoughtSignature" | "thought_signature" => Handling::Signature,
            "encrypted_content" | "encrypted_index" | "encrypted_stdout" => Handling::Skip,
            "b64_json" | "partial_image_b64" => Handling::Unread,
            "result" if self.type_name == "image_generation_call" => Handling::Unread,
            "file_id" if self.kind != TextKind::Assistant && is_identifier(value) => Handling::Unread,
            "name"
                if is_identifier(value)
                    && self.object.field("role").is_ok_and(|role| text_of(role) == "user") =>
            {
                Handling::Values
            }
            "file_data" => Handling::File(FileEncoding::UnknownBase64),
            "image_url" | "file_url" | "document_url" | "audio_url" | "video_url" | "fileUri"
            | "file_uri" => Handling::File(FileEncoding::Url),
            "url" if self.is_media => Handling::File(FileEncoding::Url),
            "type"
            | "role"
            | "name"
            | "namespace"
            | "tool_name"
            | "server_name"
            | "server_label"
            | "status"
            | "phase"
            | "format"
            | "detail"
            | "ttl"
            | "media_type"
            | "mimeType"
            | "mime_type"
            | "language"
            | "outcome"
            | "execution"
            | "finish_reason"
            | "finishReason"
            | "native_finish_reason"
            | "stop_reason"
            | "blockReason"
            | "reason"
            | "category"
            | "probability"
            | "severity"
                if is_identifier(value) =>
            {
                Handling::Skip
            }
            _id if key == "id" || key.ends_with("_id") => Handling::Id,
            _other => Handling::Content,
        }
    }

    fn of_container(&self, key: &str) -> Handling {
        match key {
            "input" | "env" => Handling::Json(TextKind::ToolArguments),
            "response" => Handling::Json(TextKind::ToolResult),
            "variables" | "document" | "attributes" => Handling::Json(self.kind),
            "content" | "output" if self.kind == TextKind::ToolResult => Handling::PartsOrJson,
            "tool_calls" | "executableCode" | "executable_code" => {
                Handling::ContentOf(TextKind::ToolArguments)
            }
            "codeExecutionResult" | "code_execution_result" => Handling::ContentOf(TextKind::ToolResult),
            "tools" => Handling::Setting,
            "source" | "image_url" | "audio_url" | "video_url" | "input_audio" | "audio" | "inlineData"
            | "inline_data" => Handling::Media,
            // llama.cpp repeats the output in `__verbose`.
            "logprobs"
            | "logprobsResult"
            | "logprobs_result"
            | "prompt_logprobs"
            | "token_ids"
            | "prompt_token_ids"
            | "completion_probabilities"
            | "__verbose" => Handling::Tokens,
            _other => Handling::Content,
        }
    }

    fn of_data(&self) -> Result<Handling> {
        let media_types = self.object.fields(["media_type", "mimeType", "mime_type"])?;
        let is_file = self.is_media || media_types.iter().any(Option::is_some);
        let stated =
            media_types.into_iter().flatten().filter_map(|name| FileEncoding::of_type(&name.text())).min();
        Ok(match (&*self.type_name, stated) {
            ("redacted_thinking" | "reasoning.encrypted", _) => Handling::Skip,
            ("" | "base64" | "image" | "audio", _) if is_file => {
                Handling::File(stated.unwrap_or(FileEncoding::MediaBase64))
            }
            // A part of an unknown type that states a binary format.
            (name, Some(binary)) if name != "text" && binary != FileEncoding::TextBase64 => {
                Handling::File(binary)
            }
            _other => Handling::Content,
        })
    }
}

/// Whether the field `key` of a chat message repeats the reasoning of another. Servers write it in up to three.
pub(crate) fn repeats_reasoning(message: Value<'_>, key: &str) -> Result<bool> {
    let [details, content, _plain] =
        message.fields(["reasoning_details", "reasoning_content", "reasoning"])?;
    for detail in items_of(details) {
        if detail.fields(["text", "summary"])?.into_iter().flatten().any(Value::has_text) {
            return Ok(true);
        }
    }
    Ok(key == "reasoning" && content.is_some_and(Value::has_text))
}

/// Whether a string has only the characters of names, ids and base64.
pub(super) fn is_identifier(value: Value<'_>) -> bool {
    has_identifier_form(&value.text())
}

pub(crate) fn has_identifier_form(text: &str) -> bool {
    let is_allowed = |byte: u8| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.' | b':' | b'/' | b'+' | b'=' | b'|')
    };
    text.bytes().all(is_allowed)
}

fn has_numbers(value: Value<'_>) -> bool {
    value.kind() == JsonKind::Number || items_of(Some(value)).any(has_numbers)
}
