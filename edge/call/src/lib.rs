//! Admits a routed request, tries its targets, and settles it exactly once.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`dispatch`] | Tries the targets, with retries and hedging, until one responds. |
//! | [`settle`] | Bills the call: writes its receipt and releases its hold. |
//! | [`observe`] | Emits the records, spans and metrics of a request that has ended. |
//! | [`pacing`] | Holds a request back, or sheds it, while the node's processors are saturated. |
//! | [`admission`] | Checks rate and concurrency limits, then places a hold on the budgets. |

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod admission;
pub mod dispatch;
pub mod observe;
pub mod pacing;
pub mod settle;
