//! Collects the features that a call uses, for writers that determine all losses before writing.

use std::collections::BTreeSet;

use super::{
    ApiFeature, ChatCall, ChatRole, ContentPart, ConversionError, FeatureSupport, LossReport, Media,
    MediaKind, MediaSource, ReasoningConfig, ResponseFormat, SamplingParams, ToolChoice,
};

type FeatureSet = BTreeSet<ApiFeature>;

impl ChatCall {
    /// Records in `losses` each feature that the call uses and that `support` drops.
    ///
    /// # Errors
    /// [`ConversionError`] for the first feature that the upstream's API rejects.
    pub(crate) fn check_features(
        &self,
        support: impl Fn(ApiFeature) -> FeatureSupport,
        losses: &mut LossReport,
    ) -> Result<(), ConversionError> {
        let mut used = FeatureSet::new();
        collect_from_turns(self, &mut used);
        collect_from_tools(self, &mut used);
        collect_from_options(self, &mut used);
        collect_from_sampling(&self.sampling, &mut used);
        used.into_iter().try_for_each(|feature| losses.check_feature(feature, support(feature)).map(drop))
    }
}

fn add<const N: usize>(used: &mut FeatureSet, features: [(ApiFeature, bool); N]) {
    used.extend(features.into_iter().filter_map(|(feature, is_used)| is_used.then_some(feature)));
}

fn collect_from_turns(call: &ChatCall, used: &mut FeatureSet) {
    call.system.iter().for_each(|part| collect_from_part(part, used));
    for turn in &call.turns {
        add(
            used,
            [
                (ApiFeature::SystemMidway, turn.role == ChatRole::System),
                (ApiFeature::SpeakerName, turn.name.is_some()),
            ],
        );
        turn.parts.iter().for_each(|part| collect_from_part(part, used));
    }
    add(
        used,
        [(ApiFeature::Prefill, call.turns.last().is_some_and(|turn| turn.role == ChatRole::Assistant))],
    );
}

fn collect_from_part(part: &ContentPart, used: &mut FeatureSet) {
    add(used, [(ApiFeature::CacheMark, part.is_cached())]);
    match part {
        ContentPart::Text { .. } => {}
        ContentPart::Media(media) => {
            add(used, [(media_feature(media), true), (ApiFeature::ImageDetail, media.detail.is_some())]);
        }
        ContentPart::ToolCall(call) => {
            add(used, [(ApiFeature::Tools, true), (ApiFeature::ThoughtSignature, call.signature.is_some())]);
        }
        ContentPart::ToolResult(result) => {
            let media = result.parts.iter().any(|part| matches!(part, ContentPart::Media(_)));
            add(
                used,
                [
                    (ApiFeature::Tools, true),
                    (ApiFeature::ToolResultMedia, media),
                    (ApiFeature::ToolFailed, result.failed == Some(true)),
                ],
            );
            result.parts.iter().for_each(|part| collect_from_part(part, used));
        }
        ContentPart::Reasoning { signature: None, .. } => used.extend([ApiFeature::ThoughtText]),
        ContentPart::Reasoning { signature: Some(_), .. } => used.extend([ApiFeature::ThoughtSignature]),
        ContentPart::EncryptedReasoning { .. } => used.extend([ApiFeature::SealedThought]),
        ContentPart::Refusal { .. } => used.extend([ApiFeature::Refusal]),
    }
}

/// Returns the feature that a media part requires.
pub(crate) const fn media_feature(media: &Media) -> ApiFeature {
    match (media.kind, &media.source) {
        (_, MediaSource::Stored(_)) => ApiFeature::StoredMedia,
        (_, MediaSource::Text(_)) => ApiFeature::FileText,
        (MediaKind::Audio, _) => ApiFeature::Audio,
        (MediaKind::Video, _) => ApiFeature::Video,
        (MediaKind::Image, MediaSource::Bytes(_)) => ApiFeature::ImageBytes,
        (MediaKind::Image, MediaSource::Url(_)) => ApiFeature::ImageUrl,
        (MediaKind::File, MediaSource::Bytes(_)) => ApiFeature::FileBytes,
        (MediaKind::File, MediaSource::Url(_)) => ApiFeature::FileUrl,
    }
}

fn collect_from_tools(call: &ChatCall, used: &mut FeatureSet) {
    for tool in &call.tools {
        add(
            used,
            [
                (ApiFeature::Tools, true),
                (ApiFeature::ToolStrict, tool.strict == Some(true)),
                (ApiFeature::CacheMark, tool.cache),
            ],
        );
    }
    used.extend(match &call.tool_choice {
        None | Some(ToolChoice::Auto) => None,
        Some(ToolChoice::None) => Some(ApiFeature::ToolChoiceNone),
        Some(ToolChoice::Any) => Some(ApiFeature::ToolChoiceAny),
        Some(ToolChoice::Named(names)) if names.len() == 1 => Some(ApiFeature::ToolChoiceNamed),
        Some(ToolChoice::Named(_)) => Some(ApiFeature::ToolChoiceSeveral),
    });
    add(used, [(ApiFeature::ParallelTools, call.parallel_tools == Some(false))]);
}

fn collect_from_options(call: &ChatCall, used: &mut FeatureSet) {
    used.extend(call.thinking.map(reasoning_feature));
    add(
        used,
        [
            (ApiFeature::Stops, !call.stops.is_empty()),
            (ApiFeature::JsonObject, call.format == ResponseFormat::Json),
            (ApiFeature::JsonSchema, matches!(call.format, ResponseFormat::Schema(_))),
            (ApiFeature::Answers, call.choice_count > 1),
            (ApiFeature::Logprobs, call.logprobs.is_some()),
            (ApiFeature::User, call.user.is_some()),
            (ApiFeature::Metadata, !call.metadata.is_empty()),
            (ApiFeature::ServiceTier, call.service_tier.is_some()),
        ],
    );
}

/// Returns the feature that a reasoning setting requires.
pub(crate) const fn reasoning_feature(thinking: ReasoningConfig) -> ApiFeature {
    match thinking {
        ReasoningConfig::Off => ApiFeature::ThinkingOff,
        ReasoningConfig::Adaptive => ApiFeature::ThinkingAdaptive,
        ReasoningConfig::Effort(_) => ApiFeature::ThinkingEffort,
        ReasoningConfig::Budget(_) => ApiFeature::ThinkingBudget,
    }
}

fn collect_from_sampling(sampling: &SamplingParams, used: &mut FeatureSet) {
    add(used, sampling.numbers().map(|(feature, _name, number)| (feature, number.is_some())));
    add(used, [(ApiFeature::LogitBias, !sampling.logit_bias.is_empty())]);
}
