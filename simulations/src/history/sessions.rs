//! Observations of realtime sessions, at the model servers.

use base::Mono;

/// The model that only sessions use.
pub const SESSION_MODEL: &str = "live";

/// The budget that is added while sessions are open.
pub const SESSION_BUDGET: &str = "voice";

/// Its limit, below 100. A response costs one cent.
pub const SESSION_BUDGET_CENTS: usize = 60;

/// A response that a model server has sent whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionResponse {
    pub at: Mono,
    /// Whether its edge had the budget before the client asked for it.
    pub is_under_budget: bool,
}
