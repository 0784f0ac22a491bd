//! Metrics of the bodies that cross distant links.

use super::{Counter, Gauge, metrics, signed};

metrics! {
    /// Metric handles of deduplication and compression. Cheap to clone.
    pub struct LinkMetrics {
        body_bytes: Counter[body] = "portolan_link_body_bytes",
            "Original bytes that this node encoded for distant nodes, by body (request, response)";
        saved_bytes: Counter[body, method] = "portolan_link_saved_bytes",
            "Bytes that did not cross a distant link, by body (request, response) and method (reference, compression)";
        requests: Counter[result] = "portolan_link_encoded_requests",
            "Requests that this node encoded for distant nodes, by result (accepted, resent: a reference failed, \
             which cost a round trip)";
        retained_bytes: Gauge = "portolan_link_retained_bytes",
            "Memory for the chunks of requests that distant nodes may refer to, in bytes";
    }
}

impl LinkMetrics {
    /// Counts a request of `len` bytes, of which references stood for `referenced`, and for which `sent` crossed the link.
    pub fn record_request(&self, len: usize, referenced: usize, sent: usize, was_resent: bool) {
        let saved = len.saturating_sub(sent);
        self.body_bytes.with(["request"]).inc_by(len as u64);
        self.saved_bytes.with(["request", "reference"]).inc_by(saved.min(referenced) as u64);
        self.saved_bytes.with(["request", "compression"]).inc_by(saved.saturating_sub(referenced) as u64);
        self.requests.with([if was_resent { "resent" } else { "accepted" }]).inc();
    }

    /// Counts `len` bytes of a response, for which `sent` crossed the link.
    pub fn record_response(&self, len: usize, sent: usize) {
        self.body_bytes.with(["response"]).inc_by(len as u64);
        self.saved_bytes.with(["response", "compression"]).inc_by(len.saturating_sub(sent) as u64);
    }

    pub fn set_retained(&self, bytes: usize) {
        self.retained_bytes.set(signed(bytes as u64));
    }
}
