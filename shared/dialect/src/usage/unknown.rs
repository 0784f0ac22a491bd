//! Finds the counters of a usage report that no reader knows, so that a provider's next new charge is noticed.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::{UsageCounts, for_each_value};

/// Limits on the counters of one response, and on the length of a path.
const MAX_COUNTERS: usize = 8;
const MAX_PATH_CHARS: usize = 96;

/// A longer payload has its usage within this many bytes of its end, or else of its start.
const SEARCHED_BYTES: usize = 16 * 1024;

static USAGE_KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"usage"));

/// The unknown, non-zero usage counters of one response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownCounters(Vec<String>);

impl UnknownCounters {
    /// Adds the counters of the last usage report in a body or an event of any API.
    pub fn read(&mut self, payload: &[u8]) {
        let (start, end) = payload.split_at(payload.len().saturating_sub(SEARCHED_BYTES));
        let Some(usage) =
            last_usage(end).or_else(|| last_usage(start.get(..SEARCHED_BYTES).unwrap_or(start)))
        else {
            return;
        };
        let before = self.0.len();
        let mut counts = UsageCounts::default();
        let mut is_report = false;
        for_each_value(usage, &mut |parent, name, value| {
            if value == "0" || !value.starts_with(|first: char| first.is_ascii_digit()) {
                return;
            }
            // Each of Anthropic's iterations has the counters of a whole report.
            let parent =
                parent.strip_prefix("iterations").map_or(parent, |rest| rest.trim_start_matches('.'));
            if counts.add(parent, name, value) || is_read_elsewhere(parent, name) {
                is_report = true;
            } else if !has_no_charge(parent, name) && value.parse::<f64>().is_ok_and(|number| number > 0.0) {
                self.push(parent, name);
            }
        });
        // An object without any known counter is content, such as an argument named `usage`.
        if !is_report {
            self.0.truncate(before);
        }
    }

    /// The dotted paths of the counters.
    pub fn paths(&self) -> Vec<String> {
        self.0.clone()
    }

    /// A path becomes a metric's label, so it keeps only plain characters.
    fn push(&mut self, parent: &str, name: &str) {
        let letters = parent.chars().chain((!parent.is_empty()).then_some('.')).chain(name.chars());
        let plain =
            letters.map(|letter| if letter.is_ascii_alphanumeric() || letter == '.' { letter } else { '_' });
        let path: String = plain.take(MAX_PATH_CHARS).collect();
        if self.0.len() < MAX_COUNTERS && !self.0.contains(&path) {
            self.0.push(path);
        }
    }
}

/// The text from the value of the last usage field on. Quotes in strings are escaped, so a match is a key.
fn last_usage(json: &[u8]) -> Option<&str> {
    let value_at = |at: usize| {
        let rest = json.get(at + USAGE_KEY.needle().len()..)?;
        let rest = rest.trim_prefix(b"Metadata").strip_prefix(b"\"")?;
        Some(rest.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start())
    };
    let value =
        USAGE_KEY.find_iter(json).filter_map(value_at).last().filter(|value| value.starts_with(b"{"))?;
    Some(value.utf8_chunks().next()?.valid())
}

/// Whether the reader of Gemini, Bedrock, Cohere or transcriptions knows a counter.
fn is_read_elsewhere(parent: &str, name: &str) -> bool {
    match parent {
        "" => matches!(
            name,
            "promptTokenCount"
                | "candidatesTokenCount"
                | "totalTokenCount"
                | "thoughtsTokenCount"
                | "cachedContentTokenCount"
                | "toolUsePromptTokenCount"
                | "inputTokens"
                | "outputTokens"
                | "totalTokens"
                | "cacheReadInputTokens"
                | "cacheWriteInputTokens"
                | "seconds"
        ),
        "promptTokensDetails"
        | "promptTokenDetails"
        | "candidatesTokensDetails"
        | "cacheTokensDetails"
        | "toolUsePromptTokensDetails" => name == "tokenCount",
        "cacheDetails" => name == "inputTokens",
        "billed_units" | "tokens" => matches!(name, "input_tokens" | "output_tokens"),
        _other => false,
    }
}

/// Whether a counter measures speed, counts something free, or repeats or breaks down one that is charged.
fn has_no_charge(parent: &str, name: &str) -> bool {
    let is_speed = ["latency", "_per_s", "time_to_", "ttft"]
        .iter()
        .any(|word| name.contains(word) || parent.contains(word));
    let is_modality =
        parent.ends_with("_details") && matches!(name, "text_tokens" | "image_tokens" | "video_tokens");
    is_speed
        || is_modality
        || matches!(parent, "cost" | "cost_details" | "context_details")
        || matches!(
            name,
            "queue_time"
                | "prompt_time"
                | "completion_time"
                | "total_time"
                | "start_time"
                | "end_time"
                | "accepted_prediction_tokens"
                | "rejected_prediction_tokens"
                | "prompt_cache_miss_tokens"
                | "ephemeral_5m_input_tokens"
                | "ttl_30m_tokens"
                | "cacheReadInputTokenCount"
                | "cacheWriteInputTokenCount"
                | "num_server_side_tools_used"
                | "tool_calls_requested"
                | "tool_calls_executed"
                | "tool_search_requests"
                | "mcp_calls"
        )
}
