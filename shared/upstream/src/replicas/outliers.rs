//! Outlier detection: ejects a replica that is slow.
//!
//! A slow replica still serves, and ejecting it adds load to the others. So at most a third are ejected, or one of
//! two, and none is when most are slow, which indicates overload. Standby replicas are expected to be slower, so they are
//! left out.

use base::Mono;

use super::ReplicaState;
use crate::{OutcomeWindow, TripReason};

/// Outcomes required in a replica's window before it is compared with its peers.
const MIN_SAMPLES: u64 = 5;

pub(super) fn find(members: &[ReplicaState], now: Mono) -> Option<(usize, TripReason)> {
    let regular = || members.iter().enumerate().filter(|(_, member)| !member.is_standby);
    let serving = || regular().filter(|(_, member)| member.is_in_service());
    let count = serving().count();
    let ejected = regular().filter_map(|(_, member)| member.breaker.tripped()).count();
    let is_pair = (count, ejected) == (2, 0);
    if (ejected + 1) * 3 > count + ejected && !is_pair {
        return None;
    }
    let (index, worst) = serving().max_by(|(_, a), (_, b)| a.slowdown.total_cmp(&b.slowdown))?;
    let peers = || serving().filter(|(other, _)| *other != index).map(|(_, member)| member);
    if is_pair {
        // One peer gives no deviation. It must be healthy enough to take all calls.
        let is_healthy = |window: &OutcomeWindow| {
            let counts = window.counts(OutcomeWindow::SPAN, now);
            window.consecutive_failures() == 0 && counts.late * 100 <= counts.calls
        };
        let is_slow =
            worst.outcomes.window.is_slow(now) && peers().all(|peer| is_healthy(&peer.outcomes.window));
        return is_slow.then_some((index, TripReason::Slow));
    }
    let mean = peers().map(|peer| peer.slowdown).sum::<f64>() / (count - 1) as f64;
    let variance = peers().map(|peer| (peer.slowdown - mean).powi(2)).sum::<f64>() / (count - 1) as f64;
    // Floor the deviation, so that near-identical peers do not turn a small difference into an outlier.
    let deviation = variance.sqrt().max(mean / 2.0);
    let window = &worst.outcomes.window;
    if worst.slowdown > (mean + 3.0 * deviation).max(1.5)
        && window.counts(OutcomeWindow::SPAN, now).calls >= MIN_SAMPLES
    {
        return Some((index, TripReason::Outlier));
    }
    let late_peers =
        || peers().filter(|peer| peer.outcomes.window.counts(OutcomeWindow::SPAN, now).late > 0).count();
    (window.is_slow(now) && late_peers() * 3 < count).then_some((index, TripReason::Slow))
}
