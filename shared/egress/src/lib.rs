//! What talks to a model. [`Egress::serve`] is the one function that local dispatch, a peer edge and central's relay all
//! call; [`Egress::forward`] and [`answer()`] are the two ends of a call that crosses the mesh.
//!
//! Decided here: which instance of a model serves (`upstream`'s rules), whether what it answered is
//! an answer, whether another instance of the same set is tried (at most [`Options::attempts`] in all, each instance
//! once, never after the first event or byte of an answer was handed on), how connections are kept and replaced, and
//! every time limit of an attempt. A provider's keys are shared by its models; a call that a key was refused or limited for is
//! made with another key at once, each key once, which is no other attempt at the instance. Never here: which region or provider (routing), money, the caller's connection.
//!
//! A call drives its own connection: no task stands between the upstream's socket and the caller's. Dropping an
//! exchange at any moment, or its future, closes the connection and thereby cancels the upstream's work; [`Left`] says how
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

pub use body::ReplyBody;
pub use call::api::target_of;
pub use credential::Credential;
pub use detour::forward_detour;
pub use dialect::Adapter;
pub use exchange::{Exchange, Failed, Reply};
pub use forward::memory::{Full, Gathering, Room};
pub use forward::progress::{Asked, Left};
pub use forward::queue::{Line, NotYet, Waited};
pub use forward::server::{answer, decline};
pub use payload::{Payload, Pieces};
pub use pool::health::{PoolLoad, Probe};
pub use pool::instance::InstanceStatus;
pub use pool::provider::{Key, KeyModelState, KeyState};
pub use pool::{Egress, Options, Upstream};
pub use provider::provider_upstreams;
pub use transport::fetch::{Unfetched, fetch};
pub use transport::origin::{BadOrigin, Origin};
pub use transport::tls::{BadAuthority, Tls};
pub use upstream::{Bounds, Crowded, KeyTerms, Lack, Terms, Waiter};

#[cfg(test)]
mod tests;
