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

mod api;
pub mod budget;
pub mod config;
pub mod control;
mod identity;
mod ingress;
mod limits;
pub mod node;
mod pipeline;
mod regions;
mod rejection;
mod rng;
pub mod snapshot;
mod tokenize;

#[cfg(test)]
mod tests;
