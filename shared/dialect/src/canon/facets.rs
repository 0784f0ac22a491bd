//! Which facets a call uses, for writers that settle every loss before they write.

use std::collections::BTreeSet;

use super::{
    Call, Facet, Fidelity, Format, Losses, Media, MediaKind, Part, Role, Sampling, Source, Thinking,
    ToolChoice, Unfit,
};

type Used = BTreeSet<Facet>;

impl Call {
    /// Tells `losses` of each facet that it uses and a target of this `fidelity` drops.
    ///
    /// # Errors
    /// [`Unfit`] names the first that the target refuses.
    pub(crate) fn meet(
        &self,
        fidelity: impl Fn(Facet) -> Fidelity,
        losses: &mut Losses,
    ) -> Result<(), Unfit> {
        let mut used = Used::new();
        of_turns(self, &mut used);
        of_tools(self, &mut used);
        of_options(self, &mut used);
        of_sampling(&self.sampling, &mut used);
        used.into_iter().try_for_each(|facet| losses.meet(facet, fidelity(facet)).map(drop))
    }
}

fn add<const N: usize>(used: &mut Used, facets: [(Facet, bool); N]) {
    used.extend(facets.into_iter().filter_map(|(facet, is_used)| is_used.then_some(facet)));
}

fn of_turns(call: &Call, used: &mut Used) {
    call.system.iter().for_each(|part| of_part(part, used));
    for turn in &call.turns {
        add(
            used,
            [(Facet::SystemMidway, turn.role == Role::System), (Facet::SpeakerName, turn.name.is_some())],
        );
        turn.parts.iter().for_each(|part| of_part(part, used));
    }
    add(used, [(Facet::Prefill, call.turns.last().is_some_and(|turn| turn.role == Role::Assistant))]);
}

fn of_part(part: &Part, used: &mut Used) {
    add(used, [(Facet::CacheMark, part.is_cached())]);
    match part {
        Part::Text { .. } => {}
        Part::Media(media) => {
            add(used, [(of_media(media), true), (Facet::ImageDetail, media.detail.is_some())]);
        }
        Part::ToolCall(call) => {
            add(used, [(Facet::Tools, true), (Facet::ThoughtSignature, call.signature.is_some())]);
        }
        Part::ToolResult(result) => {
            let media = result.parts.iter().any(|part| matches!(part, Part::Media(_)));
            add(
                used,
                [
                    (Facet::Tools, true),
                    (Facet::ToolResultMedia, media),
                    (Facet::ToolFailed, result.failed == Some(true)),
                ],
            );
            result.parts.iter().for_each(|part| of_part(part, used));
        }
        Part::Thought { signature: None, .. } => used.extend([Facet::ThoughtText]),
        Part::Thought { signature: Some(_), .. } => used.extend([Facet::ThoughtSignature]),
        Part::SealedThought { .. } => used.extend([Facet::SealedThought]),
        Part::Refusal { .. } => used.extend([Facet::Refusal]),
    }
}

/// The facet that media are.
pub(crate) const fn of_media(media: &Media) -> Facet {
    match (media.kind, &media.source) {
        (_, Source::Stored(_)) => Facet::StoredMedia,
        (_, Source::Text(_)) => Facet::FileText,
        (MediaKind::Audio, _) => Facet::Audio,
        (MediaKind::Video, _) => Facet::Video,
        (MediaKind::Image, Source::Bytes(_)) => Facet::ImageBytes,
        (MediaKind::Image, Source::Url(_)) => Facet::ImageUrl,
        (MediaKind::File, Source::Bytes(_)) => Facet::FileBytes,
        (MediaKind::File, Source::Url(_)) => Facet::FileUrl,
    }
}

fn of_tools(call: &Call, used: &mut Used) {
    for tool in &call.tools {
        add(
            used,
            [
                (Facet::Tools, true),
                (Facet::ToolStrict, tool.strict == Some(true)),
                (Facet::CacheMark, tool.cache),
            ],
        );
    }
    used.extend(match &call.tool_choice {
        None | Some(ToolChoice::Auto) => None,
        Some(ToolChoice::None) => Some(Facet::ToolChoiceNone),
        Some(ToolChoice::Any) => Some(Facet::ToolChoiceAny),
        Some(ToolChoice::Named(names)) if names.len() == 1 => Some(Facet::ToolChoiceNamed),
        Some(ToolChoice::Named(_)) => Some(Facet::ToolChoiceSeveral),
    });
    add(used, [(Facet::ParallelTools, call.parallel_tools == Some(false))]);
}

fn of_options(call: &Call, used: &mut Used) {
    used.extend(call.thinking.map(of_thinking));
    add(
        used,
        [
            (Facet::Stops, !call.stops.is_empty()),
            (Facet::JsonObject, call.format == Format::Json),
            (Facet::JsonSchema, matches!(call.format, Format::Schema(_))),
            (Facet::Answers, call.answers > 1),
            (Facet::Logprobs, call.logprobs.is_some()),
            (Facet::User, call.user.is_some()),
            (Facet::Metadata, !call.metadata.is_empty()),
            (Facet::ServiceTier, call.service_tier.is_some()),
        ],
    );
}

/// The facet that a wish for thinking is.
pub(crate) const fn of_thinking(thinking: Thinking) -> Facet {
    match thinking {
        Thinking::Off => Facet::ThinkingOff,
        Thinking::Adaptive => Facet::ThinkingAdaptive,
        Thinking::Effort(_) => Facet::ThinkingEffort,
        Thinking::Budget(_) => Facet::ThinkingBudget,
    }
}

fn of_sampling(sampling: &Sampling, used: &mut Used) {
    add(used, sampling.numbers().map(|(facet, _name, number)| (facet, number.is_some())));
    add(used, [(Facet::LogitBias, !sampling.logit_bias.is_empty())]);
}
