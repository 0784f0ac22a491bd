//! What talks to a model. [`Egress::serve`] is the one function that local dispatch, a peer edge and central's relay all
//! call; [`Egress::forward`] and [`serve_forwarded()`] are the two ends of a call that crosses the mesh.
//!
//! Decided here: which instance of a model serves (`upstream`'s rules), whether what it answered is
//! an answer, whether another instance of the same set is tried (at most [`EgressOptions::attempts`] in all, each instance
//! once, never after the first event or byte of an answer was handed on), how connections are kept and replaced, and
//! every time limit of an attempt. A provider's keys are shared by its models; a call that a key was refused or limited for is
//! made with another key at once, each key once, which is no other attempt at the instance. Never here: which region or provider (routing), money, the caller's connection.
//!
//! A call drives its own connection: no task stands between the upstream's socket and the caller's. Dropping an
//! exchange at any moment, or its future, closes the connection and thereby cancels the upstream's work; [`CallProgress`] says how
//! far it came.

mod body;
pub mod call;
mod credential;
mod detour;
mod exchange;
mod forward;
mod payload;
mod pool;
mod provider;
mod serve;
mod spans;
pub mod transport;

pub use body::UpstreamBody;
pub use call::api::target_of;
pub use credential::Credential;
pub use detour::forward_detour;
pub use dialect::ApiAdapter;
pub use exchange::{CallError, CallResult, UpstreamResponse};
pub use forward::memory::{BodyBuffer, MemoryBudget, MemoryFullError};
pub use forward::progress::{CallProgress, PendingTail};
pub use forward::queue::{FairQueue, NotReady, WaitResult};
pub use forward::server::{reject_draining, serve_forwarded};
pub use payload::{ChunkStream, Payload};
pub use pool::health::{HealthProbe, PoolLoad};
pub use pool::instance::InstanceStatus;
pub use pool::provider::{KeyModelSummary, KeySummary, UpstreamKey};
pub use pool::{Egress, EgressOptions, Upstream};
pub use provider::provider_upstreams;
pub use transport::fetch::{FetchError, fetch};
pub use transport::origin::{Origin, ParseOriginError};
pub use transport::tls::{TlsConfigError, UpstreamTls};
pub use upstream::{KeySettings, QueueFullError, QueueLimits, QueueRequest, ResourceId, UpstreamLimits};

#[cfg(test)]
mod tests;
