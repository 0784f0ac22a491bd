//! The HTTP server, HTTP client and fixtures that tests and simulations share. They run on any [`runtime::Host`], real
//! or simulated, and depend on neither node.
//!
//! Handlers, bodies and futures are boxed, so that hyper is compiled here and not again in each test binary.

#![expect(clippy::missing_panics_doc, reason = "a failure here is the failure of the test that called")]

pub mod body;
pub mod bucket;
mod client;
pub mod counting_host;
mod executor;
pub mod fixtures;
pub mod golden;
mod server;
pub mod tls;

pub use body::Body;
pub use client::{Connection, TestResponse};
pub use server::{Handler, HttpOptions, TestServer, listen, response, serve_connection};
