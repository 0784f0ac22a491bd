//! Load balancing, health checking and placement of a model's servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{ModelName, Name, Rates, RegionName, WallMs};
use serde::{Deserialize, Serialize};

use super::policy::ReplicaPolicy;
use super::{Catalog, Model, Replica, Residency};
use crate::regions::PlacedReplica;

/// The name prefix of replicas that placement started.
pub const PLACED_PREFIX: &str = "placed-";

/// The load balancing, health check and placement settings of a model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServingPolicy {
    /// Overrides the learned speed.
    pub speed: Option<SpeedProfile>,
    pub balance: BalancePolicy,
    /// Limit on the 99th percentile of the time to first byte.
    pub slow_ms: u32,
    /// Whether a slow call may be hedged to a second region.
    pub hedge: bool,
    /// Whether idle and failed replicas are health-checked.
    pub probe: bool,
    /// A replica that fails for this long stays out of service until an operator returns it.
    pub latch_after_s: Option<u32>,
    /// Alarms that take a site out of service for this model until an operator returns it.
    pub latch_on: BTreeSet<LatchAlarm>,
    /// Path of a replica's Prometheus metrics.
    pub metrics_path: Option<String>,
    /// Port of the metrics, if it differs from the API's.
    pub metrics_port: Option<u16>,
    /// The resources that a replica needs, if the mesh starts the replicas.
    pub placement: Option<ResourceProfile>,
    /// Whether the servers load a model when a request names it; `None` if edges find that out.
    #[serde(default, with = "base::Since::<3>")]
    pub on_demand: Option<bool>,
    /// A path that is requested as the health check.
    #[serde(default, with = "base::Since::<3>")]
    pub health_path: Option<String>,
    /// Whether each tenant gets its own `cache_salt`; `None` if it does at known engines.
    #[serde(default, with = "base::Since::<4>")]
    pub cache_salt: Option<bool>,
    /// Whether a client's `priority` reaches the servers; `None` if it does except at known engines.
    #[serde(default, with = "base::Since::<4>")]
    pub client_priority: Option<bool>,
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
            on_demand: None,
            health_path: None,
            cache_salt: None,
            client_priority: None,
        }
    }
}

/// The measured speed of one replica and the size of a typical call. Only `output_tokens` may be 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeedProfile {
    /// Time to first token (TTFT) for a short input.
    pub first_token_ms: u32,
    pub prefill_tokens_per_s: u32,
    /// Output rate of a single call.
    pub decode_tokens_per_s: u32,
    /// Concurrent calls that a replica serves.
    pub slots: u32,
    /// Input of a typical call.
    pub input_tokens: u32,
    /// Output of a typical call.
    pub output_tokens: u32,
}

/// The load balancing policy among a region's replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalancePolicy {
    /// The replica that has the call's prefix cached, unless it is saturated; otherwise the one with the least uncached
    /// input in flight.
    #[default]
    Affinity,
    /// The fewest calls in flight.
    LeastOutstanding,
    /// The most free GPU memory, as the servers report it.
    Headroom,
    /// Each replica in turn, as often as its weight.
    RoundRobin(#[serde(with = "base::Only::<2>")] ()),
    /// A random replica, with a probability proportional to its weight.
    Weighted(#[serde(with = "base::Only::<2>")] ()),
}

impl BalancePolicy {
    /// All policies.
    pub const ALL: [Self; 5] =
        [Self::Affinity, Self::LeastOutstanding, Self::Headroom, Self::RoundRobin(()), Self::Weighted(())];

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Affinity => "affinity",
            Self::LeastOutstanding => "least_outstanding",
            Self::Headroom => "headroom",
            Self::RoundRobin(()) => "round_robin",
            Self::Weighted(()) => "weighted",
        }
    }
}

/// A kind of failure that an operator may want to review before traffic returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantArray)]
pub enum LatchAlarm {
    /// Central declared a region down.
    RegionDown,
    /// A site repeatedly reports more tokens than its calls can have used.
    Overbilling,
}

impl LatchAlarm {
    /// All alarms.
    pub const ALL: [Self; 2] = base::variants();

    /// The name in configuration files.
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
    /// GPU memory of the model's weights, in GB.
    pub weights_gb: u32,
    /// GPU memory of a replica's KV cache, in GB.
    pub cache_gb: u32,
    /// Seconds from start to ready.
    pub load_s: u32,
    /// Whether the model must survive the loss of any one region.
    pub critical: bool,
    /// The regions where it may run.
    pub regions: Residency,
    /// Passed to drivers. Replicas of another version are replaced one by one.
    pub version: Name,
    /// Replica counts, GPUs and the settings of each replica.
    #[serde(default, with = "base::Since::<4>")]
    pub controls: Arc<PlacementControls>,
}

