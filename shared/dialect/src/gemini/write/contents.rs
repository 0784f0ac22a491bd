//! Writes the system prompt and the turns as contents. Adjacent turns with the same role are merged.

use std::borrow::Cow;
use std::collections::BTreeMap;

use json::tree::{Json, object};

use crate::canon::{
    ApiFeature, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, MAX_TOOL_NAME_BYTES, ToolCall,
    ToolResult,
};
use crate::gemini::support::feature_support;
use crate::gemini::{GeminiModelProfile, ModelFamily, media, parts};
use crate::history::PLACEHOLDER_SIGNATURE;

/// Returns the parts of the system instruction, and the contents.
pub(super) fn contents<'a>(
    system: &'a [ContentPart],
    turns: &'a [ChatTurn],
    target: GeminiModelProfile,
    losses: &mut LossReport,
) -> Result<(Vec<Json<'a>>, Json<'a>), ConversionError> {
    let contents = Vec::with_capacity(turns.len());
    let mut writer = ContentsWriter { target, losses, calls: BTreeMap::new(), call_count: 0, contents };
    let instructions = writer.instructions(system)?;
    let last = turns.len().saturating_sub(1);
    for (index, turn) in turns.iter().enumerate() {
        if turn.name.is_some() {
            writer.check_feature(ApiFeature::SpeakerName)?;
        }
        match turn.role {
            // A later system message stays in its place, so that the start of the prompt does not change.
            ChatRole::System | ChatRole::User => writer.user(&turn.parts)?,
            ChatRole::Assistant => {
                if index == last {
                    writer.check_feature(ApiFeature::Prefill)?;
                }
                writer.model(&turn.parts)?;
            }
        }
    }
    if writer.contents.is_empty() {
        let field = writer.losses.field_path(ApiFeature::SystemMidway);
        return Err(ConversionError::new(field, "has only system messages; add a user message"));
    }
    let contents = writer.contents.into_iter();
    let contents = contents.map(|content| object! {"role": content.role, "parts": content.parts()});
    Ok((instructions, contents.collect()))
}

/// Builds a Gemini request's `contents` from canonical turns.
struct ContentsWriter<'a, 'l> {
    target: GeminiModelProfile,
    losses: &'l mut LossReport,
    /// The position and name of each tool call so far, by id.
    calls: BTreeMap<&'a str, (usize, &'a str)>,
    call_count: usize,
    contents: Vec<GeminiContent<'a>>,
}

/// One content. Tool results come first, in the order of their calls.
struct GeminiContent<'a> {
    role: &'static str,
    results: Vec<(usize, Json<'a>)>,
    rest: Vec<Json<'a>>,
}

impl<'a> GeminiContent<'a> {
    fn parts(mut self) -> Vec<Json<'a>> {
        if self.results.is_empty() {
            return self.rest;
        }
        self.results.sort_by_key(|(place, _result)| *place);
        let mut parts = Vec::with_capacity(self.results.len() + self.rest.len());
        parts.extend(self.results.into_iter().map(|(_place, result)| result));
        parts.append(&mut self.rest);
        parts
    }
}

