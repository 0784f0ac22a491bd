//! Metrics of the work that an edge saves on texts that it has seen before. Labels are closed lists.

use super::{Counter, metrics};

/// The bytes of one request's texts that were looked up, by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TextBytes {
    pub new: usize,
    pub reused: usize,
}

metrics! {
    /// Metric handles of reused token counts and scans. Cheap to clone.
    pub struct ReuseMetrics {
        bytes: Counter[work, result] = "portolan_prompt_text_bytes",
            "Bytes of prompt text, by work (`tokenizer`, `guardrail_rules`) and result (`new`, or `reused` \
             from an earlier request)";
    }
}

impl TextBytes {
    /// Adds a text of `len` bytes.
    pub const fn add(&mut self, len: usize, is_reused: bool) {
        *(if is_reused { &mut self.reused } else { &mut self.new }) += len;
    }
}

impl ReuseMetrics {
    /// Counts the texts of one request.
    pub fn count(&self, work: &'static str, TextBytes { new, reused }: TextBytes) {
        for (result, bytes) in [("new", new), ("reused", reused)] {
            if bytes > 0 {
                self.bytes.with_static([work, result]).inc_by(bytes as u64);
            }
        }
    }
}
