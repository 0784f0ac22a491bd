//! Fits a call to the traits of its target model, and reports each change.
//!
//! [`fit_call`] changes a canonical call before it is written. [`fit_passthrough`] makes the same changes in place to
//! a body in the target's own API. Both are deterministic, and the result for one turn never depends on later turns,
//! so prompt caches keep working.

mod formats;
mod media;
mod names;
mod options;
mod passthrough;
mod reasoning;
mod roles;
mod schema;
mod search;
mod tools;

use wire::catalog::Dialect;
use wire::catalog::traits::ModelTraits;

use crate::ClientApi;
use crate::canon::{ChatCall, ConversionError, LossReport, ReasoningConfig};
pub use formats::has_unaccepted_schema;
pub(crate) use media::type_of_bytes;
pub use names::ReplacedNames;
pub use passthrough::{PassthroughFit, fit_passthrough};
pub(crate) use reasoning::least_reasoning;
pub(crate) use schema::describe;

/// The two ends of a conversion.
#[derive(Clone, Copy, Debug)]
pub struct FitTarget<'a> {
    /// The API that the call arrived in.
    pub client: ClientApi,
    /// The API that the call is written in.
    pub dialect: Dialect,
    /// The model's resolved traits, without the defaults of the dialect.
    pub traits: &'a ModelTraits,
}

/// Fits `call` to its target and stores the target's traits in it, for the writer. Returns the names to restore in the
/// response.
///
/// # Errors
/// [`ConversionError`] names a field that cannot be fitted without changing the call's meaning.
pub fn fit_call(
    call: &mut ChatCall,
    target: FitTarget<'_>,
    losses: &mut LossReport,
) -> Result<ReplacedNames, ConversionError> {
    let mut traits = target.traits.for_dialect(target.dialect);
    // OpenAI's chat completions return no reasoning for an effort, and an unverified account may not ask for any.
    let is_effort_only =
        target.client == ClientApi::Openai && matches!(call.thinking, Some(ReasoningConfig::Effort(_)));
    let is_shown = !is_effort_only && call.thinking != Some(ReasoningConfig::Off);
    traits.reasoning_summary = traits.reasoning_summary.or(Some(is_shown));
    let target = FitTarget { traits: &traits, ..target };
    search::fit(call, target, losses)?;
    tools::fit(call, &traits, losses)?;
    formats::fit(call, target, losses);
    media::fit(call, &traits, losses)?;
    roles::fit(call, target, losses)?;
    call.thinking = call.thinking.and_then(|asked| reasoning::fit(asked, target, losses));
    if target.dialect == Dialect::Anthropic {
        options::hash_contact(&mut call.user, losses);
    }
    options::fit(call, &traits, losses);
    let names = names::fit(call, &traits, losses)?;
    call.traits = traits;
    Ok(names)
}

#[cfg(test)]
mod tests;
