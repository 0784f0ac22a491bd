//! The limits on the uses and results of hosted tools. A cost bound includes only the limits that the request is sent
//! with, or that its provider documents.

use base::{ChargeableExtras, HostedTool, PriceVersion, Tokens};
use wire::catalog::{Dialect, Model, UnpricedAction};

use super::rewrite::BodyRewrite;
use super::{
    DEFAULT_MAX_USES, DestinationModel, FieldLocation, LIMITED, PricedField, PricedFieldKind, PricedFields,
};
use crate::canon::LossReport;

/// The field that limits the calls of all hosted tools in the Responses API.
static MAX_TOOL_CALLS: FieldLocation = FieldLocation::TopLevel("max_tool_calls");

/// OpenAI limits the context of web searches to 128k, whatever the model's
/// (<https://developers.openai.com/api/docs/guides/tools-web-search>).
const OPENAI_SEARCH_TOKENS: Tokens = Tokens(128 * 1_024);
/// One file search at OpenAI returns at most 50 chunks (`max_num_results`) of 4,096 tokens (`max_chunk_size_tokens`).
const OPENAI_FILE_SEARCH_TOKENS: u64 = 50 * 4_096;

/// The most tokens that web searches add to one pass of `model`; `None` if its provider states no limit.
pub fn search_result_tokens(model: &Model) -> Option<Tokens> {
    has_openai_tools(model).then_some(OPENAI_SEARCH_TOKENS)
}

fn has_openai_tools(model: &Model) -> bool {
    model.dialect == Dialect::Responses
        && matches!(model.profile.traits.service.as_deref(), Some("openai" | "azure"))
}

impl PricedFields {
    /// Adds the tools that `model` is sent under a budget's `limit`, and the bounds on their rounds and results.
    pub(super) fn add_tools(&self, extras: &mut ChargeableExtras, model: &Model, limit: Option<u32>) {
        let mut results = Some(Tokens(0));
        let mut max_calls = None;
        for field in &self.found {
            let Some(kind) = field.limited(limit, model.dialect) else { continue };
            kind.add_to(extras, field.is_allowed(model));
            results = results.zip(kind.result_tokens(model)).map(|(sum, more)| sum.saturating_add(more));
            max_calls = max_calls.max(kind.max_uses());
        }
        extras.result_tokens = results.filter(|_sum| extras.rounds() > 0);
        if model.dialect == Dialect::Responses {
            // An MCP server's list of tools is input too, but no call.
            let listings = u32::from(extras.tool_rounds > 0);
            extras.tool_rounds = extras.tool_rounds.saturating_add(listings);
            extras.max_rounds =
                max_calls.map(|calls| calls.saturating_add(listings + extras.unlimited_searches.min(1)));
        }
    }

    /// Sets the limit of the Responses API, whose tool loop has none of its own, to the uses that are held.
    pub(super) fn limit_calls(
        &self,
        to: DestinationModel<'_>,
        rewrite: &mut BodyRewrite<'_>,
        losses: &mut LossReport,
    ) {
        if !to.passthrough || to.model.dialect != Dialect::Responses {
            return;
        }
        let allowed = self.found.iter().filter(|field| field.treatment(to) == UnpricedAction::Allow);
        let mut sent =
            allowed.filter_map(|field| Some((field, field.limited(to.max_tool_uses, Dialect::Responses)?)));
        let Some(calls) = sent.clone().filter_map(|(_field, kind)| kind.max_uses()).min() else { return };
        if sent.clone().all(|(field, kind)| kind == field.kind) {
            if sent.any(|(field, _kind)| field.needs_limit(to.price)) {
                losses.drop(MAX_TOOL_CALLS.path(), LIMITED);
            } else if to.is_strict && !self.has_call_limit {
                losses.drop(MAX_TOOL_CALLS.path(), "set, because a budget needs a limit");
            } else {
                return;
            }
        }
        rewrite.replace(&MAX_TOOL_CALLS, Some(calls.into()));
    }
}

impl PricedField {
    /// The field under a budget's `limit` on the uses of each tool; `None` if it is left out. A tool for which the API
    /// takes no limit keeps its uses.
    pub(super) fn limited(&self, limit: Option<u32>, dialect: Dialect) -> Option<PricedFieldKind> {
        use PricedFieldKind::{FreeTool, Search, Tool, ToolSearch, UsuallyFreeTool};
        let Some(limit) = limit.filter(|_limit| !matches!(self.location, FieldLocation::Message(_))) else {
            return Some(self.kind);
        };
        // Deferred tools need their search.
        if limit == 0 && self.kind.is_hosted_tool() && !matches!(self.kind, ToolSearch(..)) {
            return None;
        }
        let uses = self.kind.max_uses().unwrap_or_default().min(limit.max(1));
        Some(match (self.kind, dialect) {
            (Tool(HostedTool::CodeExecution, _), Dialect::Anthropic) => self.kind,
            (Search(_), Dialect::Anthropic | Dialect::Responses) => Search(Some(uses)),
            (Tool(tool, _), Dialect::Anthropic | Dialect::Responses) => Tool(tool, Some(uses)),
            (UsuallyFreeTool(tool, _), Dialect::Anthropic) => UsuallyFreeTool(tool, uses),
            (FreeTool(_), Dialect::Responses) => FreeTool(uses),
            (ToolSearch(_, tokens), Dialect::Responses) => ToolSearch(uses, tokens),
            _unlimited => self.kind,
        })
    }

    /// Whether the field is a tool with a fee for each use, and without a limit.
    pub(super) fn needs_limit(&self, price: Option<&PriceVersion>) -> bool {
        matches!(self.kind, PricedFieldKind::Search(None) | PricedFieldKind::Tool(_, None))
            && self.has_fee(price)
    }
}

impl PricedFieldKind {
    /// A search among `tools`, whose definitions are held at two tokens for each byte.
    pub(super) fn tool_search(uses: u32, tools: Option<json::index::Value<'_>>) -> Self {
        Self::ToolSearch(uses, Tokens(tools.map_or(0, |tools| 2 * tools.raw().len() as u64)))
    }

    /// The uses of a tool, as the request limits them or else by default.
    pub(super) fn max_uses(self) -> Option<u32> {
        match self {
            Self::Search(max) | Self::Tool(_, max) => Some(max.unwrap_or(DEFAULT_MAX_USES)),
            Self::FreeTool(max) | Self::UsuallyFreeTool(_, max) | Self::ToolSearch(max, _) => Some(max),
            _other => None,
        }
    }

    fn is_hosted_tool(self) -> bool {
        self.max_uses().is_some()
            || matches!(self, Self::UnlimitedSearch | Self::UnreportedSearch | Self::UnreportedTool(_))
    }

    /// The most tokens that the field adds to one pass of `model`; `None` if only the context bounds them.
    fn result_tokens(self, model: &Model) -> Option<Tokens> {
        match self {
            Self::Search(_) => search_result_tokens(model),
            Self::Tool(HostedTool::FileSearch, _) if has_openai_tools(model) => {
                Some(Tokens(u64::from(self.max_uses()?) * OPENAI_FILE_SEARCH_TOKENS))
            }
            Self::ToolSearch(_, definitions) => Some(definitions),
            _other => (!self.is_hosted_tool()).then_some(Tokens(0)),
        }
    }
}
