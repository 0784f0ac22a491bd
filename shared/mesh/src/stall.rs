//! Whether this node stood still for longer than a silent link lives.
//!
//! A process that is stopped, or whose machine has no time for it, keeps what arrives meanwhile in its socket. Its peers
//! give it up after [`IDLE_TIMEOUT`] and ask elsewhere, but no timer of a connection here says so: the packets that
//! waited are read first and pass for signs of life. Decided from the times at which the node looked at its own clock.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use runtime::{AbortOnDrop, Host, Lock};

use crate::transport::IDLE_TIMEOUT;

/// Between two looks. A standstill is told from those that a link outlives to within this.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The node's looks at its clock. Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct StallDetector {
    host: Host,
    samples: Arc<Lock<ClockSamples>>,
}

#[derive(Debug)]
struct ClockSamples {
    last: Mono,
    /// When the node last went on after it had stood still.
    resumed_at: Option<Mono>,
}

impl StallDetector {
    /// A pulse, which beats until the guard is dropped.
    pub(crate) fn start(host: &Host) -> (Self, AbortOnDrop<()>) {
        let samples = Arc::new(Lock::new(ClockSamples { last: host.now(), resumed_at: None }));
        let detector = Self { host: host.clone(), samples };
        let sampler = detector.clone();
        let task = async move {
            loop {
                sampler.host.sleep(SAMPLE_INTERVAL).await;
                let _resumed_at = sampler.resumed_at();
            }
        };
        let task = host.spawn("mesh-pulse", task).abort_on_drop();
        (detector, task)
    }

    /// When the node last went on after it had stood still. Whoever asks first after that notices.
    pub(crate) fn resumed_at(&self) -> Option<Mono> {
        let now = self.host.now();
        self.samples.lock().sample(now)
    }
}

impl ClockSamples {
    fn sample(&mut self, now: Mono) -> Option<Mono> {
        if now.since(self.last) >= IDLE_TIMEOUT {
            self.resumed_at = Some(now);
        }
        self.last = self.last.max(now);
        self.resumed_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_did_not_look_for_as_long_as_a_silent_link_lives_stood_still() {
        let at = |ms: u64| Mono::from_nanos(ms * 1_000_000);
        let mut samples = ClockSamples { last: at(0), resumed_at: None };
        assert_eq!((samples.sample(at(250)), samples.sample(at(3_249))), (None, None));
        assert_eq!(samples.sample(at(6_249)), Some(at(6_249)));
        assert_eq!(samples.sample(at(6_500)), Some(at(6_249)), "it goes on");
    }
}
