//! What policies need to know of a call's content. It is read from the client's own JSON, so it also covers the parts that
//! conversion drops or cannot read.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use dialect::canon::ToolChoice;
use dialect::view::{self, ContentKinds, remove_tools};
use edge_front::rejection::Rejection;
use json::IndexedJson;
use wire::catalog::policy::ProviderTool;
use wire::catalog::{CallFeature, Operation};

use super::foreign::ForeignCall;
use super::{FeatureUse, ParsedCall};
use crate::context::NodeContext;
use crate::request::CallRequest;

impl ParsedCall {
    /// The first use reads the body.
    pub fn content(&self) -> ContentKinds {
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
    pub fn set_content(&mut self, content: ContentKinds) {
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
    pub fn dependence_on(&self, feature: CallFeature) -> Option<FeatureUse> {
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
    pub fn uses(&self, feature: CallFeature) -> Option<FeatureUse> {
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
    pub fn disable_features(&mut self, features: &BTreeSet<CallFeature>) {
        self.disabled_features.extend(features);
        self.update_variants();
    }

    pub const fn disabled_features(&self) -> &BTreeSet<CallFeature> {
        &self.disabled_features
    }

    /// The body for a shadow copy, in the client's API, unless the call has tools, media or input that its provider looks
    /// up. A provider runs some tools itself, and a copy must have no effect.
    pub fn body_to_copy(&self) -> Option<&Bytes> {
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
    pub fn may_have_effects(&self) -> bool {
        view::may_have_effects(self.client_body())
    }
}