impl ResourceProfile {
    /// The configuration's form of a replica that a driver started in `region`.
    pub fn replica(&self, placed: &PlacedReplica, region: &RegionName) -> Replica {
        self.controls.replica.instantiate(&placed.name, region, &placed.url)
    }

    /// Whether a replica may run in some region that `residency` allows.
    pub fn may_run_within(&self, residency: &Residency) -> bool {
        let common = self.regions.intersect(residency);
        common.regions().is_none_or(|regions| regions.iter().any(|region| self.may_run_in(region)))
    }

    /// Whether a replica may run in `region`.
    pub fn may_run_in(&self, region: &RegionName) -> bool {
        self.regions.allows(region)
            && self.controls.per_region.get(region).is_none_or(|bounds| bounds.max_replicas != Some(0))
    }

    /// A placed replica with this profile's settings in the place of its own.
    pub fn reconfigure(&self, replica: &Replica) -> Replica {
        self.controls.replica.instantiate(&replica.name, &replica.region, &replica.url)
    }
}

/// An operator's constraints on the placement of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementControls {
    /// Replicas in the mesh that are never stopped or displaced. With `None`, one replica runs while GPUs are free.
    pub min_replicas: Option<u16>,
    /// The most replicas in the mesh; `None` is unlimited.
    pub max_replicas: Option<u16>,
    /// Bounds for single regions. Their replicas also count towards the bounds of the mesh.
    pub per_region: BTreeMap<RegionName, ReplicaBounds>,
    /// GPUs of each replica; `None` derives them from the model's memory.
    pub gpus: Option<u8>,
    /// The GPU types that the model may use; empty allows all.
    pub gpu_types: BTreeSet<Name>,
    /// The settings of each replica.
    pub replica: ReplicaTemplate,
}

/// Bounds on the number of a model's replicas in one region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaBounds {
    /// Replicas that are never stopped or displaced.
    pub min_replicas: u16,
    /// `None` is unlimited.
    pub max_replicas: Option<u16>,
}

/// The settings of a [`Replica`] other than its name, region and URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaTemplate {
    pub concurrency: Option<u32>,
    pub requests_per_s: Option<u32>,
    pub requests_per_min: Option<u32>,
    pub tokens_per_min: Option<u64>,
    /// Whether the replicas are called with a credential, which they all share.
    pub authenticated: bool,
    pub policy: Arc<ReplicaPolicy>,
}

impl ReplicaTemplate {
    /// A replica with these settings.
    pub fn instantiate(&self, name: &Name, region: &RegionName, url: &str) -> Replica {
        Replica {
            name: name.clone(),
            region: region.clone(),
            url: url.to_owned(),
            concurrency: self.concurrency,
            requests_per_s: self.requests_per_s,
            requests_per_min: self.requests_per_min,
            tokens_per_min: self.tokens_per_min,
            authenticated: self.authenticated,
            policy: Arc::clone(&self.policy),
        }
    }
}

impl Model {
    /// The settings of the replicas that the mesh starts, if it starts any.
    pub fn replica_template(&self) -> Option<&ReplicaTemplate> {
        self.serving.placement.as_ref().map(|profile| &profile.controls.replica)
    }

    /// The provider that takes the overflow of the replicas, with its rates at time `at`. Requires a price.
    pub fn overflow(&self, at: WallMs) -> Option<(&Name, Rates)> {
        Some((self.provider.as_ref()?, self.price.as_ref()?.at(at)?.rates))
    }
}

impl Replica {
    /// Whether placement, rather than an operator, started the replica.
    pub fn is_placed(&self) -> bool {
        self.name.as_str().starts_with(PLACED_PREFIX)
    }
}

impl Catalog {
    /// Whether the mesh starts the replicas of a model.
    pub fn is_placed(&self, model: &ModelName) -> bool {
        self.models.get(model).is_some_and(|model| model.serving.placement.is_some())
    }

    /// Carries over the placed replicas from `current`, because files and old epochs do not know which replicas are
    /// running. They take the settings that this configuration gives them.
    pub fn keep_placed(&mut self, current: &Self) {
        self.keep_registered(current);
        let changed = current.models.diff(&self.models).map(|model| model.key.clone());
        for name in changed.collect::<Vec<_>>() {
            let Some(model) = self.models.get_mut(&name) else { continue };
            model.replicas.retain(|replica| !replica.is_placed());
            if let Some((running, profile)) = current.models.get(&name).zip(model.serving.placement.as_ref())
            {
                let placed = running.replicas.iter().filter(|replica| replica.is_placed());
                model.replicas.extend(placed.map(|replica| profile.reconfigure(replica)));
            }
        }
    }
}
