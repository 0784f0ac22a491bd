//! Writes the parts of a turn as Bedrock content blocks.

use base::base64;
use serde_json::{Value, json};

use crate::adapter::values::object;
use crate::canon::{
    ApiFeature, ContentPart, ConversionError, LossReport, Media, MediaKind, MediaSource, ToolCall,
    ToolResult, media_feature,
};

pub(super) const SEND_BYTES: &str = "is not fetched by this model's API; send the bytes";

/// Formats whose name differs from the subtype of their media type.
const FORMATS: [(&str, &str); 11] = [
    ("jpg", "jpeg"),
    ("plain", "txt"),
    ("markdown", "md"),
    ("msword", "doc"),
    ("vnd.ms-excel", "xls"),
    ("vnd.openxmlformats-officedocument.wordprocessingml.document", "docx"),
    ("vnd.openxmlformats-officedocument.spreadsheetml.sheet", "xlsx"),
    ("quicktime", "mov"),
    ("x-matroska", "mkv"),
    ("3gpp", "three_gp"),
    ("x-wav", "wav"),
];

/// Writes the blocks of one call.
pub(super) struct BedrockBlockWriter<'a> {
    pub(super) losses: &'a mut LossReport,
    /// Number of documents so far. Each needs a unique name.
    pub(super) documents: usize,
}

pub(super) fn cache_point() -> Value {
    json!({"cachePoint": {"type": "default"}})
}

impl BedrockBlockWriter<'_> {
    pub(super) fn write_parts(&mut self, parts: &[ContentPart]) -> Result<Vec<Value>, ConversionError> {
        let mut blocks = Vec::new();
        for part in parts {
            if let Some(block) = self.block(part)? {
                blocks.push(block);
                blocks.extend(part.is_cached().then(cache_point));
            }
        }
        Ok(blocks)
    }

    fn block(&mut self, part: &ContentPart) -> Result<Option<Value>, ConversionError> {
        Ok(Some(match part {
            // The API refuses blank text.
            ContentPart::Text { text, .. } | ContentPart::Refusal { text } if text.trim().is_empty() => {
                return Ok(None);
            }
            ContentPart::Text { text, .. } | ContentPart::Refusal { text } => json!({"text": text}),
            ContentPart::Media(media) => self.media(media)?,
            ContentPart::ToolCall(call) => self.tool_use(call)?,
            ContentPart::ToolResult(result) => self.tool_result(result)?,
            ContentPart::Reasoning { signature: None, .. } => return Ok(None),
            ContentPart::Reasoning { text, signature } => {
                json!({"reasoningContent": {"reasoningText": {"text": text, "signature": signature}}})
            }
            ContentPart::EncryptedReasoning { data } => {
                json!({"reasoningContent": {"redactedContent": data}})
            }
        }))
    }

    fn media(&mut self, media: &Media) -> Result<Value, ConversionError> {
        let invalid = |why| ConversionError::new(self.losses.field_path(media_feature(media)), why);
        let source = match &media.source {
            MediaSource::Bytes(bytes) => object([("bytes", base64::encode(bytes).into())]),
            MediaSource::Text(text) => return Ok(json!({"text": text})),
            MediaSource::Url(_) | MediaSource::Stored(_) => return Err(invalid(SEND_BYTES)),
        };
        let subtype = media.media_type.as_ref().and_then(|kind| kind.split(['/', ';']).nth(1));
        let subtype =
            subtype.ok_or_else(|| invalid("has no media type, which this model's API needs; give one"))?;
        let format =
            FORMATS.iter().find(|(of, _format)| *of == subtype).map_or(subtype, |(_of, format)| format);
        let (kind, name) = match media.kind {
            MediaKind::Image => ("image", None),
            MediaKind::Audio => ("audio", None),
            MediaKind::Video => ("video", None),
            MediaKind::File => ("document", Some(self.document_name(media))),
        };
        Ok(object([(kind, object([("format", json!(format)), ("name", json!(name)), ("source", source)]))]))
    }

    /// Returns a unique name made of letters, digits and hyphens.
    fn document_name(&mut self, media: &Media) -> String {
        self.documents = self.documents.saturating_add(1);
        let given = media.name.as_deref().unwrap_or("document").chars().take(100);
        let name: String =
            given.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
        format!("{name}-{}", self.documents)
    }

    fn tool_use(&mut self, call: &ToolCall) -> Result<Value, ConversionError> {
        if call.signature.is_some() {
            self.losses.drop(
                self.losses.field_path(ApiFeature::ThoughtSignature),
                "this API has no signatures on tool calls",
            );
        }
        let invalid = |_no_json| {
            ConversionError::new(
                self.losses.field_path(ApiFeature::Tools),
                "has an earlier call whose arguments are not valid JSON; fix that message",
            )
        };
        let input: Value = serde_json::from_str(&call.arguments).map_err(invalid)?;
        Ok(json!({"toolUse": {"toolUseId": call.id, "name": call.name, "input": input}}))
    }

    fn tool_result(&mut self, result: &ToolResult) -> Result<Value, ConversionError> {
        let content =
            result.parts.iter().filter_map(|part| self.block(part).transpose()).collect::<Result<_, _>>()?;
        let status = (result.failed == Some(true)).then_some("error");
        let result =
            object([("toolUseId", json!(result.id)), ("content", content), ("status", json!(status))]);
        Ok(object([("toolResult", result)]))
    }
}
