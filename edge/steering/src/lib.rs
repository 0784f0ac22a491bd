//! To which region or provider an edge sends a call, and when it stops and starts trusting one (PLC-2, PLC-6, SEC-2).
//!
//! An edge keeps one [`PlanState`], central's plan as it ages, and one [`PoolRouter`] for each pool. The router is told load
//! reports and outcomes, and decides from them and the schedule alone. The words *site*, *pool*, *class* and *work* are
//! those of [`wire::regions`]. Nothing here does I/O, reads a clock, draws a number or holds a lock.

mod call;
mod choice;
mod correction;
mod failover;
mod hedge;
mod load;
mod router;
mod schedule;
mod target;

pub use call::{ChoiceReason, NoSiteError, SiteDecision, SteeringPreferences, SteeringRequest};
pub use load::report;
pub use router::{PoolRouter, RouterActions, RouterOptions, SiteAttempt};
pub use schedule::{PlanFreshness, PlanState};
pub use target::SiteProfile;
pub use wire::regions::SiteStatus;

#[cfg(test)]
mod tests;
