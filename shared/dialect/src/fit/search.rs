//! Decides whether the target's own web search can stand in for the client's.

use wire::catalog::Dialect;

use super::FitTarget;
use crate::ClientApi;
use crate::canon::{ChatCall, ConversionError, LossReport, ToolChoice, WebSearch};

pub(super) fn fit(
    call: &mut ChatCall,
    target: FitTarget<'_>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let Some(mut search) = call.search.take() else { return Ok(()) };
    let is_alone = call.tools.is_empty();
    let is_forbidden = call.tool_choice == Some(ToolChoice::None);
    if is_alone {
        search.is_forced |= call.tool_choice == Some(ToolChoice::Any);
        (call.tool_choice, call.parallel_tools) = (None, None);
    }
    if is_forbidden || matches!(call.tool_choice, Some(ToolChoice::Named(_))) {
        return Ok(());
    }
    if let Some(why) = obstacle(&search, call, target) {
        // A request with no other tool is made for its search, and a model without one would invent the results.
        // Clients of the Responses API offer a search by default.
        if search.is_forced || (is_alone && target.client != ClientApi::Responses) {
            let hint = format!("is a provider-specific tool, and {why}; remove it or use another model");
            return Err(ConversionError::new(search.path, hint));
        }
        losses.drop(search.path, why);
        return Ok(());
    }
    losses.drop(search.path.as_str(), "the model's own search is used, and its citations are not returned");
    if search.is_forced && target.dialect != Dialect::Responses {
        losses.drop("tool_choice", "the model decides whether it searches");
    }
    if search.is_forced {
        call.tools.clear();
        (call.tool_choice, call.parallel_tools) = (None, None);
    }
    if target.dialect == Dialect::Gemini && !search.location.is_empty() {
        losses.drop(format!("{}.user_location", search.path), "");
    }
    call.search = Some(search);
    Ok(())
}

/// The reason why the target cannot run the search as the client has restricted it.
fn obstacle(search: &WebSearch, call: &ChatCall, target: FitTarget<'_>) -> Option<&'static str> {
    const NO_SEARCH: &str = "the model has no web search";
    let allows = !search.allowed_domains.is_empty();
    let blocks = !search.blocked_domains.is_empty();
    let has_functions = !search.is_forced && !call.tools.is_empty();
    let (lacks_filter, conflicts) = match target.dialect {
        _any if target.traits.web_search != Some(true) => return Some(NO_SEARCH),
        Dialect::Anthropic => (allows && blocks, call.tools.iter().any(|tool| tool.name == "web_search")),
        Dialect::Responses => (blocks, false),
        Dialect::Gemini | Dialect::Openai => (allows || blocks, true),
        _other => return Some(NO_SEARCH),
    };
    if search.max_uses == 0 {
        Some("the model has no price for a search, or a budget cannot pay for one")
    } else if lacks_filter {
        Some("the model's search cannot be restricted to these domains")
    } else {
        (conflicts && has_functions).then_some("the model's search cannot be combined with these functions")
    }
}
