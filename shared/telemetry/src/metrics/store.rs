//! Metrics of stored responses and provider ids. All labels come from closed lists.

use super::{Counter, Gauge, metrics, signed};

metrics! {
    /// Metric handles of an edge's response store. Cheap to clone.
    pub struct StoreMetrics {
        bytes: Gauge[kind] = "portolan_store_bytes",
            "Bytes counted against the limits of the response store, by kind (responses, ids, deletions, cached)";
        records: Gauge[kind] = "portolan_store_records",
            "Records in the response store, by kind (responses, ids, deletions, cached)";
        evictions: Counter[reason] = "portolan_store_evictions",
            "Records evicted from the response store, by reason (`expired`, `disallowed`)";
        events: Counter[event] = "portolan_store_events",
            "Events of the response store, by event (`stored`, `full`, `fetched`, \
             `peer_unreachable`, `id_refused`, `disk_error`)";
        background: Counter[event] = "portolan_store_background",
            "Background responses, by event (`started`, `suspended`, `resumed`, `interrupted`)";
        transfers: Counter[event] = "portolan_store_transfers",
            "Stored objects that changed edges or wait for the bucket, by event (`handed_over`, \
             `batch_taken_over`, `bucket_deferred`)";
        bucket_requests: Counter[result] = "portolan_bucket_requests",
            "Requests to the region's bucket, by result (`ok`, `failed`)";
    }
}

impl StoreMetrics {
    /// Sets the number and the size of the records of one kind.
    pub fn set_size(&self, kind: &'static str, records: usize, bytes: usize) {
        self.records.with_static([kind]).set(signed(records));
        self.bytes.with_static([kind]).set(signed(bytes));
    }

    /// Counts a record that was removed without its tenant's request.
    pub fn evicted(&self, reason: &'static str) {
        self.evictions.with_static([reason]).inc();
    }

    /// Counts a request to the bucket, including its retries.
    pub fn count_bucket_request(&self, is_ok: bool) {
        self.bucket_requests.with_static([if is_ok { "ok" } else { "failed" }]).inc();
    }

    /// Counts an object that changes edges, or waits for the bucket.
    pub fn count_transfer(&self, event: &'static str) {
        self.transfers.with_static([event]).inc();
    }

    /// Counts an event of a background response.
    pub fn count_background(&self, event: &'static str) {
        self.background.with_static([event]).inc();
    }

    /// Counts an event.
    pub fn count(&self, event: &'static str) {
        self.events.with_static([event]).inc();
    }
}
