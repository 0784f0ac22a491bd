//! Packs the reasoning that leads to a tool call into one string, for clients that send back nothing else.
//!
//! Many chat clients drop unknown fields but keep the id of a tool call, and Gemini CLI drops thoughts but keeps the
//! signature of a function call. A bundle is base64, which both fields accept.

use base::base64;
use serde::{Deserialize, Serialize};

use crate::canon::{ChatTurn, ContentPart};

/// The first bytes of a bundle, and their base64.
const MAGIC: &[u8] = b"portolan:";
pub(super) const MARKER: &str = "cG9ydG9sYW46";

/// Separates a tool call's own id from the bundle.
const ID_SEPARATOR: &str = "__";

/// Signed reasoning, and the signature of the tool call that follows it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReasoningBundle {
    /// The text and signature of each part. Encrypted reasoning has no text.
    #[serde(rename = "r", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) reasoning: Vec<(Option<String>, String)>,
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub(super) call_signature: Option<String>,
}

impl ReasoningBundle {
    pub(super) const fn is_empty(&self) -> bool {
        self.reasoning.is_empty() && self.call_signature.is_none()
    }

    /// Returns the bundle as a Gemini `thoughtSignature`.
    pub(super) fn to_signature(&self) -> String {
        base64::encode(self.to_bytes())
    }

    /// Appends the bundle to the id of a tool call.
    pub(super) fn append_to_id(&self, id: &mut String) {
        id.push_str(ID_SEPARATOR);
        id.push_str(&base64::encode_url(self.to_bytes()));
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        // Serializing strings cannot fail.
        serde_json::to_writer(&mut bytes, self).ok();
        bytes
    }

    /// Reads a bundle in either base64 alphabet, since Google's clients re-encode signatures. `None` if the text is not
    /// a bundle; one that the client damaged or truncated reads as empty.
    pub(super) fn read(text: &str) -> Option<Self> {
        let encoded = text.strip_prefix(MARKER)?.trim_end_matches('=').replace('+', "-").replace('/', "_");
        let bytes = base64::decode_url(encoded).unwrap_or_default();
        Some(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    pub(super) fn into_parts(self) -> (Vec<ContentPart>, Option<String>) {
        let part = |(text, value)| match text {
            Some(text) => ContentPart::Reasoning { text, signature: Some(value) },
            None => ContentPart::EncryptedReasoning { data: value },
        };
        (self.reasoning.into_iter().map(part).collect(), self.call_signature)
    }
}

/// Splits an id that carries a bundle into the tool call's own id and the bundle's text.
pub(super) fn split_id(id: &str) -> Option<(&str, &str)> {
    let (own, bundle) = id.split_at_checked(memchr::memmem::find(id.as_bytes(), MARKER.as_bytes())?)?;
    Some((own.strip_suffix(ID_SEPARATOR).filter(|own| !own.is_empty())?, bundle))
}

/// Passes the text and signature of each reasoning part that a tool call id or a signature carries to `edit`, which may
/// return another text and then change the signature. Returns the new id or signature if a text changed.
///
/// # Errors
/// The first error of `edit`.
pub fn edit_bundled_reasoning<E>(
    carrier: &str,
    mut edit: impl FnMut(&str, &mut String) -> Result<Option<String>, E>,
) -> Result<Option<String>, E> {
    let (own_id, encoded) = split_id(carrier).unwrap_or(("", carrier));
    let Some(mut bundle) = ReasoningBundle::read(encoded) else { return Ok(None) };
    let mut is_changed = false;
    for (text, signature) in &mut bundle.reasoning {
        if let Some(text) = text
            && let Some(edited) = edit(text, signature)?
        {
            *text = edited;
            is_changed = true;
        }
    }
    if !is_changed || own_id.is_empty() {
        return Ok(is_changed.then(|| bundle.to_signature()));
    }
    let mut id = own_id.to_owned();
    bundle.append_to_id(&mut id);
    Ok(Some(id))
}

/// Replaces the bundles in a turn by their content. They take precedence over the copies of the reasoning that the
/// client displayed.
pub(super) fn unpack(turn: &mut ChatTurn) {
    let mut found = Vec::new();
    for (at, part) in turn.parts.iter_mut().enumerate() {
        let reasoning = match part {
            ContentPart::ToolCall(call) => {
                let in_id =
                    split_id(&call.id).map(|(own, bundle)| (own.len(), ReasoningBundle::read(bundle)));
                let bundle = match in_id {
                    Some((own, bundle)) => {
                        call.id.truncate(own);
                        bundle
                    }
                    None => take_bundle(&mut call.signature),
                };
                let Some((reasoning, signature)) = bundle.map(ReasoningBundle::into_parts) else { continue };
                call.signature = signature.or_else(|| call.signature.take());
                reasoning
            }
            ContentPart::Reasoning { signature, .. } => {
                take_bundle(signature).map(|bundle| bundle.into_parts().0).unwrap_or_default()
            }
            ContentPart::ToolResult(result) => {
                result.id.truncate(split_id(&result.id).map_or(result.id.len(), |(own, _bundle)| own.len()));
                continue;
            }
            _other => continue,
        };
        if !reasoning.is_empty() {
            // Claude requires a turn to begin with its reasoning.
            found.push((if found.is_empty() { 0 } else { at }, reasoning));
        }
    }
    if found.is_empty() {
        return;
    }
    let mut found = found.into_iter().peekable();
    for (at, part) in std::mem::take(&mut turn.parts).into_iter().enumerate() {
        turn.parts.extend(found.next_if(|(place, _)| *place == at).into_iter().flat_map(|(_, parts)| parts));
        turn.parts.extend(Some(part).filter(|part| !part.is_reasoning()));
    }
}

fn take_bundle(signature: &mut Option<String>) -> Option<ReasoningBundle> {
    let bundle = ReasoningBundle::read(signature.as_deref()?)?;
    *signature = None;
    Some(bundle)
}
