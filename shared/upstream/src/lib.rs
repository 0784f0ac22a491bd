//! Which instance of a model serves a call, and what a call's end says about the instance that served it.
//!
//! Decided here: the choice among instances ([`Replicas`]) and
//! among the keys of a provider ([`Keys`]), what an answer says to be left of a key's limits ([`Quota`]), when one is out and how it comes back ([`Breaker`]), whose
//! fault an answer or a broken connection is ([`of_status`], [`of_fault`]), how long to wait ([`Backoff`],
//! [`retry_after`]), and in which order calls are served that wait ([`Queue`]). From: offers, outcomes, the time and drawn numbers, all handed in. Nothing here does I/O, reads a
//! clock or draws.

mod affinity;
mod backoff;
mod breaker;
mod gauges;
mod instance;
mod keys;
mod queue;
mod quota;
mod replicas;
mod speed;
mod terms;
mod verdict;
mod window;
mod witnesses;

pub use affinity::Affinity;
pub use backoff::{Backoff, retry_after};
pub use breaker::{Breaker, BreakerOptions, Pass};
pub use gauges::Gauges;
pub use instance::{Health, Instance, Offer, Ticket};
pub use keys::{
    Away, Barred, Barrier, KeyCall, KeyModelStatus, KeyStatus, KeyTerms, KeyTicket, Keys, KeysOffer,
};
pub use queue::{Bounds, Crowded, Lack, Queue, Served, Turn, Waiter};
pub use quota::{Left, Quota};
pub use replicas::{Occupancy, Replicas, Seat};
pub use speed::Speed;
pub use terms::Terms;
pub use verdict::{Fault, Verdict, of_fault, of_status};
pub use window::{Counts, Outcome, Trip, Window};
pub use witnesses::Witnesses;
