//! How a model's servers are chosen, watched and placed (RTE-7, RES-1, RES-5, RES-7, PLC-3).

use std::collections::BTreeSet;

use base::{ModelName, Name, Rates, WallMs};
use serde::{Deserialize, Serialize};

use super::{Catalog, Model, Replica, Residency};

/// How the names of replicas begin that placement started.
pub const PLACED_PREFIX: &str = "placed-";

/// How a model's servers are used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServingPolicy {
    /// Without it calls go to the nearest healthy region, however busy that is.
    pub speed: Option<SpeedProfile>,
    /// How a region chooses among its replicas.
    pub balance: BalancePolicy,
    /// Limit of the 99th percentile of first bytes, in milliseconds.
    pub slow_ms: u32,
    /// Whether a late call may be sent to a second region.
    pub hedge: bool,
    /// Whether idle and failed replicas are asked for an inference of one token.
    pub probe: bool,
    /// After how many seconds of failing a replica stays out until an operator returns it.
    pub latch_after_s: Option<u32>,
    /// What else keeps its calls from a site until an operator returns that.
    pub latch_on: BTreeSet<LatchAlarm>,
    /// Path of a replica's Prometheus metrics.
    pub metrics_path: Option<String>,
    /// Their port, where it is not the API's.
    pub metrics_port: Option<u16>,
    /// What a replica needs, where the mesh starts them.
    pub placement: Option<ResourceProfile>,
}

impl Default for ServingPolicy {
    fn default() -> Self {
        Self {
            speed: None,
            balance: BalancePolicy::default(),
            slow_ms: 3_000,
            hedge: true,
            probe: true,
            latch_after_s: None,
            latch_on: BTreeSet::new(),
            metrics_path: None,
            metrics_port: None,
            placement: None,
        }
    }
}

/// What was measured of one replica, and of a usual call. Only `output_tokens` may be 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeedProfile {
    /// Milliseconds until the first token of a short input.
    pub first_token_ms: u32,
    /// Input tokens that it reads in a second.
    pub prefill_tokens_per_s: u32,
    /// Output tokens that it writes for one call in a second.
    pub decode_tokens_per_s: u32,
    /// Calls that it serves at once.
    pub slots: u32,
    /// Input of a usual call.
    pub input_tokens: u32,
    /// Output of a usual call.
    pub output_tokens: u32,
}

/// How a region chooses among its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalancePolicy {
    /// The one that has the call's prefix until it is saturated, else the least uncached input in flight.
    #[default]
    Affinity,
    /// The fewest calls in flight.
    LeastOutstanding,
    /// The most free GPU memory, as servers tell it.
    Headroom,
}

impl BalancePolicy {
    /// Each of them.
    pub const ALL: [Self; 3] = [Self::Affinity, Self::LeastOutstanding, Self::Headroom];

    /// As files spell it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Affinity => "affinity",
            Self::LeastOutstanding => "least_outstanding",
            Self::Headroom => "headroom",
        }
    }
}

/// A kind of failure that a human may want to look at before calls return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LatchAlarm {
    /// Central's verdict that a region is down.
    RegionDown,
    /// A site keeps reporting more tokens than its calls can have had.
    Overbilling,
}

impl LatchAlarm {
    /// Each of them.
    pub const ALL: [Self; 2] = [Self::RegionDown, Self::Overbilling];

    /// As files spell it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::RegionDown => "region_down",
            Self::Overbilling => "overbilling",
        }
    }
}

/// A model's resource profile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceProfile {
    /// GPU memory of its weights, in GB.
    pub weights_gb: u32,
    /// GPU memory of a replica's KV cache, in GB.
    pub cache_gb: u32,
    /// Seconds from start to ready.
    pub load_s: u32,
    /// Whether it must bear the loss of any one region.
    pub critical: bool,
    /// Where it may run.
    pub regions: Residency,
    /// Handed to drivers; replicas of another are replaced one by one.
    pub version: Name,
}

impl Model {
    /// The provider that takes what its replicas cannot, with its rates `at` a time. Only a model whose speed and price are known has one.
    #[must_use]
    pub fn overflow(&self, at: WallMs) -> Option<(&Name, Rates)> {
        Some((self.serving.speed.and(self.provider.as_ref())?, self.price.as_ref()?.at(at)?.rates))
    }
}

impl Replica {
    /// Whether placement started it, rather than an operator.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.name.as_str().starts_with(PLACED_PREFIX)
    }
}

impl Catalog {
    /// Whether the mesh starts the replicas of a model.
    #[must_use]
    pub fn is_placed(&self, model: &ModelName) -> bool {
        self.models.get(model).is_some_and(|model| model.serving.placement.is_some())
    }

    /// Gives models the placed replicas that they have in `current`: no file and no old epoch knows what runs.
    pub fn keep_placed(&mut self, current: &Self) {
        let changed = current.models.diff(&self.models).map(|model| model.key.clone());
        for name in changed.collect::<Vec<_>>() {
            let Some(model) = self.models.get_mut(&name) else { continue };
            model.replicas.retain(|replica| !replica.is_placed());
            if let Some(running) =
                current.models.get(&model.name).filter(|_| model.serving.placement.is_some())
            {
                model.replicas.extend(running.replicas.iter().filter(|replica| replica.is_placed()).cloned());
            }
        }
    }
}
