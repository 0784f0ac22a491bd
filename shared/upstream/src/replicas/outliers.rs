//! Which replica is removed for being slow (RES-1).
//!
//! A slow replica still serves, and removing it loads the others. So at most a third are out, and none is removed
//! when most are slow: that is overload.

use base::Mono;

use super::ReplicaState;
use crate::{OutcomeWindow, TripReason};

/// Outcomes in its window before a replica is compared with its peers.
const MIN_SAMPLES: u64 = 5;

pub(super) fn find(members: &[ReplicaState], now: Mono) -> Option<(usize, TripReason)> {
    let serving = || members.iter().enumerate().filter(|(_, member)| member.is_in_service(now));
    let (count, ejected) =
        (serving().count(), members.iter().filter_map(|member| member.breaker.tripped()).count());
    if (ejected + 1) * 3 > count + ejected {
        return None;
    }
    let (index, worst) = serving().max_by(|(_, a), (_, b)| a.slowdown.total_cmp(&b.slowdown))?;
    let peers = || serving().filter(|(other, _)| *other != index).map(|(_, member)| member);
    let mean = peers().map(|peer| peer.slowdown).sum::<f64>() / (count - 1) as f64;
    let variance = peers().map(|peer| (peer.slowdown - mean).powi(2)).sum::<f64>() / (count - 1) as f64;
    // Peers that are much alike must not make an outlier of a small difference.
    let deviation = variance.sqrt().max(mean / 2.0);
    let window = worst.breaker.window();
    if worst.slowdown > (mean + 3.0 * deviation).max(1.5)
        && window.counts(OutcomeWindow::SPAN, now).calls >= MIN_SAMPLES
    {
        return Some((index, TripReason::Outlier));
    }
    let late_peers =
        || peers().filter(|peer| peer.breaker.window().counts(OutcomeWindow::SPAN, now).late > 0).count();
    (window.is_slow(now) && late_peers() * 3 < count).then_some((index, TripReason::Slow))
}
