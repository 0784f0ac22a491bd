//! The policies that are compared. One that picks a region leaves the replica to Portolan's second tier.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Policy {
    /// The own region, whatever happens.
    Nearest,
    /// The nearest region that is not ejected.
    Priority,
    /// Envoy's priority levels: a region takes 1.4 times its healthy share, and the rest spills.
    Envoy,
    /// All replicas in turn.
    RoundRobin,
    /// The replica with the fewest calls of this edge.
    LeastOutstanding,
    /// The better of two replicas by peak EWMA of first bytes times calls, as in Finagle and Linkerd.
    PeakEwma,
    /// Of 16 drawn replicas, the quickest of those not above the 84th percentile of calls.
    Prequal,
    /// Rendezvous hashing of the session over all replicas.
    Hash,
    /// The nearest region with less than 80 % of its slots taken, as Google's balancer spills.
    Waterfall,
    /// The same without Portolan's second tier: a region's replicas in turn.
    PlainWaterfall,
    /// The nearest region that has a replica without a queue (selective pushing).
    SelectivePush,
    /// The region with the least round trip and queue, by reports and by own calls since (GORGO).
    ArgMin,
    /// Portolan without hedging, which no other policy has.
    Unhedged,
    /// Portolan.
    Portolan,
    /// The replica with the earliest first byte, by perfect knowledge of the present: greedy, not optimal.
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
