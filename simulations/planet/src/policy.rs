//! The policies under comparison. When a policy chooses only a region, Portolan's second tier chooses the replica.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Policy {
    /// Always the local region.
    Nearest,
    /// The nearest region that is not ejected.
    Priority,
    /// Envoy's priority levels: a region takes 1.4 times its healthy share, and the rest spills over.
    Envoy,
    /// Round robin over all replicas.
    RoundRobin,
    /// The replica with the fewest outstanding calls from this edge.
    LeastOutstanding,
    /// The better of two replicas by peak EWMA of time to first byte times outstanding calls, as in Finagle and
    /// Linkerd.
    PeakEwma,
    /// The fastest of 16 random replicas, excluding those above the 84th percentile of calls in flight.
    Prequal,
    /// Rendezvous hashing of the session over all replicas.
    Hash,
    /// The nearest region with less than 80 % of its slots in use, as in Google's load balancer.
    Waterfall,
    /// Waterfall with round robin inside the region instead of Portolan's second tier.
    PlainWaterfall,
    /// The nearest region that has a replica without a queue (selective pushing).
    SelectivePush,
    /// The region with the lowest round-trip time plus queueing, from load reports and this edge's later calls (GORGO).
    ArgMin,
    /// Portolan without hedging, which no other policy has.
    Unhedged,
    /// Portolan.
    Portolan,
    /// The replica with the earliest first byte, given perfect knowledge of the current state. Greedy, not optimal.
    Oracle,
}

impl Policy {
    pub(crate) const fn is_ours(self) -> bool {
        matches!(self, Self::Portolan | Self::Unhedged)
    }

    pub(crate) const fn reads_reports(self) -> bool {
        !matches!(
            self,
            Self::Nearest
                | Self::Priority
                | Self::RoundRobin
                | Self::LeastOutstanding
                | Self::PeakEwma
                | Self::Hash
                | Self::Oracle
        )
    }
}

/// As the command line spells it.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
