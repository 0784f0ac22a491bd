//! The faults that a run can inject, as queries for the event loop. A region's edge and clients keep running when its
//! servers fail.

use clap::ValueEnum;

use crate::setup::{GROUP, site};

/// The region that most faults strike, us-east-1, with 27 % of the capacity of six.
pub(crate) const STRUCK: usize = 0;

/// The one that slows, eu-central-1, with as much.
pub(crate) const SLOWED: usize = 2;

/// Where central's leader is.
pub(crate) const CENTRAL: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum PlanetFault {
    /// No fault.
    None,
    /// A region stops responding, then returns with cold caches.
    BlackHole,
    /// A region resets every connection.
    Reset,
    /// A region stops responding for 20 s out of every 40 s.
    Flapping,
    /// A region becomes five times slower.
    Slow,
    /// A region becomes five times slower and reports that it is idle.
    Lying,
    /// One replica becomes five times slower.
    SlowReplica,
    /// A region fails 1 % of calls.
    FewErrors,
    /// A region fails 20 % of calls.
    ManyErrors,
    /// A region fails every call immediately.
    FailFast,
    /// A region responds to every call with 429.
    RateLimited,
    /// A region's own edge receives from it but cannot send to it.
    OneWay,
    /// A region and its edge are partitioned from all other regions and from central.
    Minority,
    /// Central is unreachable, then returns with a new leader.
    CentralLost,
    /// All load reports are lost.
    NoReports,
    /// 30 % of replicas (five of fifteen) die without notice, and calls take 200 ms longer to arrive.
    InstancesKilled,
    /// Demand triples in a region.
    FlashCrowd,
    /// An operator drains a region and later restores it. Only Portolan is notified.
    Drain,
    /// An operator latches (cordons) a region at every edge and later releases it. Only Portolan is notified.
    Latch,
    /// Both regions of the residency group stop responding.
    GroupLost,
}

impl PlanetFault {
    pub(crate) fn after(self, seconds: u64) -> Self {
        match self {
            Self::Flapping if seconds % 40 < 20 => Self::BlackHole,
            Self::Flapping => Self::None,
            steady => steady,
        }
    }

    pub(crate) fn is_lost(self, region: usize) -> bool {
        match self {
            Self::BlackHole | Self::Reset => region == STRUCK,
            Self::GroupLost => GROUP.contains(site(region)),
            _ => false,
        }
    }

    pub(crate) fn is_dead(self, region: usize, replica: usize) -> bool {
        self.is_lost(region) || (self == Self::InstancesKilled && (region * 4 + replica) * 3 % 10 < 3)
    }

    pub(crate) fn separates(self, one: usize, other: usize) -> bool {
        self == Self::Minority && (one == STRUCK) != (other == STRUCK)
    }

    pub(crate) fn reaches(self, edge: usize, region: usize) -> bool {
        !(self.is_lost(region)
            || self.separates(edge, region)
            || (self == Self::OneWay && [edge, region] == [STRUCK; 2]))
    }

    pub(crate) fn has_central(self, region: usize) -> bool {
        self != Self::CentralLost && !self.separates(region, CENTRAL)
    }

    pub(crate) fn slowdown(self, region: usize, replica: usize) -> u32 {
        match (self, region, replica) {
            (Self::Slow | Self::Lying, SLOWED, _) | (Self::SlowReplica, SLOWED, 0) => 5,
            _ => 1,
        }
    }

    /// The percentage of calls that a region turns away.
    pub(crate) fn errors(self, region: usize) -> u8 {
        match (self, region) {
            (Self::FewErrors, STRUCK) => 1,
            (Self::ManyErrors, STRUCK) => 20,
            (Self::FailFast | Self::RateLimited, STRUCK) => 100,
            _ => 0,
        }
    }
}
