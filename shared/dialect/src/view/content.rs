//! The kinds of content in a request, including the parts that a conversion drops or cannot read.

use std::borrow::Cow;

use bytes::Bytes;
use json::{IndexedJson, RawObject};
use wire::catalog::policy::ProviderTool;

use super::provider_tools;

/// Names of the fields that hold prompts.
pub const PROMPT_FIELDS: [&str; 7] = ["content", "text", "input", "prompt", "query", "documents", "user"];

/// Top-level fields of any API with which a provider runs tools, or keeps or looks up state.
const EFFECT_FIELDS: [&str; 11] = [
    "tools",
    "functions",
    "mcp_servers",
    "web_search_options",
    "container",
    "store",
    "background",
    "conversation",
    "previous_response_id",
    "cachedContent",
    "cached_content",
];

/// The kinds of content in a chat request, or in a realtime session so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContentKinds {
    pub image: bool,
    pub audio: bool,
    pub file: bool,
    pub tools: bool,
    mcp: bool,
    web: bool,
}

impl ContentKinds {
    pub const fn has(self, tool: ProviderTool) -> bool {
        match tool {
            ProviderTool::Mcp => self.mcp,
            ProviderTool::Web => self.web,
        }
    }

    /// These kinds and those in a request or a realtime event.
    pub fn with(mut self, json: &IndexedJson) -> Self {
        provider_tools::filter(json, &mut |tool| {
            match tool {
                ProviderTool::Mcp => self.mcp = true,
                ProviderTool::Web => self.web = true,
            }
            self.tools = true;
            false
        });
        if let Some(request) = json.first_value() {
            request.for_each_string(|keys, string| self.add_string(keys, string));
        }
        self
    }

    fn add_string(&mut self, keys: &[Cow<'_, [u8]>], string: &[u8]) {
        let is_wrapper = |key: &[u8]| matches!(key, b"session" | b"response" | b"generateContentRequest");
        let keys =
            keys.split_first().filter(|(first, _rest)| is_wrapper(first)).map_or(keys, |(_first, rest)| rest);
        let Some(((first, rest), last)) = keys.split_first().zip(keys.last()) else { return };
        self.tools |=
            keys.iter().take(2).any(|key| **key == *b"tools") && matches!(&**first, b"tools" | b"input");
        let is_content = matches!(
            &**first,
            b"messages"
                | b"input"
                | b"contents"
                | b"system"
                | b"systemInstruction"
                | b"system_instruction"
                | b"prompt"
                | b"item"
                | b"type"
        );
        // Below the top, these hold a tool's own data. The variables of a stored prompt may have any name.
        let is_data = |key: &Cow<'_, [u8]>| matches!(&**key, b"input" | b"args" | b"response" | b"tools");
        if !is_content || (**first != *b"prompt" && rest.iter().any(is_data)) {
            return;
        }
        match &**last {
            b"type" => match &*json::string::unquoted(string) {
                b"image"
                | b"input_image"
                | b"image_url"
                | b"computer_screenshot"
                | b"image_generation_call" => self.image = true,
                b"input_audio" | b"audio_url" | b"input_audio_buffer.append" => self.audio = true,
                b"document" | b"input_file" | b"container_upload" => self.file = true,
                _other => {}
            },
            b"mimeType" | b"mime_type" => match json::string::unquoted(string).get(..6) {
                Some(start) if start.eq_ignore_ascii_case(b"image/") => self.image = true,
                Some(start) if start.eq_ignore_ascii_case(b"audio/") => self.audio = true,
                _other => self.file = true,
            },
            _other => {}
        }
    }
}

/// Whether a body sets a field with an effect at its provider.
pub fn may_have_effects(body: &[u8]) -> bool {
    let Some(fields) = RawObject::parse(body) else { return true };
    let mut given = EFFECT_FIELDS.into_iter().filter_map(|name| fields.get(name));
    given.any(|value| !matches!(value, b"false" | b"[]"))
}

/// The request without the providers' tools of one kind.
pub fn remove_tools(json: &IndexedJson, removed: ProviderTool) -> Bytes {
    let left = provider_tools::filter(json, &mut |tool| tool == removed).into_owned();
    // Providers reject a choice among no tools.
    let without_choice =
        RawObject::parse(left.as_bytes()).filter(|body| body.get("tools").is_none()).map(|mut body| {
            body.remove("tool_choice");
            body.write()
        });
    without_choice.unwrap_or_else(|| left.into())
}