impl<'a> ContentsWriter<'a, '_> {
    fn check_feature(&mut self, feature: ApiFeature) -> Result<bool, ConversionError> {
        self.losses.check_feature(feature, feature_support(feature))
    }

    fn check_cache_mark(&mut self, cache: bool) -> Result<(), ConversionError> {
        if cache {
            self.check_feature(ApiFeature::CacheMark)?;
        }
        Ok(())
    }

    /// Returns the last content if it is the user's, or else starts a new one.
    fn user_content(&mut self) -> &mut GeminiContent<'a> {
        if self.contents.last().is_none_or(|content| content.role != "user") {
            self.contents.push(GeminiContent { role: "user", results: Vec::new(), rest: Vec::new() });
        }
        let last = self.contents.len().saturating_sub(1);
        #[expect(clippy::indexing_slicing, reason = "an element was just pushed if there was none")]
        &mut self.contents[last]
    }

    /// Writes system instructions, which must be text.
    fn instructions(&mut self, parts: &'a [ContentPart]) -> Result<Vec<Json<'a>>, ConversionError> {
        let mut texts = Vec::new();
        for part in parts {
            let ContentPart::Text { text, cache } = part else {
                let feature = if let ContentPart::Media(media) = part {
                    media::facet(media)
                } else {
                    ApiFeature::Tools
                };
                let message = "is in the system prompt, which must be text only for this model's API";
                return Err(ConversionError::new(self.losses.field_path(feature), message));
            };
            self.check_cache_mark(*cache)?;
            texts.push(parts::text(text));
        }
        Ok(texts)
    }

    fn user(&mut self, parts: &'a [ContentPart]) -> Result<(), ConversionError> {
        for part in parts {
            match part {
                ContentPart::Text { text, cache } => {
                    self.check_cache_mark(*cache)?;
                    // The API rejects empty text next to other parts.
                    if !text.is_empty() || parts.len() == 1 {
                        self.user_content().rest.push(parts::text(text));
                    }
                }
                ContentPart::Media(media) => {
                    let part = media::write(media, self.losses)?.into();
                    self.user_content().rest.push(part);
                }
                ContentPart::ToolResult(result) => self.result(result)?,
                ContentPart::ToolCall(_)
                | ContentPart::Reasoning { .. }
                | ContentPart::EncryptedReasoning { .. }
                | ContentPart::Refusal { .. } => return Err(self.misplaced_part_error()),
            }
        }
        Ok(())
    }

    fn misplaced_part_error(&self) -> ConversionError {
        ConversionError::new(
            self.losses.field_path(ApiFeature::Tools),
            "contains a part that is not allowed for its role",
        )
    }

    fn result(&mut self, result: &'a ToolResult) -> Result<(), ConversionError> {
        let ToolResult { id, name, parts, failed, cache } = result;
        self.check_cache_mark(*cache)?;
        if *failed == Some(true) {
            self.check_feature(ApiFeature::ToolFailed)?;
        }
        let known = self.calls.get(id.as_str());
        let place = known.map_or(usize::MAX, |(place, _name)| *place);
        let name = known.map_or(name.as_str(), |(_place, name)| *name);
        if name.is_empty() {
            let field = self.losses.field_path(ApiFeature::Tools);
            return Err(ConversionError::new(
                field,
                format!("has a result for `{id}`, which matches no earlier tool call"),
            ));
        }
        if name.len() > MAX_TOOL_NAME_BYTES {
            let hint =
                format!("has a call whose name is longer than {MAX_TOOL_NAME_BYTES} bytes; shorten it");
            return Err(ConversionError::new(self.losses.field_path(ApiFeature::Tools), hint));
        }
        let key = if *failed == Some(true) { "error" } else { "output" };
        let (text, media_parts) = self.split_tool_output(parts)?;
        let response = match self.target.no_ids {
            true => object! {"name": name, "response": object! {key: text}},
            false => object! {"id": id, "name": name, "response": object! {key: text}},
        };
        let content = self.user_content();
        content.results.push((place, object! {"functionResponse": response}));
        content.rest.extend(media_parts);
        Ok(())
    }

    /// Splits a tool's output into its text and its media, which are sent next to the result.
    fn split_tool_output(
        &mut self,
        parts: &'a [ContentPart],
    ) -> Result<(Cow<'a, str>, Vec<Json<'a>>), ConversionError> {
        if let [ContentPart::Text { text, cache: false }] = parts {
            return Ok((text.into(), Vec::new()));
        }
        let mut texts = Vec::new();
        let mut media_parts = Vec::new();
        for part in parts {
            match part {
                ContentPart::Text { text, cache } => {
                    self.check_cache_mark(*cache)?;
                    texts.push(text.as_str());
                }
                ContentPart::Media(media) => {
                    self.check_feature(ApiFeature::ToolResultMedia)?;
                    media_parts.push(media::write(media, self.losses)?.into());
                }
                ContentPart::ToolCall(_)
                | ContentPart::ToolResult(_)
                | ContentPart::Reasoning { .. }
                | ContentPart::EncryptedReasoning { .. }
                | ContentPart::Refusal { .. } => return Err(self.misplaced_part_error()),
            }
        }
        let text = if let [only] = texts[..] { only.into() } else { texts.join("\n").into() };
        Ok((text, media_parts))
    }

    fn model(&mut self, parts: &'a [ContentPart]) -> Result<(), ConversionError> {
        let mut model_parts = Vec::with_capacity(parts.len());
        let mut called = false;
        for part in parts {
            match part {
                ContentPart::Text { text, cache } => {
                    self.check_cache_mark(*cache)?;
                    if !text.is_empty() {
                        model_parts.push(parts::text(text));
                    }
                }
                ContentPart::Media(media) => model_parts.push(media::write(media, self.losses)?.into()),
                ContentPart::ToolCall(call) => {
                    model_parts.push(self.call(call, !called)?);
                    called = true;
                }
                ContentPart::Reasoning { text, signature } => {
                    let signed = signature.is_some();
                    let feature = if signed { ApiFeature::ThoughtSignature } else { ApiFeature::ThoughtText };
                    if self.check_feature(feature)? {
                        parts::add_reasoning(&mut model_parts, text, signature.as_deref());
                    }
                }
                ContentPart::EncryptedReasoning { data: _ } => {
                    self.check_feature(ApiFeature::SealedThought)?;
                }
                ContentPart::Refusal { text } => {
                    if self.check_feature(ApiFeature::Refusal)? {
                        model_parts.push(parts::text(text));
                    }
                }
                ContentPart::ToolResult(_) => return Err(self.misplaced_part_error()),
            }
        }
        match self.contents.last_mut() {
            _any if model_parts.is_empty() => {}
            Some(last) if last.role == "model" => last.rest.extend(model_parts),
            Some(_) | None => {
                self.contents.push(GeminiContent { role: "model", results: Vec::new(), rest: model_parts });
            }
        }
        Ok(())
    }

    /// Writes a tool call. Only the first call of a turn needs a signature.
    fn call(&mut self, call: &'a ToolCall, first: bool) -> Result<Json<'a>, ConversionError> {
        let ToolCall { id, name, arguments, signature, cache } = call;
        self.check_cache_mark(*cache)?;
        if signature.is_some() {
            self.check_feature(ApiFeature::ThoughtSignature)?;
        }
        self.calls.insert(id, (self.call_count, name));
        self.call_count += 1;
        let given = (!self.target.no_ids).then_some(id.as_str());
        let Some(part) = parts::call(given, name, arguments) else {
            let field = self.losses.field_path(ApiFeature::Tools);
            let message = format!("has a call of `{name}` whose arguments are not a JSON object");
            return Err(ConversionError::new(field, message));
        };
        let unsigned = (first && self.target.family != ModelFamily::Budgets).then_some(PLACEHOLDER_SIGNATURE);
        Ok(parts::with_signature(part, signature.as_deref().or(unsigned)))
    }
}
