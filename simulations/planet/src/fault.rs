//! What can go wrong, as answers to the world's questions. A region's edge and its callers outlive its servers.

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
    /// Nothing.
    None,
    /// A region answers nothing, and returns with cold caches.
    BlackHole,
    /// It resets every connection.
    Reset,
    /// It is a black hole for 20 s in every 40.
    Flapping,
    /// A region takes five times as long.
    Slow,
    /// It does, and reports that it is idle.
    Lying,
    /// One of its replicas takes five times as long.
    SlowReplica,
    /// A region fails 1 % of calls.
    FewErrors,
    /// It fails 20 %.
    ManyErrors,
    /// It fails all, at once.
    FailFast,
    /// It answers 429 to all.
    RateLimited,
    /// Its own edge hears it and cannot reach it.
    OneWay,
    /// It and its edge are cut from all others and from central.
    Minority,
    /// Nobody reaches central, which returns with a new leader.
    CentralLost,
    /// No load report arrives.
    NoReports,
    /// Three replicas in ten (five of fifteen) die unannounced, and calls take 200 ms longer to arrive.
    InstancesKilled,
    /// Demand triples in a region.
    FlashCrowd,
    /// An operator drains a region and returns it. Only Portolan hears of it.
    Drain,
    /// An operator latches a region at every edge and releases it. Only Portolan hears of it.
    Latch,
    /// Both regions of the residency group are black holes.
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
