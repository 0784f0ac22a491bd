//! Copies a missing entry from another edge of the region, so that the hit rate does not fall as edges are added.
//!
//! The key covers the tenant and its purges, so an edge with an older configuration cannot supply a purged response.

use std::time::Duration;

use base::TenantName;
use bytes::Bytes;
use edge_front::snapshot::ConfigSnapshot;
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::exchange;
use wire::frame::FrameKind;
use wire::idempotency::ReplayedResponse;
use wire::siblings::{OfferedEntry, SiblingQuery};

use super::slot::EntryTerms;
use super::store::CacheEntry;
use super::{CachedResponse, EdgeCache, MAX_BODY_BYTES, key};

const BODY_TIMEOUT: Duration = Duration::from_secs(1);

impl EdgeCache {
    /// Stores a sibling's entry that is younger than `max_age`, unless this edge has one.
    pub(super) async fn copy_from_sibling(
        &self,
        terms: &EntryTerms,
        max_age: Duration,
        snapshot: &ConfigSnapshot,
    ) -> Option<()> {
        let (EntryTerms { tenant, key, .. }, host) = (terms, &self.node.host);
        let asked = host.now();
        let own = self.state.lock().store.get(tenant, key, asked);
        if own.is_some_and(|entry| entry.age(asked) < max_age) {
            return None;
        }
        let query = SiblingQuery::CacheEntry { tenant: tenant.clone(), key: *key, max_age };
        let is_current = |offered: &OfferedEntry| key::is_current(&offered.origin, snapshot);
        let (offered, sender, receiver) =
            self.dispatcher.ask_siblings(&self.node, &exchange::SIBLING_CACHE, &query, is_current).await?;
        let body = host.timeout(BODY_TIMEOUT, self.read_body(tenant, sender, receiver)).await.ok()??;
        let OfferedEntry { age, request, head, form, origin } = offered;
        let entry = CacheEntry {
            response: CachedResponse { request, stored: ReplayedResponse { body, ..head } },
            form,
            origin,
            route: terms.route.clone(),
            generations: terms.generations,
            stored: asked,
            initial_age: age,
            expires: asked + terms.ttl.max(terms.stale_if_error).saturating_sub(age),
        };
        let mut state = self.state.lock();
        let evicted = state.store.put(tenant, *key, entry);
        self.node.metrics.cache.record_size(state.store.bytes(), evicted);
        Some(())
    }

    /// Answers a [`SiblingQuery::CacheEntry`].
    pub async fn serve_sibling(
        &self,
        tenant: &TenantName,
        key: &[u8; 32],
        max_age: Duration,
        (mut sender, mut receiver): (FrameSender, FrameReceiver),
    ) -> Result<(), MeshError> {
        let now = self.node.host.now();
        let entry = self.state.lock().store.get(tenant, key, now).filter(|entry| entry.age(now) < max_age);
        let offered = entry.as_ref().map(|entry| OfferedEntry {
            age: entry.age(now),
            request: entry.response.request,
            head: entry.response.stored.clone(),
            form: entry.form,
            origin: entry.origin.clone(),
        });
        sender.send_reply(&exchange::SIBLING_CACHE, &offered).await?;
        if let Some(entry) = entry
            && receiver.recv().await?.is_some()
        {
            sender.send_data(entry.response.stored.body.clone()).await?;
            sender.end(FrameKind::MESSAGE_END).await?;
        }
        sender.finish()
    }

    async fn read_body(
        &self,
        tenant: &TenantName,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Option<Bytes> {
        sender.end(FrameKind::MESSAGE_END).await.ok()?;
        sender.finish().ok()?;
        let mut body = self.streaming.for_tenant(tenant).buffer();
        while body.len() <= MAX_BODY_BYTES {
            let frame = receiver.recv().await.ok()??;
            if frame.kind == FrameKind::MESSAGE_END {
                // The copy does not count against the budget of streams.
                return Some(Bytes::copy_from_slice(&body.finish()));
            }
            body.push(frame.payload).ok()?;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_keeps_its_format() {
        test_kit::golden::check::<Option<OfferedEntry>>(3, "offered-entry");
    }
}
