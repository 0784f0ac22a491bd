//! Refuses a tenant's lasting excess on arrival, which costs less processor time than shedding it later.

use std::time::Duration;

use base::Mono;

use super::{QueueRequest, TenantFlow, WeightedFairQueue};

/// A limit outlives an empty queue for this long, because refusing the backlog holds up new arrivals.
const LIMIT_MEMORY: Duration = Duration::from_secs(5);
/// A refusal behind a shorter delay is part of a burst, and does not renew the limit.
const MIN_DELAY: Duration = Duration::from_millis(125);
/// Older calls are dropped from a limited queue, whose service has then become slower.
const MAX_DELAY: Duration = Duration::from_secs(2);
const MIN_DEPTH: usize = 16;

/// The calls that a tenant may queue at one priority: those that it was served in half a second.
#[derive(Clone, Copy, Debug)]
pub(super) struct DepthLimit {
    depth: usize,
    until: Mono,
}

impl<T> WeightedFairQueue<T> {
    /// Decides before [`Self::shed`] whether to refuse a call at once. If so, also removes and returns its tenant's oldest
    /// calls beyond the limit. Only for a queue with one resource.
    pub fn refuse_excess(&mut self, arrival: &QueueRequest, now: Mono) -> Option<Vec<T>> {
        let TenantFlow { queues, detectors, .. } = self.flows.get_mut(&arrival.tenant)?;
        let queue = queues.get(arrival.priority as usize)?;
        let key = (arrival.tenant.clone(), arrival.priority);
        let detector = (arrival.resource, arrival.priority);
        if self.depth_limits.get(&key).is_none_or(|limit| limit.until <= now) {
            let rate = detectors.get(&detector)?.rate_if_behind(queue.len(), arrival.until.since(now))?;
            let limit = DepthLimit { depth: (rate / 2).max(MIN_DEPTH), until: now + LIMIT_MEMORY };
            self.depth_limits.retain(|_key, limit| limit.until > now);
            self.depth_limits.insert(key.clone(), limit);
        }
        let limit = self.depth_limits.get_mut(&key)?;
        let excess = queue.len().checked_sub(limit.depth)?;
        if now.since(queue.front()?.since) >= MIN_DELAY {
            limit.until = now + LIMIT_MEMORY;
        }
        // A limited queue is short enough to keep its order.
        detectors.remove(&detector);
        let late = queue.partition_point(|entry| now.since(entry.since) >= MAX_DELAY);
        let oldest: Vec<_> =
            queue.iter().take(excess.max(late)).map(|entry| (key.0.clone(), key.1, entry.id)).collect();
        Some(oldest.iter().filter_map(|entry| self.evict(entry)).collect())
    }
}
