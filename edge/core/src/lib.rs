//! The edge's decision logic as pure state machines: rate limits, cost bounds and estimates, model scoring, target
//! selection, retries, and the budget wallet.
//!
//! This crate does no I/O. The edge passes in the current time and random numbers, and does the locking.

pub mod bound;
pub mod decision;
pub mod delivery;
pub mod deviation;
pub mod estimate;
pub mod generation;
pub mod limits;
pub mod plan;
pub mod readiness;
pub mod retry;
pub mod score;
pub mod spending;
pub mod strategy;
pub mod wallet;
