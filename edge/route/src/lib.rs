//! Parses a request, and decides which models may serve it, by which paths and at what cost.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`routing`] | Applies routing rules, resolves the model name to targets and bounds the cost of each. |
//! | [`destination`] | Decides whether the caller's data may go to a model, and under which budgets and guardrails. |
//! | [`convert`] | Parses the body in the client's dialect, and later writes it in the target's. |
//! | [`upload`] | Reads bodies within their limits. |
//! | [`request`] | An authenticated request and the stages' findings about it. |
//! | [`arrival`] | The request head and its origin. |
//! | [`overrides`] | The timeouts, strategy and region that a request sets. |
//! | [`context`], [`route_trace`] | What every stage may use of the node; the record of a routing decision. |

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod arrival;
pub mod context;
pub mod convert;
pub mod destination;
pub mod overrides;
pub mod request;
pub mod route_trace;
pub mod routing;
pub mod upload;
