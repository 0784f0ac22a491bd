//! Which tool each result is of, in APIs whose results name their call by its id alone.

use std::collections::BTreeMap;

use super::{ChatTurn, ContentPart};

/// Longest name that is copied to results, in bytes: several times what providers take. Without a bound, one long name and many
/// results would take memory by the square of the body's length.
pub(crate) const MAX_TOOL_NAME_BYTES: usize = 512;

/// Gives each result the name of the latest call of its id before it, in one pass.
pub(crate) fn fill_tool_result_names(turns: &mut [ChatTurn]) {
    let mut names = BTreeMap::new();
    for part in turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        match part {
            ContentPart::ToolCall(call) => {
                names.insert(call.id.as_str(), call.name.as_str());
            }
            ContentPart::ToolResult(result) => {
                let name = names.get(result.id.as_str()).filter(|name| name.len() <= MAX_TOOL_NAME_BYTES);
                result.name = name.copied().unwrap_or_default().to_owned();
            }
            ContentPart::Text { .. }
            | ContentPart::Media(_)
            | ContentPart::Reasoning { .. }
            | ContentPart::EncryptedReasoning { .. }
            | ContentPart::Refusal { .. } => {}
        }
    }
}
