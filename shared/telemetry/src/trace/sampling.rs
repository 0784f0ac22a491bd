//! Head sampling of the traces that start at this node. Under load it skips whole traces, so that the exporter need not
//! drop single spans.

use std::sync::atomic::{AtomicU64, Ordering};

use base::Mono;

use super::{QUEUE_CAPACITY, Tracer};

/// Shares are in millionths.
const ALL: u64 = 1_000_000;

/// Decides which new traces are exported. It takes no lock, so its rate is approximate at the turn of a second.
#[derive(Debug, Default)]
pub struct TraceSampler {
    per_mille: u16,
    max_per_s: Option<u32>,
    /// The second of the monotonic clock that `current` counts.
    second: AtomicU64,
    /// Requests that `per_mille` selected in that second.
    current: AtomicU64,
    /// The same for the second before it.
    previous: AtomicU64,
}

impl TraceSampler {
    /// A sampler that selects `per_mille` of all requests, and of those about `max_per_s` a second at most.
    pub fn new(per_mille: u16, max_per_s: Option<u32>) -> Self {
        Self { per_mille, max_per_s, ..Self::default() }
    }

    /// Whether to export a new trace. `random` is uniformly distributed.
    pub fn sample(&self, tracer: &Tracer, random: u64, now: Mono) -> bool {
        let Some(queue) = &tracer.queue else { return false };
        if random % 1_000 >= u64::from(self.per_mille) {
            return false;
        }
        let share = self.rate_share(now).min(queue_share(queue.capacity()));
        let is_sampled = random / 1_000 % ALL < share;
        if !is_sampled {
            tracer.metrics.skipped.inc();
        }
        is_sampled
    }

    /// Counts a request, and returns the share that keeps the recent rate at the limit.
    fn rate_share(&self, now: Mono) -> u64 {
        let Some(limit) = self.max_per_s else { return ALL };
        let second = now.since(Mono::ZERO).as_secs();
        let last = self.second.fetch_max(second, Ordering::Relaxed);
        if last < second {
            let counted = self.current.swap(0, Ordering::Relaxed);
            self.previous.store(if last + 1 == second { counted } else { 0 }, Ordering::Relaxed);
        }
        let rate =
            (self.current.fetch_add(1, Ordering::Relaxed) + 1).max(self.previous.load(Ordering::Relaxed));
        u64::from(limit) * ALL / rate
    }
}

/// The share for a queue with room for `free` spans. It falls from all at a quarter full to none at three quarters,
/// which leaves the rest to traces that have begun.
fn queue_share(free: usize) -> u64 {
    let quarter = QUEUE_CAPACITY as u64 / 4;
    (free as u64).saturating_sub(quarter) * ALL / (2 * quarter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::TraceMetrics;
    use crate::trace::{FinishedSpan, SpanRole, TraceContext};

    #[test]
    fn the_configured_share_applies_while_the_load_is_low() {
        let (tracer, _spans) = Tracer::queue(TraceMetrics::default());
        assert_eq!(sampled(&TraceSampler::new(1_000, Some(2_000)), &tracer, 0, 2_000), 2_000);
        assert_eq!(sampled(&TraceSampler::new(0, None), &tracer, 0, 2_000), 0);
        assert!((900..1_100).contains(&sampled(&TraceSampler::new(100, None), &tracer, 0, 10_000)));
        assert_eq!(tracer.metrics.skipped.get(), 0);
        assert_eq!(sampled(&TraceSampler::new(1_000, None), &Tracer::default(), 0, 10), 0);
    }

    #[test]
    fn the_share_follows_the_request_rate_down_and_up() {
        let (tracer, _spans) = Tracer::queue(TraceMetrics::default());
        let sampler = TraceSampler::new(1_000, Some(500));
        assert!(sampled(&sampler, &tracer, 0, 10_000) < 2_500);
        assert!((400..600).contains(&sampled(&sampler, &tracer, 1, 10_000)));
        assert_eq!(sampled(&sampler, &tracer, 3, 400), 400);
    }

    #[test]
    fn a_stalled_exporter_makes_the_sampler_skip_traces_before_any_span_is_dropped() {
        let (tracer, spans) = Tracer::queue(TraceMetrics::default());
        let sampler = TraceSampler::new(1_000, None);
        for random in randoms(40_000).filter(|random| sampler.sample(&tracer, *random, Mono::ZERO)) {
            for child in 0..3 {
                tracer.finish(FinishedSpan {
                    context: TraceContext::root((1, random), true).nth(child),
                    parent: None,
                    name: "chat".into(),
                    role: SpanRole::Server,
                    started: Mono::ZERO,
                    ended: Mono::ZERO,
                    attributes: Vec::new(),
                    error: None,
                });
            }
        }
        assert_eq!(tracer.metrics.dropped.get(), 0);
        assert_eq!(tracer.metrics.skipped.get() + spans.len() as u64 / 3, 40_000);
        assert!(spans.len() > QUEUE_CAPACITY / 2);
    }

    fn sampled(sampler: &TraceSampler, tracer: &Tracer, second: u64, requests: u16) -> usize {
        let now = Mono::from_nanos(second * 1_000_000_000);
        randoms(requests).filter(|random| sampler.sample(tracer, *random, now)).count()
    }

    fn randoms(count: u16) -> impl Iterator<Item = u64> {
        (0..count).map(|n| TraceContext::root((1, 1), true).nth(n).span)
    }
}
