//! Actors around the mesh: clients, operators, model servers and DNS. Each sees the mesh only from outside and records
//! its observations in the history.

mod agent;
mod budget_edits;
mod caller;
mod clickhouse;
mod concurrent_operators;
mod dns;
mod embeddings;
mod issuers;
mod keys;
mod live_changes;
mod members;
mod model;
mod observer;
mod operator;
mod registrant;
mod rollouts;
mod sessions;
mod webhooks;

pub use agent::{AgentClient, AgentKind};
pub use caller::{CallerActor, CallerSetup};
pub use concurrent_operators::ConcurrentOperators;
pub use dns::EdgeResolver;
pub use embeddings::{EmbeddingsClient, embeddings_model};
pub use issuers::{IssuerOperator, callers_issuer, callers_token};
pub use keys::KeyOperator;
pub use live_changes::{BOUND, LiveChangeOperator};
pub use members::CentralMembers;
pub use model::ModelServer;
pub use observer::{MeshObserver, observation};
pub use operator::ConfigOperator;
pub use registrant::{Registrant, watch_registrations};
pub use sessions::{SessionClient, session_objects};
