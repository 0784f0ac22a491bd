//! Defines the faults. Each is plain data that a [`FaultInjector`] injects and heals.

mod injector;
mod target;

use serde::{Deserialize, Serialize};

use crate::schedule::FaultEnd;

pub use injector::{FaultInjector, MachineInfo, MachineKind};
pub use target::FaultTarget;

/// A fault that can be injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// A process is killed; started again when the fault heals.
    Crash {
        /// Whose.
        target: FaultTarget,
    },
    /// A machine loses its power; started again when the fault heals.
    PowerOff {
        /// Which.
        target: FaultTarget,
        /// Whether a part of what was not synced survives.
        torn: bool,
    },
    /// A process stands still.
    Pause {
        /// Whose.
        target: FaultTarget,
    },
    /// A model server or provider accepts requests and passes health checks, but generates nothing. Its requests resume
    /// when the fault heals.
    Hang {
        /// Which.
        target: FaultTarget,
    },
    /// A model server or provider behaves as its table `altered` says.
    Alter {
        /// Which.
        target: FaultTarget,
    },
    /// Links between two sides are cut.
    Partition {
        /// One side.
        target: FaultTarget,
        /// The other.
        other: FaultTarget,
        /// Which way, and what becomes of packets.
        mode: PartitionMode,
    },
    /// Links between two sides get worse.
    Degrade {
        /// One side.
        target: FaultTarget,
        /// The other.
        other: FaultTarget,
        /// By how much.
        how: Degrade,
    },
    /// A region is cut from all others, its callers included.
    CutRegion {
        /// Which.
        region: String,
        /// Which way, and what becomes of packets.
        mode: PartitionMode,
    },
    /// All nodes and model servers of a region lose their power at once. Its callers stay.
    LoseRegion {
        /// Which.
        region: String,
        /// Whether a part of what was not synced survives.
        torn: bool,
    },
    /// A wall clock jumps, and back when the fault heals.
    ClockStep {
        /// Whose.
        target: FaultTarget,
        /// By how much, forwards or backwards.
        by_ms: i64,
    },
    /// A disk misbehaves.
    Disk {
        /// Whose.
        target: FaultTarget,
        /// How.
        how: DiskFault,
    },
    /// Links between two sides are cut and mended in turn.
    Flap {
        /// One side.
        target: FaultTarget,
        /// The other.
        other: FaultTarget,
        /// How long each turn takes.
        period_ms: u64,
    },
    /// A process does its work as if its processor were so many times slower.
    Slow {
        /// Whose.
        target: FaultTarget,
        /// How many times.
        times: u64,
    },
    /// Both clocks of a machine run at another speed, and its wall clock jumps; the jump goes when the fault heals.
    ClockSkew {
        /// Whose.
        target: FaultTarget,
        /// By how much the wall clock jumps.
        by_ms: i64,
        /// By how much they are fast, in millionths.
        drift_ppm: i64,
    },
    /// An operator stops a node in good order, as SIGTERM does; started again when the fault heals.
    Drain {
        /// Which.
        target: FaultTarget,
    },
    /// An operator stops a node in good order; when the fault heals it starts with a build that knows so many levels of
    /// messages more than this release.
    Upgrade {
        /// Which.
        target: FaultTarget,
        /// 1: the next, 0: this one.
        ahead: u16,
    },
    /// An operator lets the mesh use the next level of messages, as soon as every central node knows it.
    RaiseLevel {
        /// Who is asked first.
        target: FaultTarget,
    },
    /// An autoscaler starts a new edge.
    AddEdge {
        /// Its region.
        region: String,
    },
    /// An edge ends, and its disk is never read again.
    EndEdge {
        /// Which.
        target: FaultTarget,
        /// In which way.
        how: EdgeEnd,
    },
    /// An operator lets another central node lead.
    Transfer {
        /// Which.
        target: FaultTarget,
    },
    /// A central node's machine and disk are lost for good, and an operator puts a new member in its place.
    Replace {
        /// Whose.
        target: FaultTarget,
    },
}

/// The ways in which an edge and its disk end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EdgeEnd {
    /// It shuts down gracefully, and never returns.
    RemoveEdge,
    /// It loses its power, and never returns.
    DestroyEdge,
    /// It loses its power, and returns under its name with an empty disk when the fault heals.
    LoseDisk,
}

