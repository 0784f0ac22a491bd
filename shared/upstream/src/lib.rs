//! Load balancing and health tracking for the upstreams of a model.
//!
//! The crate has replica selection ([`ReplicaBalancer`]), provider key selection ([`KeyPool`]), provider quota headers
//! ([`ProviderQuota`]), the [`CircuitBreaker`], failure classification ([`classify_status`], [`classify_fault`]), retry
//! delays ([`retry_after()`]), the [`WeightedFairQueue`], limit [`sharing`] and the rules of [`registration`]. It performs no
//! I/O: callers pass in outcomes, the time and random numbers.

mod activity;
mod affinity;
mod breaker;
mod capacity;
mod check;
mod gauges;
mod instance;
mod keys;
mod latency;
mod limits;
mod overload;
mod pauses;
mod queue;
mod quota;
mod regional_speeds;
pub mod registration;
mod replicas;
mod retry_after;
pub mod sharing;
mod silence;
mod slowdown;
mod speed;
mod tenant_failures;
mod verdict;
mod window;

pub use activity::EngineActivity;
pub use affinity::{AffinityId, AffinityRank, PrefixIndex, PrefixMatches};
pub use breaker::{CircuitBreaker, TenantBreakers, TripReason};
pub use capacity::ReportCoverage;
pub use check::{CheckOutcome, CheckTracker};
pub use gauges::ServerLoad;
pub use instance::{Availability, HealthSignal, InstanceLimiter, InstanceTicket};
pub use keys::{
    CooldownCause, KeyAvailability, KeyBlock, KeyBlockReason, KeyModelStatus, KeyPool, KeyRequest,
    KeySettings, KeyStatus, KeyTicket,
};
pub use latency::LatencyDetector;
pub use limits::UpstreamLimits;
pub use overload::{OverloadDetector, TARGET_DELAY};
pub use queue::{
    Dequeued, QueueEntryId, QueueFullError, QueueLimits, QueueRequest, ResourceId, WeightedFairQueue,
};
pub use quota::{ProviderQuota, QuotaRemainder};
pub use regional_speeds::RegionalSpeeds;
pub use replicas::{
    BreakerOptions, CallFlow, Occupancy, QueuePlace, ReplicaBalancer, ReplicaTicket, planned_replicas,
};
pub use retry_after::retry_after;
pub use silence::{CallWork, SilenceDetector, SilenceTicket, VERDICT_SILENCE, WaitOutcome};
pub use slowdown::SlowdownDetector;
pub use speed::ModelSpeed;
pub use tenant_failures::TenantFailureFilter;
pub use verdict::{FailureVerdict, UpstreamFault, classify_fault, classify_status};
pub use window::{BreakerOutcome, OutcomeCounts, OutcomeWindow};
