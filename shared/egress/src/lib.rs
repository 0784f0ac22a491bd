//! The upstream client. Local dispatch, peer edges and central's relay all call models through [`Egress::serve`].
//! [`Egress::forward`] and [`serve_forwarded`] are the two ends of a call that crosses the mesh.
//!
//! This crate selects the instance of a model (by the rules of the `upstream` crate), validates responses, pools
//! connections and enforces the timeouts of an attempt. It retries on other instances: at most
//! [`EgressOptions::attempts`] in total, each instance once, and never after the first event or byte of a response was
//! passed on. A provider's models share its keys. If a key is rejected or rate-limited, the call is retried at once
//! with another key, each key once, which does not count as an attempt. The choice of region or provider, billing and
//! the client's connection are handled elsewhere.
//!
//! Each call drives its own connection, with no task between the upstream's socket and the client's. Dropping a
//! response or its future closes the connection, which cancels the upstream request. [`CallProgress`] reports how far
//! the call got.

mod batching;
mod body;
pub mod call;
mod capture;
mod collector;
mod cpu_gate;
mod credential;
mod detour;
mod exchange;
mod fair_semaphore;
mod forward;
mod in_process;
mod payload;
mod pieces;
mod pool;
mod provider;
mod replica;
pub mod secret_file;
mod serve;
mod shared_limits;
mod spans;
mod split;
pub mod transport;

pub use body::UpstreamBody;
pub use call::api::target_of;
pub use call::headers::via_of_mesh;
pub use capture::CaptureStore;
pub use collector::variables::sampled_per_mille;
pub use collector::{CollectorError, start_tracer};
pub use cpu_gate::{CpuGate, ThreadPool};
pub use credential::Credential;
pub use detour::forward_detour;
pub use dialect::ApiAdapter;
pub use exchange::{CallError, CallResult, UpstreamResponse};
pub use fair_semaphore::{FairPermit, FairSemaphore};
pub use forward::chunks::LinkChunks;
pub use forward::errors::NO_CREDIT;
pub use forward::memory::{BodyBuffer, MemoryBudget, MemoryFullError, TextBuffer};
pub use forward::progress::{CallProgress, PendingTail};
pub use forward::queue::{FairQueue, NotReady, WaitResult};
pub use forward::server::{NO_PROCESSOR_TIME, reject_draining, serve_forwarded};
pub use forward::start_window::{StartWindows, UnconfirmedBatch};
pub use forward::{link_timeout, stream_timeout};
pub use in_process::InProcessRelay;
pub use payload::{ChunkStream, Payload};
pub use pool::adapters::LoraAdapters;
pub use pool::basic_check::{BasicCheck, GeneratedProbe};
pub use pool::health::{HealthProbe, PoolLoad};
pub use pool::provider::{KeyModelSummary, KeySummary, UpstreamKey};
pub use pool::server::listed_context;
pub use pool::siblings::{SharedPrefixes, SiblingUpdate};
pub use pool::{Egress, EgressOptions, InstanceStatus, Upstream};
pub use provider::provider_upstreams;
pub use replica::replica_upstream;
pub use shared_limits::{LimitTier, SharePermit, ShareRefusal, ShareRequest, SharedLimits};
pub use spans::gen_ai_provider;
pub use transport::fetch::{FetchError, FetchErrorKind, FetchPool, HttpCall, HttpClient};
pub use transport::origin::{Origin, ParseOriginError};
pub use transport::proxy::{ProxyError, check_proxy_variables};
pub use transport::tls::{TlsConfigError, UpstreamTls};
pub use upstream::{KeySettings, QueueFullError, QueueLimits, QueueRequest, ResourceId, UpstreamLimits};

#[cfg(test)]
mod tests;