/// The way a partition cuts links, as seen from its first side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionMode {
    /// Packets are lost, both ways.
    #[default]
    Drop,
    /// Packets are kept and arrive when the fault heals, both ways.
    Hold,
    /// Packets to it are lost.
    In,
    /// Packets from it are lost.
    Out,
}

/// Impairments added to links. Probabilities are in parts per million.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Degrade {
    /// Added to the delay.
    pub delay_ms: u64,
    /// Added to the jitter.
    pub jitter_ms: u64,
    /// Packets lost.
    pub loss: u32,
    /// Datagrams that arrive twice.
    pub duplicate: u32,
    /// Datagrams that are overtaken.
    pub reorder: u32,
    /// Bytes per second.
    pub rate: Option<u64>,
}

/// A kind of disk failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskFault {
    /// Syncs take 50 to 400 ms.
    Slow,
    /// Nothing more fits.
    Full,
    /// Syncs fail.
    Fails,
    /// Syncs say done and make nothing durable.
    Lies,
    /// When the fault heals, the machine restarts from a copy that was taken when it struck.
    Reverts,
    /// Operations block until the fault heals.
    Hangs,
}

impl Fault {
    /// Its kind, as scenario files call it.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::PowerOff { .. } => "power_off",
            Self::Pause { .. } => "pause",
            Self::Hang { .. } => "hang",
            Self::Alter { .. } => "alter",
            Self::Partition { .. } => "partition",
            Self::Degrade { .. } => "degrade",
            Self::CutRegion { .. } => "cut_region",
            Self::LoseRegion { .. } => "lose_region",
            Self::ClockStep { .. } => "clock_step",
            Self::Disk { .. } => "disk",
            Self::Flap { .. } => "flap",
            Self::Slow { .. } => "slow",
            Self::ClockSkew { .. } => "clock_skew",
            Self::Drain { .. } => "drain",
            Self::Upgrade { .. } => "upgrade",
            Self::RaiseLevel { .. } => "raise_level",
            Self::Transfer { .. } => "transfer",
            Self::Replace { .. } => "replace",
            Self::AddEdge { .. } => "add_edge",
            Self::EndEdge { how: EdgeEnd::RemoveEdge, .. } => "remove_edge",
            Self::EndEdge { how: EdgeEnd::DestroyEdge, .. } => "destroy_edge",
            Self::EndEdge { how: EdgeEnd::LoseDisk, .. } => "lose_disk",
        }
    }

    /// The fault's kind as the history records it. The end of an edge counts as a drain or a power loss. A disk that
    /// hangs has its own kind, because it loses nothing.
    pub const fn effect(&self) -> &'static str {
        match self {
            Self::EndEdge { how: EdgeEnd::RemoveEdge, .. } => "drain",
            Self::EndEdge { .. } => "power_off",
            Self::Disk { how: DiskFault::Hangs, .. } => "disk_hang",
            _ => self.kind(),
        }
    }

    /// When it heals that strikes at `at` and is asked to last `until`: a transfer is over at once, a disk that was lost
    /// for good never comes back.
    pub const fn lasts(&self, at: u64, until: FaultEnd) -> FaultEnd {
        match self {
            Self::Transfer { .. } | Self::RaiseLevel { .. } | Self::AddEdge { .. } => FaultEnd::At(at + 1),
            Self::Replace { .. } | Self::EndEdge { how: EdgeEnd::RemoveEdge | EdgeEnd::DestroyEdge, .. } => {
                FaultEnd::Never
            }
            _ => until,
        }
    }

    /// Everybody it names.
    pub fn targets(&self) -> Vec<FaultTarget> {
        match self {
            Self::Crash { target }
            | Self::PowerOff { target, .. }
            | Self::Pause { target }
            | Self::Hang { target }
            | Self::Alter { target }
            | Self::ClockStep { target, .. }
            | Self::Slow { target, .. }
            | Self::ClockSkew { target, .. }
            | Self::Drain { target }
            | Self::Upgrade { target, .. }
            | Self::RaiseLevel { target }
            | Self::Transfer { target }
            | Self::Replace { target }
            | Self::EndEdge { target, .. }
            | Self::Disk { target, .. } => vec![target.clone()],
            Self::Partition { target, other, .. }
            | Self::Degrade { target, other, .. }
            | Self::Flap { target, other, .. } => vec![target.clone(), other.clone()],
            Self::CutRegion { region, .. } | Self::LoseRegion { region, .. } | Self::AddEdge { region } => {
                vec![FaultTarget::Region(region.clone())]
            }
        }
    }
}
