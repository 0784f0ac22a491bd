//! What policies need to know of a call's content. It is read from the client's own JSON, so it also covers the parts that
//! conversion drops or cannot read.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use json::{IndexedJson, RawObject};
use wire::catalog::Operation;
use wire::catalog::policy::provider_tools::ProviderTool;

use super::{ParsedCall, provider_tools};
use crate::pipeline::context::NodeContext;
use crate::pipeline::request::CallRequest;
use crate::rejection::Rejection;

/// The kinds of content in a chat request, or in a realtime session so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContentKinds {
    pub(crate) image: bool,
    pub(crate) audio: bool,
    pub(crate) file: bool,
    pub(crate) tools: bool,
    mcp: bool,
    web: bool,
}

impl ContentKinds {
    pub(crate) const fn has(self, tool: ProviderTool) -> bool {
        match tool {
            ProviderTool::Mcp => self.mcp,
            ProviderTool::Web => self.web,
        }
    }

    /// These kinds and those in a request or a realtime event.
    pub(crate) fn with(mut self, json: &IndexedJson) -> Self {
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

impl ParsedCall {
    /// The first use reads the body.
    pub(crate) fn content(&self) -> ContentKinds {
        *self.content.get_or_init(|| {
            let none = ContentKinds::default();
            if self.operation.is_capped() { none.with(self.client_json()) } else { none }
        })
    }

    /// The content that the call's measurements may lack.
    pub(crate) fn unconverted_content(&self) -> ContentKinds {
        if self.foreign.is_some() || self.operation == Operation::Realtime {
            self.content()
        } else {
            ContentKinds::default()
        }
    }

    /// Records what a session's client has sent so far.
    pub(crate) fn set_content(&mut self, content: ContentKinds) {
        self.content = content.into();
    }

    /// The number of messages, with the system content as one.
    pub(crate) const fn message_count(&self) -> usize {
        self.scanned.facts.messages
    }

    /// The call without the providers' tools of one kind.
    pub(crate) async fn without_tools(
        &self,
        node: &NodeContext,
        request: &CallRequest,
        removed: ProviderTool,
    ) -> Result<Box<Self>, Rejection> {
        let mut call = self
            .rewritten(node, request, Arc::new(move |json: &IndexedJson| Ok(remove_tools(json, removed))))
            .await?;
        call.has_lost_tools = true;
        Ok(call)
    }
}

fn remove_tools(json: &IndexedJson, removed: ProviderTool) -> Bytes {
    let left = provider_tools::filter(json, &mut |tool| tool == removed).into_owned();
    // Providers reject a choice among no tools.
    let without_choice =
        RawObject::parse(left.as_bytes()).filter(|body| body.get("tools").is_none()).map(|mut body| {
            body.remove("tool_choice");
            body.write()
        });
    without_choice.unwrap_or_else(|| left.into())
}
