//! Cross-region load balancing and circuit breaking: which region or provider an edge sends a call to, and when it
//! considers one unhealthy.
//!
//! An edge has one [`PlanState`], which tracks central's traffic plan and its age, and one [`PoolRouter`] per pool. A
//! router receives load reports and call outcomes, and decides from those and the plan alone. The terms *site*, *pool*,
//! *class* and *work* are defined in [`wire::regions`]. This crate does no I/O; the edge passes in the time and random
//! numbers, and does the locking.

mod cached;
mod call;
mod choice;
mod correction;
mod failover;
mod hedge;
mod load;
mod router;
mod schedule;
mod target;

pub use cached::CachedInput;
pub use call::{ChoiceReason, NoSiteError, SiteDecision, SteeringPreferences, SteeringRequest};
pub use load::report;
pub use router::{PoolRouter, RouterActions, RouterOptions, SiteAttempt};
pub use schedule::{PlanFreshness, PlanState};
pub use target::{SiteProfile, saved_prefill};
pub use wire::regions::SiteStatus;

#[cfg(test)]
mod tests;
