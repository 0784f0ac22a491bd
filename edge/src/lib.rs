//! The edge: a regional node that takes calls and answers them.
//!
//! In the order of a call's path: [`ingress`] (bytes become an arrival), `identity` (who calls), `convert` (what is
//! asked), `idempotency` (whether it was made before),
//! `counting` (how many tokens it has), `routing` and `scores` (where it may go), `admission` (whether it may be made now), `dispatch` (attempts until one
//! answers), `fallback` (when none does), `relay` (the answer on its way), `settle` (exactly one receipt); [`call`] walks them in one function. Around
//! them: [`config`] and [`snapshot`] (what the operator said), `rejection` (what callers are told), `record`, `debug`
//! and `metrics` (what is seen of a call), `pages` (what is no call), `peers` (calls of other nodes), [`node`] (all of it,
//! started and stopped). Protocols other than one request and its answer come in by `doors`, which make calls of them; `multipart`
//! and `scratch` take uploads, and `kept` and `answers` have what outlives a request.
//! `dns` is how callers find the node, `regions` what it knows of the others, `placement` how it starts and stops model servers.

mod admission;
mod answers;
mod call;
pub mod config;
mod convert;
mod count;
mod counting;
mod credentials;
mod debug;
mod dice;
mod dispatch;
mod dns;
mod doors;
mod fallback;
mod hall;
mod idempotency;
mod identity;
mod ingress;
mod journal;
mod kept;
pub mod link;
mod losses;
mod metrics;
mod multipart;
pub mod node;
mod pages;
mod passes;
mod payers;
mod peers;
mod placement;
pub mod purse;
mod record;
mod refusals;
mod regions;
mod rejection;
mod relay;
mod routing;
mod scenarios;
mod scores;
mod scratch;
mod settle;
pub mod snapshot;
mod spans;
mod spool;
mod thresholds;
mod translate;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod tests;
