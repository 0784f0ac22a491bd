//! The front of an edge: listeners, configuration, authentication, limits and token counts.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`limits`], [`tokenize`], [`identity`] | Rate and concurrency limits; token counts; authentication. |
//! | [`snapshot`], [`rejection`] | The configuration in force; error responses. |
//! | [`ingress`] | Listeners, HTTP, bodies, paths and headers. |
//! | [`config`], [`rng`], [`reuse`] | The configuration file; random numbers; the results for texts that requests repeat. |

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod config;
pub mod identity;
pub mod ingress;
pub mod limits;
pub mod rejection;
pub mod reuse;
pub mod rng;
pub mod snapshot;
pub mod tokenize;
