//! Which tool each result is of, in APIs whose results name their call by its id alone.

use std::collections::BTreeMap;

use super::{Part, Turn};

/// Longest name that is copied to results, in bytes: several times what providers take. Without a bound, one long name and many
/// results would take memory by the square of the body's length.
pub(crate) const LONGEST_NAME: usize = 512;

/// Gives each result the name of the latest call of its id before it, in one pass.
pub(crate) fn name_results(turns: &mut [Turn]) {
    let mut names = BTreeMap::new();
    for part in turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        match part {
            Part::ToolCall(call) => {
                names.insert(call.id.as_str(), call.name.as_str());
            }
            Part::ToolResult(result) => {
                let name = names.get(result.id.as_str()).filter(|name| name.len() <= LONGEST_NAME);
                result.name = name.copied().unwrap_or_default().to_owned();
            }
            Part::Text { .. }
            | Part::Media(_)
            | Part::Thought { .. }
            | Part::SealedThought { .. }
            | Part::Refusal { .. } => {}
        }
    }
}
