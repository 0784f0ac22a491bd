//! Counts the uses of hosted tools that a response's content shows, because its usage reports few of them.

use base::{HostedTool, ToolUses};
use json::tree::Json;

use crate::canon::ReportedUsage;

/// The calls of the Responses API that the client runs, or that have no fee.
const FREE_CALLS: [&str; 11] = [
    "function",
    "custom_tool",
    "computer",
    "shell",
    "local_shell",
    "apply_patch",
    "mcp",
    "tool_search",
    "clock",
    "video_read",
    "video_metadata",
];

/// The hosted tools that ran for one response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ToolTally {
    searches: u64,
    tools: ToolUses,
}

impl ToolTally {
    /// Adds an output item of the Responses API. `text` returns the item's string at a pointer, or an empty one.
    pub(crate) fn add_item<'a>(&mut self, text: impl Fn(&'static str) -> &'a str) {
        let Some(call) = text("/type").strip_suffix("_call") else { return };
        match call {
            // Opening a page and searching within it have no fee.
            "web_search" => {
                self.searches +=
                    u64::from(!matches!(text("/action/type"), "open_page" | "find_in_page" | "find"));
            }
            "file_search" => self.tools.add(HostedTool::FileSearch, 1),
            "x_search" => self.tools.add(HostedTool::XSearch, 1),
            "code_interpreter" => self.tools.raise(HostedTool::CodeExecution, 1),
            "shell" if text("/environment/type").starts_with("container") => {
                self.tools.raise(HostedTool::CodeExecution, 1);
            }
            "image_generation" => {
                let grade = match text("/quality") {
                    "low" => HostedTool::ImageGenerationLow,
                    "medium" => HostedTool::ImageGenerationMedium,
                    _higher => HostedTool::ImageGeneration,
                };
                self.tools.add(grade, u64::from(text("/status") != "failed"));
            }
            other => self.tools.add(HostedTool::Other, u64::from(!FREE_CALLS.contains(&other))),
        }
    }

    /// Adds a content block of the Messages API.
    pub(crate) fn add_block(&mut self, block: &Json<'_>) {
        let has_failed = block.pointer("/content/error_code").is_some();
        match block.text("type") {
            "server_tool_use" if block.text("name").ends_with("code_execution") => {
                self.tools.raise(HostedTool::CodeExecution, 1);
            }
            "web_search_tool_result" if !has_failed => self.searches += 1,
            "web_fetch_tool_result" if !has_failed => self.tools.add(HostedTool::WebFetch, 1),
            _other => {}
        }
    }

    /// Adds the candidates of a Gemini response or event. A later event repeats the queries of earlier ones.
    pub(crate) fn add_candidates(&mut self, candidates: &[Json<'_>]) {
        let mut searches = 0;
        let mut maps = 0;
        for candidate in candidates {
            let has = |list: &str, member: &str| {
                candidate.pointer(list).is_some_and(|list| list.items().iter().any(|item| item.has(member)))
            };
            let has_source = |kind: &str| has("/groundingMetadata/groundingChunks", kind);
            let grounding =
                candidate.get("groundingMetadata").or_else(|| candidate.get("grounding_metadata"));
            let queries = grounding.map_or(0, Self::queries);
            if has_source("maps") && !has_source("web") {
                maps += queries.max(1);
            } else {
                searches += queries;
                maps += u64::from(has_source("maps"));
            }
            self.tools.raise(HostedTool::FileSearch, has_source("retrievedContext").into());
            self.tools.raise(HostedTool::CodeExecution, has("/content/parts", "executableCode").into());
            self.tools
                .raise(HostedTool::WebFetch, has("/urlContextMetadata/urlMetadata", "retrievedUrl").into());
        }
        self.searches = self.searches.max(searches);
        self.tools.raise(HostedTool::Maps, maps);
    }

    /// The queries in a `groundingMetadata`. Google bills each one that is not empty.
    pub(crate) fn queries(grounding: &Json<'_>) -> u64 {
        let lists =
            ["webSearchQueries", "imageSearchQueries"].into_iter().filter_map(|name| grounding.get(name));
        lists
            .flat_map(Json::items)
            .filter(|query| query.as_str().is_some_and(|query| !query.is_empty()))
            .count() as u64
    }

    /// Adds the tools that `reported` has no count of. Without a report, the result has only the tools, if any ran.
    pub(crate) fn complete(&self, reported: Option<ReportedUsage>) -> Option<ReportedUsage> {
        if *self == Self::default() {
            return reported;
        }
        let mut usage = reported.unwrap_or_default();
        let counted = usage.tools;
        usage.web_searches = usage.web_searches.or(Some(self.searches)).filter(|count| *count > 0);
        for (tool, uses) in self.tools.used() {
            if !counted.used().any(|(other, _uses)| other.highest_grade() == tool.highest_grade()) {
                usage.tools.set(tool, uses.into());
            }
        }
        Some(usage)
    }
}
