//! What policies need to know of a call's content. It is read from the client's own JSON, so it also covers the parts that
//! conversion drops or cannot read.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use dialect::canon::ToolChoice;
use json::{IndexedJson, RawObject};
use serde_json::value::RawValue;
use wire::catalog::policy::provider_tools::ProviderTool;
use wire::catalog::{CallFeature, Operation};

use super::foreign::ForeignCall;
use super::{FeatureUse, ParsedCall, provider_tools};
use crate::pipeline::context::NodeContext;
use crate::pipeline::request::CallRequest;
use crate::rejection::Rejection;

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

    /// The call's use of a feature that is to be disabled. Unlike [`Self::uses`], this may parse the body.
    pub(crate) fn dependence_on(&self, feature: CallFeature) -> Option<FeatureUse> {
        let Some(foreign) = &self.foreign else { return self.uses(feature) };
        let forces_tool = foreign.chat().is_some_and(|call| {
            matches!(call.tool_choice, Some(ToolChoice::Any | ToolChoice::Named(_)))
                || call.search.as_ref().is_some_and(|search| search.is_forced)
        });
        // Features are removed from the canonical call, and a request without one may use any.
        if foreign.conversion_error().is_some() || (feature == CallFeature::Tools && forces_tool) {
            Some(FeatureUse::Required)
        } else {
            self.uses(feature)
        }
    }

    /// The call's use of a feature, as far as its scan shows.
    pub(crate) fn uses(&self, feature: CallFeature) -> Option<FeatureUse> {
        let uses = &self.scanned.uses;
        match feature {
            CallFeature::Tools if uses.needs_tool => Some(FeatureUse::Required),
            CallFeature::Tools if uses.tools => Some(FeatureUse::Optional),
            CallFeature::Choices if uses.choices && self.operation != Operation::Chat => {
                Some(FeatureUse::Required)
            }
            CallFeature::Choices if uses.choices => Some(FeatureUse::Optional),
            CallFeature::Reasoning if uses.reasoning => Some(FeatureUse::Optional),
            CallFeature::Images if uses.images => Some(FeatureUse::Required),
            CallFeature::Audio if uses.audio => Some(FeatureUse::Required),
            CallFeature::Tools
            | CallFeature::Choices
            | CallFeature::Reasoning
            | CallFeature::Images
            | CallFeature::Audio => self.variants.iter().find_map(|variant| variant.call.uses(feature)),
        }
    }

    /// Disables these features for the rest of the call, as a budget's threshold does.
    pub(crate) fn disable_features(&mut self, features: &BTreeSet<CallFeature>) {
        self.disabled_features.extend(features);
        self.update_variants();
    }

    pub(crate) const fn disabled_features(&self) -> &BTreeSet<CallFeature> {
        &self.disabled_features
    }

    /// The body for a shadow copy, in the client's API, unless the call has tools, media or input that its provider looks
    /// up. A provider runs some tools itself, and a copy must have no effect.
    pub(crate) fn body_to_copy(&self) -> Option<&Bytes> {
        let is_text = matches!(
            self.operation,
            Operation::Chat
                | Operation::Completions
                | Operation::Embeddings
                | Operation::Rerank
                | Operation::Moderations
        );
        let facts = &self.scanned.facts;
        let is_plain = [CallFeature::Tools, CallFeature::Images, CallFeature::Audio]
            .into_iter()
            .all(|feature| self.uses(feature).is_none())
            && self.attachment.is_none()
            && !self.is_compaction()
            && facts.files == 0
            && facts.unbounded.is_none()
            && !self.priced().has_stored_input()
            && !self.foreign.as_deref().is_some_and(ForeignCall::has_opaque_content);
        (is_text && is_plain).then(|| self.client_body())
    }

    /// Whether the body sets a field with an effect at its provider, even one that conversion would drop. This reads all
    /// of the body.
    pub(crate) fn may_have_effects(&self) -> bool {
        let Ok(fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(self.client_body()) else {
            return true;
        };
        let mut given = EFFECT_FIELDS.into_iter().filter_map(|name| fields.get(name));
        given.any(|value| !matches!(value.get(), "null" | "false" | "[]"))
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
