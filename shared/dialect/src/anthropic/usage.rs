//! Usage in this API's terms: `input_tokens` excludes tokens read from and written to the cache.

use base::{HostedTool, NanoUsd, ServiceTier, ToolUses};
use serde_json::{Map, Value, json};

use crate::canon::ReportedUsage;
use crate::priced_fields::{is_regional, parse_served_tier};
use crate::usage::{MAX_PLAUSIBLE_TOKENS, UsageCounts};

/// Merges the usage reports of one response. Reports are cumulative, so the latest value of each count wins. A count
/// that a later report omits or gives as 0 keeps its value, unless that report lists its iterations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsageReports {
    top_level: UsageCounters,
    /// The sum of the iterations that write the message. It exceeds `top_level` after a fallback.
    messages: UsageCounters,
    /// The sum of the other iterations, such as compactions, which `top_level` excludes.
    other_iterations: UsageCounters,
    thinking: Option<u64>,
    searches: Option<u64>,
    tools: ToolUses,
    cost: Option<NanoUsd>,
    tier: Option<ServiceTier>,
    is_fast: bool,
    regional: Option<bool>,
    /// A count was invalid, so none of the reports may be billed.
    invalid: bool,
}

/// Token counts in the order of [`COUNT_POINTERS`].
type UsageCounters = [Option<u64>; COUNT_POINTERS.len()];

const COUNT_POINTERS: [&str; 5] = [
    "/input_tokens",
    "/cache_read_input_tokens",
    "/cache_creation_input_tokens",
    "/cache_creation/ephemeral_1h_input_tokens",
    "/output_tokens",
];

impl UsageReports {
    /// Merges a `usage` object.
    pub(crate) fn add(&mut self, usage: &Value) {
        let word = |name| usage.get(name).and_then(Value::as_str);
        self.tier = word("service_tier").and_then(parse_served_tier).or(self.tier);
        self.regional = word("inference_geo").map(is_regional).or(self.regional);
        if let Some(speed) = word("speed") {
            self.is_fast = speed == "fast";
            self.tier = self.tier.or(Some(ServiceTier::Standard));
        }
        self.invalid |= ![
            update_counts(&mut self.top_level, usage),
            update_count(&mut self.thinking, member_at(usage, "/output_tokens_details/thinking_tokens")),
            update_count(&mut self.searches, member_at(usage, "/server_tool_use/web_search_requests")),
        ]
        .into_iter()
        .all(|is_valid| is_valid);
        if usage.get("server_tool_use").or_else(|| usage.get("cost")).is_some() {
            let counts = UsageCounts::read(&usage.to_string());
            counts.tools.used().for_each(|(tool, uses)| self.tools.raise(tool, uses.into()));
            self.cost = counts.cost();
        } else {
            // An earlier cost does not cover this report.
            self.cost = None;
        }
        if let Some(iterations) =
            usage.get("iterations").and_then(Value::as_array).filter(|all| !all.is_empty())
        {
            self.add_iterations(usage, iterations);
        }
    }

    fn add_iterations(&mut self, usage: &Value, iterations: &[Value]) {
        (self.messages, self.other_iterations) = Default::default();
        self.tools.set(HostedTool::Advisor, 0);
        for iteration in iterations {
            let mut counts = UsageCounters::default();
            self.invalid |= !update_counts(&mut counts, iteration);
            let kind = iteration.get("type").and_then(Value::as_str);
            self.tools.add(HostedTool::Advisor, u64::from(kind == Some("advisor_message")));
            let is_message = matches!(kind, None | Some("message" | "fallback_message"));
            let total = if is_message { &mut self.messages } else { &mut self.other_iterations };
            total.iter_mut().zip(counts).for_each(|(total, count)| *total = sum(*total, count));
        }
        // The first report of a stream has the counts of its first iteration, which may be a compaction.
        for (known, pointer) in self.top_level.iter_mut().zip(COUNT_POINTERS) {
            if iterations.iter().any(|iteration| member_at(iteration, pointer).is_some_and(Value::is_u64)) {
                *known = member_at(usage, pointer).and_then(Value::as_u64);
            }
        }
    }

    /// Returns the total usage; `None` if nothing trustworthy was reported.
    pub(crate) fn usage(&self) -> Option<ReportedUsage> {
        let mut total = self.top_level;
        for ((total, messages), other) in total.iter_mut().zip(self.messages).zip(self.other_iterations) {
            *total = sum((*total).max(messages), other);
        }
        let [plain, read, written, written_1h, output] = total;
        if self.invalid || (plain.is_none() && output.is_none()) {
            return None;
        }
        let output = output.unwrap_or(0);
        Some(ReportedUsage {
            input: sum(sum(plain, read), written).unwrap_or(0),
            cached: read,
            cache_written: written,
            cache_written_1h: written_1h.filter(|count| *count > 0),
            output,
            thinking: self.thinking.map(|thinking| thinking.min(output)),
            web_searches: self.searches.filter(|count| *count > 0),
            tools: self.tools,
            cost: self.cost,
            service_tier: if self.is_fast { Some(ServiceTier::Fast) } else { self.tier },
            regional: self.regional,
            ..ReportedUsage::default()
        })
    }
}

