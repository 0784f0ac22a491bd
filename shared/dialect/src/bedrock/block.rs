//! Parts of a turn as content blocks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::adapter::json::object;
use crate::canon::{Facet, Losses, Media, MediaKind, Part, Source, ToolCall, ToolResult, Unfit, of_media};

pub(super) const SEND_BYTES: &str = "is not fetched by this model's API; send the bytes";

/// Formats that are not called as the subtype of their media type.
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
pub(super) struct Blocks<'a> {
    pub(super) losses: &'a mut Losses,
    /// So far; each needs a name of its own.
    pub(super) documents: usize,
}

pub(super) fn cache_point() -> Value {
    json!({"cachePoint": {"type": "default"}})
}

impl Blocks<'_> {
    pub(super) fn of(&mut self, parts: &[Part]) -> Result<Vec<Value>, Unfit> {
        let mut blocks = Vec::new();
        for part in parts {
            if let Some(block) = self.block(part)? {
                blocks.push(block);
                blocks.extend(part.is_cached().then(cache_point));
            }
        }
        Ok(blocks)
    }

    fn block(&mut self, part: &Part) -> Result<Option<Value>, Unfit> {
        Ok(Some(match part {
            // The API refuses blank text.
            Part::Text { text, .. } | Part::Refusal { text } if text.trim().is_empty() => return Ok(None),
            Part::Text { text, .. } | Part::Refusal { text } => json!({"text": text}),
            Part::Media(media) => self.media(media)?,
            Part::ToolCall(call) => self.tool_use(call)?,
            Part::ToolResult(result) => self.tool_result(result)?,
            Part::Thought { signature: None, .. } => return Ok(None),
            Part::Thought { text, signature } => {
                json!({"reasoningContent": {"reasoningText": {"text": text, "signature": signature}}})
            }
            Part::SealedThought { data } => json!({"reasoningContent": {"redactedContent": data}}),
        }))
    }

    fn media(&mut self, media: &Media) -> Result<Value, Unfit> {
        let unfit = |why| Unfit::new(self.losses.field(of_media(media)), why);
        let source = match &media.source {
            Source::Bytes(bytes) => object([("bytes", STANDARD.encode(bytes).into())]),
            Source::Text(text) => return Ok(json!({"text": text})),
            Source::Url(_) | Source::Stored(_) => return Err(unfit(SEND_BYTES)),
        };
        let subtype = media.media_type.as_ref().and_then(|kind| kind.split(['/', ';']).nth(1));
        let subtype =
            subtype.ok_or_else(|| unfit("has no media type, which this model's API needs; give one"))?;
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

    /// Of letters, digits and hyphens, and like no other.
    fn document_name(&mut self, media: &Media) -> String {
        self.documents = self.documents.saturating_add(1);
        let given = media.name.as_deref().unwrap_or("document").chars().take(100);
        let name: String =
            given.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
        format!("{name}-{}", self.documents)
    }

    fn tool_use(&mut self, call: &ToolCall) -> Result<Value, Unfit> {
        if call.signature.is_some() {
            self.losses
                .drop(self.losses.field(Facet::ThoughtSignature), "calls of tools have none in this API");
        }
        let unfit = |_no_json| {
            Unfit::new(
                self.losses.field(Facet::Tools),
                "were called with arguments that are no JSON; mend that turn",
            )
        };
        let input: Value = serde_json::from_str(&call.arguments).map_err(unfit)?;
        Ok(json!({"toolUse": {"toolUseId": call.id, "name": call.name, "input": input}}))
    }

    fn tool_result(&mut self, result: &ToolResult) -> Result<Value, Unfit> {
        let content =
            result.parts.iter().filter_map(|part| self.block(part).transpose()).collect::<Result<_, _>>()?;
        let status = (result.failed == Some(true)).then_some("error");
        let result =
            object([("toolUseId", json!(result.id)), ("content", content), ("status", json!(status))]);
        Ok(object([("toolResult", result)]))
    }
}
