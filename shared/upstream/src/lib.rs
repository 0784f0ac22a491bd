//! Which instance of a model serves a call, and what a call's end says about the instance that served it.
//!
//! Decided here: the choice among instances ([`ReplicaBalancer`]) and
//! among the keys of a provider ([`KeyPool`]), what an answer says to be left of a key's limits ([`ProviderQuota`]), when one is out and how it comes back ([`CircuitBreaker`]), whose
//! fault an answer or a broken connection is ([`classify_status`], [`classify_fault`]), how long to wait ([`Backoff`],
//! [`retry_after`]), and in which order calls are served that wait ([`WeightedFairQueue`]). From: offers, outcomes, the time and drawn numbers, all handed in. Nothing here does I/O, reads a
//! clock or draws.

mod affinity;
mod backoff;
mod breaker;
mod gauges;
mod instance;
mod keys;
mod limits;
mod queue;
mod quota;
mod replicas;
mod speed;
mod tenant_failures;
mod verdict;
mod window;

pub use affinity::AffinityTable;
pub use backoff::{Backoff, retry_after};
pub use breaker::{BreakerGeneration, BreakerOptions, CircuitBreaker};
pub use gauges::ServerLoad;
pub use instance::{Availability, HealthSignal, InstanceLimiter, InstanceTicket};
pub use keys::{
    CooldownCause, KeyAvailability, KeyBlock, KeyBlockReason, KeyModelStatus, KeyPool, KeyRequest,
    KeySettings, KeyStatus, KeyTicket,
};
pub use limits::UpstreamLimits;
pub use queue::{
    Dequeued, QueueEntryId, QueueFullError, QueueLimits, QueueRequest, ResourceId, WeightedFairQueue,
};
pub use quota::{ProviderQuota, QuotaRemainder};
pub use replicas::{Occupancy, ReplicaBalancer, ReplicaTicket};
pub use speed::ModelSpeed;
pub use tenant_failures::TenantFailureFilter;
pub use verdict::{FailureVerdict, UpstreamFault, classify_fault, classify_status};
pub use window::{BreakerOutcome, OutcomeCounts, OutcomeWindow, TripReason};