/// As `Value::pointer`, which allocates twice for each step.
fn member_at<'a>(value: &'a Value, pointer: &str) -> Option<&'a Value> {
    pointer.split('/').skip(1).try_fold(value, |value, name| {
        value.as_object()?.iter().find_map(|(key, member)| (key == name).then_some(member))
    })
}

fn sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(u64::saturating_add)
}

/// Applies [`update_count`] to every count of a usage object or an iteration.
fn update_counts(known: &mut UsageCounters, usage: &Value) -> bool {
    known.iter_mut().zip(COUNT_POINTERS).all(|(known, name)| update_count(known, member_at(usage, name)))
}

/// Records `count`. Returns false if it is present but invalid.
fn update_count(known: &mut Option<u64>, count: Option<&Value>) -> bool {
    match count {
        None | Some(Value::Null) => true,
        Some(value) => match value.as_u64().filter(|count| *count < MAX_PLAUSIBLE_TOKENS) {
            Some(count) => {
                *known = if count > 0 { Some(count) } else { known.or(Some(0)) };
                true
            }
            None => false,
        },
    }
}

/// Parses the `usage` of a non-streaming response.
pub(super) fn read(usage: &Value) -> Option<ReportedUsage> {
    let mut reports = UsageReports::default();
    reports.add(usage);
    reports.usage()
}

/// Writes a `usage` object. Client SDKs require one, so missing usage is written as zeros.
pub(super) fn write(usage: Option<&ReportedUsage>) -> Map<String, Value> {
    let usage = usage.copied().unwrap_or_default();
    let ReportedUsage { input, cached, cache_written, output, thinking, .. } = usage;
    let parts = cached.unwrap_or(0).saturating_add(cache_written.unwrap_or(0));
    let mut object = Map::new();
    object.insert("input_tokens".to_owned(), input.saturating_sub(parts).into());
    object.insert("output_tokens".to_owned(), output.into());
    for (name, count) in [("cache_read_input_tokens", cached), ("cache_creation_input_tokens", cache_written)]
    {
        object.extend(count.map(|count| (name.to_owned(), count.into())));
    }
    let details = thinking.map(|thinking| json!({"thinking_tokens": thinking}));
    object.extend(details.map(|details| ("output_tokens_details".to_owned(), details)));
    object.extend(priced_details(&usage).map(|(name, value)| (name.to_owned(), value)));
    object
}

/// Returns the fields that change the price of the counts.
fn priced_details(usage: &ReportedUsage) -> impl Iterator<Item = (&'static str, Value)> {
    let lifetimes = usage.cache_written_1h.map(|long| {
        let short = usage.cache_written.unwrap_or(0).saturating_sub(long);
        ("cache_creation", json!({"ephemeral_5m_input_tokens": short, "ephemeral_1h_input_tokens": long}))
    });
    let searches = usage.web_searches.unwrap_or(0);
    let fetches = usage.tools.get(HostedTool::WebFetch);
    let searches = (searches > 0 || fetches > 0).then(|| {
        ("server_tool_use", json!({"web_search_requests": searches, "web_fetch_requests": fetches}))
    });
    let tier = usage.service_tier.and_then(|tier| match tier {
        ServiceTier::Standard | ServiceTier::Priority => Some(("service_tier", json!(tier.as_str()))),
        ServiceTier::Fast => Some(("speed", json!("fast"))),
        ServiceTier::Flex | ServiceTier::Ultrafast => None,
    });
    [lifetimes, searches, tier].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iterations_that_the_outer_counts_leave_out_are_added_once() {
        let step =
            |kind, input, output| json!({"type": kind, "input_tokens": input, "output_tokens": output});
        for (iterations, expected) in [
            (json!([step("message", 60, 4), step("message", 40, 6)]), (100, 10)),
            (json!([step("compaction", 900, 30), step("message", 100, 10)]), (1_000, 40)),
            (json!([step("message", 100, 3), step("fallback_message", 100, 10)]), (200, 13)),
            (json!([step("advisor_message", 7, 1)]), (107, 11)),
        ] {
            let report = json!({"input_tokens": 100, "output_tokens": 10, "iterations": iterations});
            let mut reports = UsageReports::default();
            reports.add(&report);
            reports.add(&report);
            assert_eq!(
                reports.usage().map(|usage| (usage.input, usage.output)),
                Some(expected),
                "{iterations}"
            );
        }
        assert_eq!(read(&json!({"input_tokens": 1, "iterations": [step("compaction", -1, 0)]})), None);
    }

    #[test]
    fn details_that_change_the_price_are_written_as_they_are_read() {
        let reported = json!({"input_tokens": 1, "output_tokens": 2, "speed": "fast", "cache_creation_input_tokens": 9,
            "cache_creation": {"ephemeral_5m_input_tokens": 2, "ephemeral_1h_input_tokens": 7},
            "server_tool_use": {"web_search_requests": 3, "web_fetch_requests": 0}});
        let usage = read(&reported).unwrap();
        let billed = usage.to_billable();
        assert_eq!(
            (billed.cache_write_1h.0, billed.web_searches, billed.service_tier),
            (7, 3, Some(ServiceTier::Fast))
        );
        assert_eq!(Value::Object(write(Some(&usage))), reported);
    }
}
