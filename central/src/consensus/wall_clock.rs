//! The cluster clock: the median of the members' wall clocks, so that one wrong clock, even the leader's, opens no
//! budget window early.
//!
//! It is sampled periodically and advanced by this node's monotonic clock in between, so a step of the local wall clock
//! has no effect. With an even number of samples the earlier middle one counts. Without responses from a majority, the
//! last sample stays in use.

use std::time::Duration;

use base::{Mono, Name, WallMs};
use futures_util::future::join_all;

use super::Consensus;
use super::protocol::{MemberRequest, MemberResponse};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// A member that responds later is left out of the sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Median of the members' wall clocks, and the local instant at which it was sampled.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClusterClock(Option<(WallMs, Mono)>);

impl ClusterClock {
    /// The cluster time at `now`; the local wall clock `own` until the first sample.
    pub(super) fn at(self, now: Mono, own: WallMs) -> WallMs {
        self.0.map_or(own, |(sampled, then)| sampled.plus(now.since(then)))
    }
}

impl Consensus {
    /// Samples the members' clocks periodically until this member stops.
    pub(super) async fn sync_cluster_clock(self) {
        loop {
            self.sample_clocks().await;
            tokio::select! {
                biased;
                _why = self.stopped() => return,
                () = self.host().sleep(SAMPLE_INTERVAL) => {}
            }
        }
    }

    async fn sample_clocks(&self) {
        let voters = self.other_members().len() + 1;
        let remote = self.member_clocks().await.into_iter().map(|(_name, wall)| wall);
        let clocks: Vec<WallMs> = remote.chain([self.host().wall()]).collect();
        if let Some(wall) = median(clocks, voters) {
            *self.shared.cluster_clock.lock() = ClusterClock(Some((wall, self.host().now())));
        }
    }

    /// The wall clocks of the other members that respond, as of the moment that this returns.
    pub(crate) async fn member_clocks(&self) -> Vec<(Name, WallMs)> {
        let requests = self.other_members().into_iter().map(|(id, node)| async move {
            let started = self.host().now();
            match self.call_member(id, &node, MemberRequest::WallClock, SAMPLE_TIMEOUT).await {
                // Assume that the clock was read halfway through the round trip.
                Ok(MemberResponse::WallClock(wall)) => {
                    Some((node.name, wall, started + self.host().now().since(started) / 2))
                }
                Ok(_other) => None,
                Err(_silent) => None,
            }
        });
        let responses = join_all(requests).await;
        let now = self.host().now();
        responses.into_iter().flatten().map(|(name, wall, at)| (name, wall.plus(now.since(at)))).collect()
    }
}

/// The lower median of `clocks`; `None` unless they are a majority of `members`.
fn median(mut clocks: Vec<WallMs>, members: usize) -> Option<WallMs> {
    clocks.sort_unstable();
    (clocks.len() * 2 > members).then(|| clocks.get((clocks.len() - 1) / 2).copied())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_of_a_majority_counts_and_the_earlier_of_two() {
        let at = |ms: &[u64]| ms.iter().copied().map(WallMs::from_millis).collect::<Vec<_>>();
        assert_eq!(median(at(&[900, 10, 20]), 3), Some(WallMs::from_millis(20)));
        assert_eq!(median(at(&[900, 10]), 3), Some(WallMs::from_millis(10)));
        assert_eq!(median(at(&[900]), 3), None);
        assert_eq!(median(at(&[7]), 1), Some(WallMs::from_millis(7)));
    }

    #[test]
    fn it_goes_on_with_the_monotonic_clock() {
        let then = Mono::ZERO + Duration::from_secs(1);
        let clocks = ClusterClock(Some((WallMs::from_millis(5_000), then)));
        let stepped = WallMs::from_millis(99_000_000);
        assert_eq!(clocks.at(then + Duration::from_secs(2), stepped), WallMs::from_millis(7_000));
        assert_eq!(ClusterClock::default().at(then, stepped), stepped);
    }
}
