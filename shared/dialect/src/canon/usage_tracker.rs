//! What a stream has used before its last report. Anthropic's first event reports one token of output, and no other does until
//! the end: by that alone, a caller who leaves just before the end would have the answer for nothing.

use super::{ChatEvent, PartDelta, ReportedUsage};

/// Follows one stream.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsageTracker {
    reported: Option<ReportedUsage>,
    /// Bytes written since the reported output last rose.
    unreported: u64,
}

impl UsageTracker {
    pub(crate) fn add(&mut self, event: &ChatEvent) {
        if let ChatEvent::Delta { delta: PartDelta::Text(text) | PartDelta::Arguments(text), .. } = event {
            self.add_bytes(text.len() as u64);
        } else if let ChatEvent::Usage(usage) = event
            && usage.output > self.reported.replace(*usage).map_or(0, |before| before.output)
        {
            self.unreported = 0;
        }
    }

    /// So many more bytes were written.
    pub(crate) const fn add_bytes(&mut self, bytes: u64) {
        self.unreported = self.unreported.saturating_add(bytes);
    }

    /// Bytes of text that the latest report does not cover; none once the answer is `whole`.
    pub(crate) const fn unreported(&self, complete: bool) -> u64 {
        if complete { 0 } else { self.unreported }
    }

    /// The latest report; unless the answer is `whole`, with a token for each byte that it does not cover.
    pub(crate) fn usage(&self, complete: bool) -> Option<base::Usage> {
        let more = self.unreported(complete);
        self.reported
            .map(|usage| ReportedUsage { output: usage.output.saturating_add(more), ..usage }.to_billable())
    }
}
