//! The edge: the regional data-plane node that serves clients' requests.
//!
//! The modules form layers. Each imports only from the rows below its own, and a test enforces that. To follow a
//! request, start at `pipeline.rs`. Rate limits are checked in `pipeline::admission`, retries are decided in
//! `pipeline::dispatch`, and requests are billed in `pipeline::settle`.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`node`] | Startup, graceful shutdown, streams from peers, DNS and replica placement. |
//! | `api` | The HTTP router, and endpoints that are not one plain call: WebSocket, gRPC, files and batches. |
//! | `pipeline` | The stages of a call, from arrival to settlement. |
//! | `regions` | The choice of a region. |
//! | [`control`] | The session with central, the control plane. |
//! | [`budget`], `limits`, `tokenize`, `identity` | Budgets, rate and concurrency limits, token counts, authentication. |
//! | [`snapshot`], `rejection` | The configuration in force; error responses. |
//! | `ingress` | Listeners, HTTP, bodies, paths and headers. |
//! | [`config`], `rng`, `reuse` | The configuration file; random numbers; the results for texts that requests repeat. |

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
mod reuse;
mod rng;
pub mod snapshot;
mod tokenize;

pub use edge_core::decision;
pub use ingress::{CallKind, Endpoint};

#[cfg(test)]
mod tests;
