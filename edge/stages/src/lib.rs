//! The stages that apply to some requests, before routing and around dispatch.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`shadow`] | Sends a copy of a sampled call to another model. |
//! | [`background`] | Runs a response without its client, and keeps its events. |
//! | [`idempotency`] | Claims the `Idempotency-Key`, or replays the first response. |
//! | [`cache`] | Serves a stored response, or that of an identical request in flight. |
//! | [`guardrails`] | Applies guardrails and system prompts to the request, and later guardrails to the response. |
//! | [`receive`] | Reads and parses the request's body. |
//! | [`references`] | Expands references to stored responses, checks provider ids, and later stores the response. |
//! | [`store`] | Keeps stored responses. |

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod background;
pub mod cache;
pub mod guardrails;
pub mod idempotency;
pub mod receive;
pub mod references;
pub mod shadow;
pub mod store;
